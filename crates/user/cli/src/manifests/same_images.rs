//! New images from the command line, for services that use one image in several containers.
//!
//! An init container that migrates a database usually has the image of the main container. If only that one changed,
//! the old migration would run with the new program.

use model::{ImageRef, Name, ReplicaTemplate, ServiceKey};
use owo_colors::OwoColorize;

use crate::output::{eprint, report};

/// Returns the other containers that have the image of this one.
pub fn sharing(template: &ReplicaTemplate, name: &str) -> Vec<Name> {
    let own = template.containers().find(|container| container.name.as_str() == name);
    let others = template.containers().filter(|container| container.name.as_str() != name);
    let others = others.filter(|other| own.is_some_and(|own| own.image.has_same_name(&other.image)));
    others.map(|other| other.name.clone()).collect()
}

/// Sets the image of the main container and of the `followers`, and says so.
pub fn set_main(service: &ServiceKey, template: &mut ReplicaTemplate, image: &str, followers: &[Name]) {
    let new = ImageRef::named(image);
    if !followers.is_empty() && !template.main.image.has_same_name(&new) {
        let (containers, old) = (listed(followers), &template.main.image.reference);
        eprint(&format!("service {service}: {image} also replaces {old} in {containers}\n"));
    }
    for container in template.containers_mut().filter(|container| followers.contains(&container.name)) {
        container.image = new.clone();
    }
    template.main.image = new;
}

/// Warns of containers that keep an image which another container no longer has.
pub fn warn_of_kept(service: &ServiceKey, containers: &[Name], old: &str, new: &str) {
    let changes: Vec<String> = containers.iter().map(|name| format!("{name}={new}")).collect();
    report(&format!(
        "{} {old} remains the image of {}; to change that too, use `wharf set image {service} {}`\n",
        "warning:".yellow().bold(),
        listed(containers),
        changes.join(" ")
    ));
}

fn listed(containers: &[Name]) -> String {
    let names: Vec<&str> = containers.iter().map(Name::as_str).collect();
    format!("{} {}", if names.len() == 1 { "container" } else { "containers" }, names.join(", "))
}
