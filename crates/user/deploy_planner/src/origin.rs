//! The origins of Compose projects, by which two projects with the same namespace are told apart.
//!
//! Services have theirs in an annotation, and pass it on to their volumes. Another repository is another project.
//! Without Git, checkouts can have any path, so another folder passes if the user has chosen the project's name.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use compose::{LocalFiles, Translation};
use model::{Name, Service, Volume};
use serde::{Deserialize, Serialize};

use crate::{Deployed, Input, Local, Refusal, deployed::is_anonymous_of};

const MAX_UNTRACKED: usize = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    pub project: String,
    pub(crate) service: String,
    /// The name in the files, if it differs, and the `container_name`. Commands without the files show them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_name: Option<String>,
    pub folder: PathBuf,
    /// With `folders: host`: the project's folder on the host whose files it mounts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<PathBuf>,
    /// The path of the Git remote, followed by that of the folder in the repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    repository: Option<String>,
    /// `WHARF_NAMESPACE`, if it named another namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    environment: Option<String>,
    /// The entry of `x-wharf.contexts`. A host of the production cluster is `local` for a user who logs in there.
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    /// Some of the mounted paths that Git does not track, relative to the folder. Another checkout may lack them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) untracked: Vec<String>,
    /// The named volumes of the service that are not external, for a `down -v` without the files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Same,
    Doubtful,
    Other,
}

impl Origin {
    pub fn new(project: &Translation, input: &Input, local: &Local) -> Origin {
        let remote = local.checkout(project).and_then(|checkout| checkout.remote.as_ref());
        Origin {
            project: project.name.clone(),
            context: project.context.clone(),
            home: project.home.clone(),
            service: String::new(),
            written_name: None,
            container_name: None,
            untracked: Vec::new(),
            volumes: Vec::new(),
            folder: project.directory.to_string_lossy().into_owned().into(),
            repository: remote.map(|(url, folder)| format!("{}/{folder}", repository_name(url))),
            environment: input
                .ignored_namespace
                .as_ref()
                .filter(|it| **it != project.namespace)
                .map(Name::to_string),
        }
    }

    pub fn of(service: &Service) -> Option<Origin> {
        serde_json::from_str(service.annotations.get(Volume::ORIGIN)?).ok()
    }

    pub(crate) fn of_volume(volume: &Volume) -> Option<Origin> {
        serde_json::from_str(volume.origin.as_ref()?).ok()
    }

    /// Returns the origin of one service as a text.
    pub(crate) fn annotation(&self, project: &Translation, service: &Name, local: &Local) -> String {
        let sources = project.sources.iter().filter(|((user, _), _)| user == service);
        let listed = sources.filter_map(|(_, source)| local.source(project, &source.path));
        let paths =
            listed.flat_map(|source| &source.untracked).filter(|path| path.len() <= 200 && is_content(path));
        let untracked = paths.take(MAX_UNTRACKED).cloned().collect();
        let own = project.services().filter(|declared| declared.key.name == *service);
        let mounted = Vec::from_iter(own.flat_map(|declared| declared.spec.template.volumes()));
        let named = project
            .named_volumes
            .iter()
            .filter(|named| !named.is_external && mounted.contains(&&named.volume));
        let volumes = named.map(|named| named.volume.to_string()).collect();
        let origin = Origin {
            service: service.to_string(),
            written_name: project
                .names
                .service(service)
                .filter(|name| *name != service.as_str())
                .map(str::to_owned),
            container_name: project.names.chosen(service),
            untracked,
            volumes,
            ..self.clone()
        };
        serde_json::to_string(&origin).unwrap_or_default()
    }

    pub(crate) fn is_in(&self, folder: &Path) -> bool {
        self.folder == folder
    }

    fn check_context(&self, project: &Translation, deployed: &Deployed) -> Result<(), Refusal> {
        let Some(own) = &self.context else { return Ok(()) };
        let mut earlier =
            project.services().filter_map(|service| Origin::of(deployed.service(&service.key)?)?.context);
        let Some(other) = earlier.find(|other| other != own) else {
            return Ok(());
        };
        let message =
            format!("this cluster runs the project as `{other}`, not as `{own}`; nothing was changed");
        Err(Refusal::new(message).help(format!(
            "on its hosts, set WHARF_PROJECT_CONTEXT={other}; `wharf up --take-over` changes the context"
        )))
    }

    /// Refuses a project whose services or volumes are evidently those of another one. Returns warnings about doubts.
    pub fn check(
        &self,
        project: &Translation,
        (deployed, local): (&Deployed, &Local),
        takes_over: bool,
    ) -> Result<Vec<String>, Refusal> {
        Refusal::of_files(&project.wrong_context)?;
        if !takes_over {
            self.check_context(project, deployed)?;
        }
        let (namespace, touched) = (&project.namespace, touched(project, deployed));
        let (mut warnings, mut seen) = (Vec::new(), BTreeSet::new());
        if let Some(wanted) = &self.environment {
            let message =
                format!("WHARF_NAMESPACE is {wanted}, but the Compose project has the namespace {namespace}");
            let help = format!("choose with `-n {wanted}` or `-n {namespace}`");
            if touched.iter().any(|(_, earlier)| earlier.environment != self.environment) {
                return Err(Refusal::new(format!(
                    "{message}, which was deployed without that; nothing was changed"
                ))
                .help(help));
            }
            warnings.push(format!("{message}; {help}"));
        }
        let is_known =
            touched.iter().any(|(_, earlier)| self.compare(earlier, project, local) == Verdict::Same);
        for (object, earlier) in touched.iter().filter(|_| !takes_over) {
            let place = earlier.repository.clone().unwrap_or_else(|| earlier.folder.display().to_string());
            let found = format!("{object} comes from the project {} in {place}", earlier.project);
            match self.compare(earlier, project, local) {
                Verdict::Doubtful if !is_known && !project.has_chosen_namespace => {
                    let message =
                        format!("namespace {namespace} may have another project; nothing was changed");
                    return Err(Refusal::new(message).because(found).help(format!(
                        "if both are the same, write `name: {}` into the file, or add `-n {namespace}`; otherwise give this \
                         project another `name`",
                        project.name
                    )));
                }
                Verdict::Other => {
                    let refusal = Refusal::new(format!(
                        "namespace {namespace} has another project; nothing was changed"
                    ));
                    return Err(refusal.because(found).help(
                        "give this project another `name` in its file; if both are the same, run `wharf up \
                     --take-over` once",
                    ));
                }
                Verdict::Doubtful if !is_known && seen.insert(place) => {
                    warnings.push(format!(
                        "{found}; if that is not this project, give them different namespaces"
                    ));
                }
                Verdict::Doubtful | Verdict::Same => {}
            }
        }
        Ok(warnings)
    }

    fn compare(&self, earlier: &Origin, project: &Translation, local: &Local) -> Verdict {
        let have_repositories = self.repository.is_some() && earlier.repository.is_some();
        let is_same_place = if have_repositories {
            self.repository == earlier.repository
        } else {
            self.folder == earlier.folder
        };
        let names_merge = self.project != earlier.project
            && compose::namespace_name(&self.project) == compose::namespace_name(&earlier.project);
        let still_exists = self.folder != earlier.folder && local.project_folders.contains(&earlier.folder);
        match is_same_place {
            _ if names_merge && project.owns_namespace => Verdict::Other,
            true => Verdict::Same,
            false if have_repositories => Verdict::Other,
            false if project.owns_namespace && still_exists && !project.knows(&earlier.service) => {
                Verdict::Other
            }
            false => Verdict::Doubtful,
        }
    }
}

/// Returns the existing services and volumes that a project names, with their origins.
fn touched(project: &Translation, deployed: &Deployed) -> Vec<(String, Origin)> {
    let services = deployed.services.iter().map(|it| &it.service).filter(|it| project.declares(&it.key));
    let services = services.filter_map(|it| Some((format!("service {}", it.key), Origin::of(it)?)));
    // Projects may have external volumes and folders of hosts in common.
    let is_own = |name: &Name| {
        project.data_folders.iter().any(|it| it.volume == *name)
            || project.named_volumes.iter().any(|it| it.volume == *name && !it.is_external)
            || is_anonymous_of(project, name)
    };
    let others =
        deployed.volumes_in(&project.namespace).filter(|it| !it.users.iter().any(|user| project.knows(user)));
    let volumes = others.map(|it| &it.volume).filter(|it| is_own(&it.key.name));
    let volumes = volumes.filter_map(|it| Some((format!("volume {}", it.key), Origin::of_volume(it)?)));
    services.chain(volumes).collect()
}

/// Returns the last two parts of the path in the URL of a remote. They contain no credentials, and are the same for SSH
/// and HTTPS.
fn repository_name(url: &str) -> String {
    let path = url.rsplit('@').next().unwrap_or(url).trim_end_matches('/').trim_end_matches(".git");
    let mut parts = Vec::new();
    for part in path.split(['/', ':']) {
        match (parts.last(), part) {
            (Some(&last), "..") if last != ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts[parts.len().saturating_sub(2)..].join("/").to_lowercase()
}

/// Whether anybody would miss a file or folder of a project.
pub fn is_content(path: &str) -> bool {
    !LocalFiles::is_placeholder(path)
        && ![".pyc", "__pycache__/", ".DS_Store"].iter().any(|end| path.ends_with(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_urls_of_a_repository_have_one_name_without_credentials() {
        for url in [
            "git@example.test:Team/shop.git",
            "https://job:secret@example.test/team/shop/",
            "ssh://git@example.test:22/team/shop",
            "/srv/git/team/other/../shop.git",
        ] {
            assert_eq!(repository_name(url), "team/shop");
        }
        assert_eq!(repository_name("https://job:secret@example.test/shop.git"), "example.test/shop");
    }
}
