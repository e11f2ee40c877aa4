//! The further names of services.
//!
//! Under Docker, a name is valid in some networks, or for the service that has the link. In wharf it is valid in the
//! whole namespace, so names that Docker keeps apart are reported.

use std::collections::{BTreeMap, BTreeSet};

use manifest::{is_alias, is_host_name};

use super::Context;
use super::draft::Draft;
use super::field::Field;
use super::workloads::Workload;

/// Limit of the aliases of a service in manifests.
const MAX_ALIASES: usize = 64;

/// The callers for which Docker resolves a name.
#[derive(Clone, PartialEq, Eq)]
enum Scope<'a> {
    Networks(BTreeSet<&'a str>),
    Link,
}

/// The names that have been given, each with its first service and its scope there.
#[derive(Default)]
pub(super) struct Aliases<'a>(BTreeMap<String, (&'a str, Scope<'a>)>);

impl<'a> Aliases<'a> {
    /// Adds all names that Docker's resolver has for a workload.
    pub(super) fn translate(&mut self, context: &Context<'a>, workload: &Workload<'a>, spec: &mut Draft<'a>) {
        for (name, field, scope) in names_of(context, workload) {
            match context.workloads.all.iter().find(|other| other.name.as_str() == name) {
                Some(other) if other.name == workload.name => {}
                Some(_) => field.warn(format!("`{name}` leads only to the service of that name"), ""),
                None if name == "localhost" => {}
                None if is_alias(&name) => {
                    self.claim(&name, workload.owner.key, scope, field);
                    spec.add("aliases", name, field);
                }
                None => {
                    field.warn(format!("`{name}` does not resolve, because it is no valid host name"), "")
                }
            }
        }
    }

    fn claim(&mut self, name: &str, service: &'a str, scope: Scope<'a>, field: Field<'a>) {
        let (first, first_scope) = self.0.entry(name.to_owned()).or_insert((service, scope.clone()));
        if *first == service {
            return;
        }
        let message =
            format!("`{name}` leads to both `{first}` and `{service}` for all services of the project");
        if scope == Scope::Link || *first_scope == Scope::Link {
            field.refuse(message, "callers would use both in turn; give the link a name of its own");
        } else if field.key == "container_name" {
            field.warn(message, "Docker refuses two containers with one name; give them different names");
        } else if scope != *first_scope {
            field.warn(message, "callers can get the one of another network; give them different names");
        }
    }
}

/// Returns each name once, in lower case.
fn names_of<'a>(context: &Context<'a>, workload: &Workload<'a>) -> Vec<(String, Field<'a>, Scope<'a>)> {
    let (service, project) = (workload.owner, &context.project.name);
    let mut names: Vec<(String, Field<'a>, Scope<'a>)> = Vec::new();
    let mut add = |name: &str, field: Field<'a>, scope: Scope<'a>| {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let is_full = names.len() >= Draft::TOO_MANY_ITEMS;
        match (names.iter_mut().find(|(known, ..)| *known == name), scope) {
            (Some((_, _, Scope::Networks(known))), Scope::Networks(further)) => known.extend(further),
            (None, scope) if !is_full => names.push((name, field, scope)),
            _ => {}
        }
    };
    let everywhere = || Scope::Networks(context.networks.of_workload(workload).clone());
    workload.members().for_each(|member| add(member.key, member, everywhere()));
    for (field, name) in workload.members().filter_map(|member| member.word("container_name")) {
        add(name, field, everywhere());
    }
    for network in service.map("networks") {
        for (field, name) in network.words("aliases") {
            add(name, field, Scope::Networks(BTreeSet::from([network.key])));
        }
    }
    if let Some((field, hostname)) = service.word("hostname").filter(|(_, name)| is_host_name(name)) {
        add(hostname, field, everywhere());
        if let Some(domain) = service.text_at("domainname") {
            add(&format!("{hostname}.{domain}"), field, everywhere());
        }
    }
    let services = context.root.map("services").chain(context.inactive.entries());
    for (field, link) in services.flat_map(|other| other.words("links")) {
        if let Some((target, alias)) = link.split_once(':')
            && workload.members().any(|member| member.key == target)
        {
            add(alias, field, Scope::Link);
        }
    }
    let generated = match context.is_stack {
        true => format!("{project}_{}", service.key),
        false => format!("{project}-{}-1", service.key),
    };
    if service.get("container_name").is_none() && is_alias(&generated.to_ascii_lowercase()) {
        add(&generated, service, everywhere());
    }
    let container = service.text_at("container_name").unwrap_or(&generated);
    let mut full = full_names(context, workload, [container, service.key]);
    full.retain(|name| is_alias(name) && names.iter().all(|(known, ..)| known != name));
    full.truncate(MAX_ALIASES.saturating_sub(names.len()));
    // The first alias with a dot is the answer to reverse lookups.
    full.into_iter().map(|name| (name, service, everywhere())).chain(names).collect()
}

/// Returns each of these names with each network of the workload as its domain.
fn full_names<'a>(context: &Context<'a>, workload: &Workload<'a>, hosts: [&str; 2]) -> Vec<String> {
    let joined = context.networks.of_workload(workload);
    let mut names = Vec::new();
    for network in context.root.map("networks").filter(|network| joined.contains(network.key)) {
        let given = network.text_at("name").or(network.flag("external").map(|_| network.key));
        let domain = given.map_or_else(|| format!("{}_{}", context.project.name, network.key), str::to_owned);
        names.extend(hosts.map(|host| format!("{host}.{domain}").to_ascii_lowercase()));
    }
    names.dedup();
    names
}
