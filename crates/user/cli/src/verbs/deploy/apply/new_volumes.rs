//! Collects the facts for [`deploy_planner::new_volumes`].

use std::collections::{BTreeMap, BTreeSet};

use client::{Client, deploy::Deployment, volumes};
use deploy_planner::{
    new_volumes::{self, Resolved},
    running_mounts,
};
use model::ObjectKey;

use crate::exit::Failure;

/// Refuses a deployment in which a path with data would get a new, empty volume.
pub(super) async fn check(client: &mut Client, deployment: &Deployment) -> Result<(), Failure> {
    let declared = deployment.plan.services.iter().filter(|it| it.declared.is_some()).filter_map(|it| {
        let running = it.before().map(|(_, running)| running);
        Some(Resolved { key: &it.key, running, spec: it.resolved.as_ref()? })
    });
    let pruned = deployment.deletions().filter_map(ObjectKey::as_service);
    let pruned = pruned.filter_map(|key| Some((key, &*deployment.known.services.get(key)?.spec.template)));
    let switches = new_volumes::switches(&Vec::from_iter(declared), &Vec::from_iter(pruned));
    let mut listings = BTreeMap::new();
    for namespace in BTreeSet::from_iter(switches.iter().map(|switch| switch.namespace.clone())) {
        let listing = volumes::list_again(client, Some(&namespace)).await?;
        listings.insert(namespace, listing.volumes);
    }
    let losses = switches.into_iter().filter_map(|switch| {
        let existing = &listings[&switch.namespace];
        switch.loss(|name| existing.iter().any(|found| found.volume.key.name == *name))
    });
    Ok(running_mounts::refuse(&Vec::from_iter(losses))?)
}
