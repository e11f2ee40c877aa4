//! Checks that the services, networks, volumes, secrets and configs that services name exist, and that dependencies
//! have no cycle.

use std::collections::{BTreeMap, BTreeSet};

use manifest::extended_yaml::Position;

use super::context::Context;
use crate::Node;

/// Also removes optional dependencies on `inactive`, the services whose profiles are not active.
pub(super) fn check(root: &mut Node, inactive: &Node, context: &mut Context<'_>) {
    let disabled: BTreeMap<&str, &Node> = inactive.entries().collect();
    for (_, service) in root.section_mut("services") {
        if let Some(dependencies) = service.get_mut("depends_on") {
            let is_optional = |node: &Node| node.get("required").and_then(Node::boolean) == Some(false);
            dependencies.retain(|name, node| !(disabled.contains_key(name) && is_optional(node)));
        }
    }
    let services: Vec<(&str, &Node)> = root.get("services").into_iter().flat_map(Node::entries).collect();
    for section in ["services", "networks", "volumes", "secrets", "configs"] {
        let defined: BTreeSet<&str> =
            root.get(section).into_iter().flat_map(Node::entries).map(|it| it.0).collect();
        let used = services.iter().flat_map(|(_, service)| used(service, section));
        for (name, at) in used.filter(|(name, _)| !defined.contains(name)).take(manifest::Errors::SHOWN) {
            match disabled.get(name).filter(|_| section == "services") {
                Some(service) => report_disabled(name, service, at, context),
                None => report_undefined(name, section, &defined, at, context),
            }
        }
    }
    if !context.has_errors() {
        check_cycles(&services, context);
    }
}

/// Returns the names from a top-level section that a service uses.
fn used<'a>(service: &'a Node, section: &str) -> Vec<(&'a str, &'a Position)> {
    let keys = |key| {
        service.get(key).into_iter().flat_map(Node::entries).map(|(name, it)| (name, &it.key_at)).collect()
    };
    let lists = [service.get(section), service.at(&["build", section])];
    let items = lists.into_iter().flatten().flat_map(Node::items);
    let named = items.filter(|item| section != "volumes" || item.text_at("type") == Some("volume"));
    let source = |item: &'a Node| {
        item.get("source").and_then(|it| Some((it.text().filter(|it| !it.is_empty())?, &it.at)))
    };
    match section {
        "services" => keys("depends_on"),
        "networks" => keys("networks"),
        _ => named.filter_map(source).collect(),
    }
}

fn report_disabled(name: &str, service: &Node, at: &Position, context: &mut Context<'_>) {
    let profile =
        service.get("profiles").and_then(|profiles| profiles.items().first()?.text()).unwrap_or_default();
    let help = format!("add `--profile {profile}`, or give the dependency `required: false`");
    context.error(at, format!("the service `{name}` is needed here, but its profile is not active"), help);
}

fn report_undefined(
    name: &str,
    section: &str,
    defined: &BTreeSet<&str>,
    at: &Position,
    context: &mut Context<'_>,
) {
    let known: Vec<&str> = defined.iter().copied().take(1_000).collect();
    let help = match manifest::nearest(name, &known) {
        Some(near) => format!("did you mean `{near}`?"),
        None if section == "volumes" => {
            format!("add `{name}:` to the top-level `volumes`, or write `./{name}` for a folder")
        }
        None => format!(
            "add `{name}:` to the top-level `{section}`, or name the file that has it with another `-f`"
        ),
    };
    context.error(at, format!("the project has no {} `{name}`", section.trim_end_matches('s')), help);
}

/// Reports the first cycle that a depth-first search finds.
fn check_cycles(services: &[(&str, &Node)], context: &mut Context<'_>) {
    let mut unvisited: BTreeMap<&str, _> =
        services.iter().map(|(name, service)| (*name, used(service, "services").into_iter())).collect();
    for (start, _) in services {
        let mut path = Vec::from_iter(unvisited.remove_entry(start));
        let mut on_path = BTreeSet::from([*start]);
        while let Some((current, dependencies)) = path.last_mut() {
            match dependencies.next() {
                Some((next, at)) if on_path.contains(next) => {
                    let cycle = path.iter().map(|(name, _)| *name).skip_while(|name| *name != next);
                    let cycle: Vec<&str> = cycle.chain([next]).collect();
                    let message = format!("services depend on each other: {}", cycle.join(" -> "));
                    return context.error(
                        at,
                        message,
                        "remove one of the dependencies; `links` count as such",
                    );
                }
                Some((next, _)) => {
                    if let Some(entry) = unvisited.remove_entry(next) {
                        on_path.insert(next);
                        path.push(entry);
                    }
                }
                None => {
                    on_path.remove(current);
                    path.pop();
                }
            }
        }
    }
}
