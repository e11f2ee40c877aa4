//! The names that Docker gives the containers of a project. Scripts look for them in tables and logs.

use std::collections::BTreeMap;

use model::Name;

use crate::{Node, Project, service_name};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerNames {
    project: String,
    /// The services of all profiles, by their names in wharf.
    services: BTreeMap<Name, Written>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Written {
    service: String,
    container_name: Option<String>,
}

impl ContainerNames {
    /// Without the files, the names are derived from those in wharf.
    pub fn new(files: Option<&Project>, namespace: &Name) -> ContainerNames {
        let maps = files
            .into_iter()
            .flat_map(|files| files.root.get("services").into_iter().chain([&files.inactive]));
        let services = maps.flat_map(Node::entries).filter_map(|(name, service)| {
            let container_name = service.get("container_name").and_then(Node::text).map(str::to_owned);
            Some((service_name(name)?, Written { service: name.to_owned(), container_name }))
        });
        let project = files.map_or(namespace.as_str(), |files| &files.name).to_owned();
        ContainerNames { project, services: services.collect() }
    }

    /// Adds the names that a deploy has recorded.
    pub fn add(
        &mut self,
        project: String,
        name: Name,
        service: Option<String>,
        container_name: Option<String>,
    ) {
        self.project = project;
        let service = service.unwrap_or_else(|| name.to_string());
        self.services.insert(name, Written { service, container_name });
    }

    pub fn project(&self) -> &str {
        &self.project
    }

    /// Returns the name of a service in the files, such as `my_db` for `my-db`.
    pub fn service(&self, name: &Name) -> Option<&str> {
        Some(&self.services.get(name)?.service)
    }

    /// Returns a name such as `shop-web-1`.
    pub fn full(&self, service: &Name, slot: u32) -> String {
        self.chosen(service).unwrap_or_else(|| format!("{}-{}", self.project, self.short(service, slot)))
    }

    /// Returns a name such as `web-1`.
    pub fn short(&self, service: &Name, slot: u32) -> String {
        self.chosen(service)
            .unwrap_or_else(|| format!("{}-{slot}", self.service(service).unwrap_or(service.as_str())))
    }

    /// Returns the service whose `container_name` has this spelling in wharf, unless a service has that name.
    pub fn service_of_container(&self, name: &Name) -> Option<&Name> {
        let is_meant = |service: &&Name| {
            self.chosen(service).and_then(|chosen| service_name(&chosen)).as_ref() == Some(name)
        };
        self.services.keys().find(is_meant).filter(|_| !self.services.contains_key(name))
    }

    /// Returns the `container_name` of a service.
    pub fn chosen(&self, service: &Name) -> Option<String> {
        self.services.get(service)?.container_name.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_name_leads_to_its_service_unless_another_service_has_that_name() {
        let name = |text| Name::new(text).unwrap();
        let mut names = ContainerNames::new(None, &name("shop"));
        names.add("shop".into(), name("db"), None, Some("Shop_DB".into()));
        names.add("shop".into(), name("web"), None, Some("db".into()));
        assert_eq!(names.service_of_container(&name("shop-db")), Some(&name("db")));
        assert_eq!(names.service_of_container(&name("db")), None);
    }
}
