//! `volumes_from`: the mounts that a service gets from other ones.

use std::collections::BTreeSet;

use super::{Mount, OfNode, Source, Storage, all_services};
use crate::translate::Context;
use crate::translate::field::Field;

/// Returns the mounts of a service, followed by those of `volumes_from` at other targets.
pub(super) fn with_inherited<'a>(
    storage: &Storage<'a>,
    context: &Context<'a>,
    service: Field<'a>,
) -> Vec<Mount<'a>> {
    let mut mounts: Vec<Mount<'a>> = Vec::new();
    let (mut open, mut seen) = (vec![(service, false)], BTreeSet::from([service.key]));
    while let Some((next, is_read_only)) = open.pop() {
        let is_passed = |mount: &&Mount<'a>| {
            next.key == service.key || !matches!(mount.source, Source::OfNode(OfNode::Tmpfs { .. }))
        };
        for mount in storage.mounts_of(next.key).iter().filter(is_passed) {
            if mounts.iter().all(|other| other.target != mount.target) {
                mounts.push(Mount { is_read_only: mount.is_read_only || is_read_only, ..mount.clone() });
            }
        }
        for (field, text) in next.words("volumes_from") {
            let name = text.trim_end_matches(":ro").trim_end_matches(":rw");
            let is_named = |other: &Field<'a>| match name.strip_prefix("container:") {
                Some(container) => other.text_at("container_name") == Some(container),
                None => other.key == name,
            };
            let Some(other) = all_services(context).find(is_named) else {
                let message = format!("the volumes of `{name}` are unknown, because it is not deployed");
                field.refuse(message, "list them in `volumes`");
                continue;
            };
            if storage.mounts_of(other.key).is_empty() && other.get("volumes_from").is_none() {
                let help =
                    "list the paths in its `volumes`; those that only its image declares are not shared";
                field.warn(format!("`{name}` has no `volumes`, so nothing is mounted"), help);
            }
            if seen.insert(other.key) {
                open.push((other, is_read_only || text.ends_with(":ro")));
            }
        }
    }
    mounts
}
