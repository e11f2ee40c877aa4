//! The part of an apply in [`model::Failover`]: its default, its preconditions, and what the plan says about it.
//! `data_planner::losses` decides about the recovery.

use std::collections::{BTreeMap, BTreeSet};

use model::{Declaration, Failover, Name, Service, ServiceKey, Slot, VolumeKey};
use store::State;

use crate::RequestError;

/// With fewer, the loss of a host can be that of the quorum.
const MIN_VOTERS: usize = 3;

/// Gives services the failover of their namespace, which the same request may declare.
pub(crate) fn with_defaults(state: &State, mut declarations: Vec<Declaration>) -> Vec<Declaration> {
    let declared: BTreeMap<Name, Option<Failover>> = declarations
        .iter()
        .filter_map(|declaration| match declaration {
            Declaration::Namespace(it) => Some((it.name.clone(), it.allowance.defaults.failover)),
            Declaration::Service(_) | Declaration::ValueSet(_) => None,
        })
        .collect();
    for service in declarations.iter_mut().filter_map(Declaration::as_service_mut) {
        let namespace = &service.key.namespace;
        let stored = || state.settings_of(namespace)?.allowance.defaults.failover;
        let default = declared.get(namespace).copied().unwrap_or_else(stored);
        if default.is_some() && service.spec.template.failover.is_none() {
            service.spec.template.failover = default;
        }
    }
    declarations
}

/// Refuses a failover that could not work. A project that has one already may be deployed in a degraded cluster.
pub(crate) fn check(
    (before, after): (&State, &State),
    key: &ServiceKey,
    voters: usize,
) -> Result<(), RequestError> {
    let refuse = |reason: String| Err(RequestError::Invalid(format!("`failover` of {key} {reason}")));
    let Some(new) = host_folders(after, key) else { return Ok(()) };
    let old = host_folders(before, key);
    if let Some(path) = new.iter().find(|path| old.as_ref().is_none_or(|old| !old.contains(*path))) {
        refuse(format!(
            "cannot take {path} to another host, because it is a folder of its own one; mount a volume instead, or run \
             `wharf volume convert`"
        ))
    } else if old.is_some() {
        Ok(())
    } else if !after.backups().are_on() {
        refuse("needs backups, which this cluster does not make; run `wharf backup setup` first".to_owned())
    } else if voters < MIN_VOTERS && !before.uses_failover(&key.namespace) {
        refuse(format!(
            "needs three servers, so that two can decide after a loss, but the cluster has {voters}; run \
             `wharf host add --servers 3 HOST...` first, or remove the setting"
        ))
    } else {
        Ok(())
    }
}

/// Returns the pinned host paths of a service that are no volumes yet. `None` if it has no failover.
fn host_folders<'a>(state: &'a State, key: &ServiceKey) -> Option<BTreeSet<&'a str>> {
    let template = &state.service(key)?.spec.template;
    template.failover?;
    let volume = |name| state.volumes().get(&VolumeKey::of_slot(key, Slot::FIRST, name));
    let folders = template.host_folders().filter(|it| volume(it.volume).is_none_or(|it| it.is_host_folder()));
    Some(folders.map(|folder| folder.path).collect())
}

/// Returns the end of a sentence about a service whose failover begins, changes or ends.
pub(crate) fn note(before: Option<&Service>, after: Option<&Service>) -> Option<String> {
    let template = &after?.spec.template;
    if before.and_then(|service| service.spec.template.failover) == template.failover {
        return None;
    }
    let Some(Failover { after, max_backup_age }) = template.failover else {
        return Some("no longer fails over, and waits for a lost host".to_owned());
    };
    template.lease_extension().map(|_| {
        format!(
            "fails over after {after}, and can lose the writes of {max_backup_age}; a partition can also lose those of \
             the waiting time. It stops if the quorum is lost for more than {after}"
        )
    })
}
