//! Finds the volumes that several replicas use at once.

use std::collections::{BTreeMap, BTreeSet};

use model::Name;

use super::{Source, Storage, Volume};
use crate::translate::Context;
use crate::translate::field::Field;
use crate::translate::workloads::{Mode, Workload};

/// A workload, or `None` for a service of an inactive profile, with one of its mounts.
type User<'w, 'a> = (Option<&'w Workload<'a>>, Field<'a>);

pub(super) fn shared_volumes<'a>(storage: &Storage<'a>, context: &Context<'a>) -> BTreeSet<Name> {
    let mut users: BTreeMap<&Name, BTreeMap<&str, User<'_, 'a>>> = BTreeMap::new();
    for (service, mounts) in &storage.mounts {
        let workload = context.workloads.of_service(service);
        let owner = workload.map_or(*service, |workload| workload.owner.key);
        for mount in mounts {
            let Source::Volume { name, .. } = &mount.source else { continue };
            users.entry(name).or_default().insert(owner, (workload, mount.field));
        }
    }
    let mut shared = BTreeSet::new();
    for (name, users) in users {
        let users: Vec<User<'_, 'a>> = users.into_values().collect();
        if !storage.volumes.get(name).is_some_and(|volume| is_shared(context, name, volume, &users)) {
            continue;
        }
        for (workload, field) in users {
            let Some(global) = workload.filter(|workload| workload.mode == Mode::Global) else { continue };
            field.warn(
                format!("`{}` runs only on the node of the shared volume `{name}`", global.name),
                "a global service has a volume on each node if no other service mounts it",
            );
        }
        shared.insert(name.clone());
    }
    shared
}

fn is_shared(context: &Context<'_>, name: &Name, volume: &Volume<'_>, users: &[User<'_, '_>]) -> bool {
    if let Volume::Named { definition, .. } = volume
        && let Some(stated) = definition.get("x-wharf.shared").and_then(Field::boolean)
    {
        return stated;
    }
    let [(Some(workload), field)] = users else { return users.len() > 1 };
    let is_shared = workload.has_several_replicas()
        && !workload.has_members()
        && !matches!(volume, Volume::Anonymous { .. });
    if is_shared && workload.needs_several_nodes() {
        field.warn(
            format!("each replica of `{}` has its own volume `{name}`", workload.name),
            "they run on different nodes, as with `max_replicas_per_node`; otherwise they would share the volume",
        );
        return false;
    }
    if is_shared && context.is_stack && matches!(volume, Volume::Named { .. }) {
        field.warn(
            format!("all replicas of `{}` share the volume `{name}`, and run on its node", workload.name),
            "`x-wharf: { shared: false }` on the volume gives each its own, as on several Swarm nodes",
        );
    }
    is_shared
}
