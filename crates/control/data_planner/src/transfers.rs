//! The next phase of each transfer.
//!
//! A transfer begins with `Copying`: its node copies the data while the replica runs. Once only recent changes are
//! missing, the leader changes the phase to `Switching`. Then the orchestrator prepares a successor and stops the replica
//! (`orchestrator::steps::eviction`), or all replicas of a group (`orchestrator::steps::shared_volumes`).
//! When all replicas have ended, the node copies the last changes, the transfer ends, and the
//! successor starts. If anything fails before that, the service continues with the copies that it has.

use std::sync::Arc;

use model::{
    CopyId, CopyProgress, CopyState, Desired, Millis, Replica, RolloutPhase, ServiceKey, Timestamp, Transfer,
    TransferKey, TransferPhase, TransferPurpose, Unplaceable, VolumeKey, WaitingOn,
};
use store::{ReportedCopies, VolumeChange};

/// The time for which a switch waits for other replicas of its service to get a node.
const MAX_BLOCKED: Millis = Millis::from_secs(30);

/// Returns the change that a transfer is ready for. `waiting` has the obstacles of its service.
pub fn next_change(
    copies: ReportedCopies<'_>,
    transfer: &Transfer,
    waiting: &[WaitingOn],
    now: Timestamp,
) -> Option<VolumeChange> {
    let key = transfer.key.clone();
    let fail = |reason| Some(VolumeChange::Fail { transfer: transfer.key.clone(), reason });
    if let Some(reason) =
        failure(copies, transfer, now).or_else(|| blocked_switch(copies, transfer, waiting, now))
    {
        return fail(reason);
    }
    let have = |wanted| has_reached(copies, transfer, wanted);
    let next = match transfer.phase {
        TransferPhase::Copying => {
            if !have(CopyState::NearlyComplete) || !may_interrupt(copies, transfer) {
                return None;
            }
            Some(VolumeChange::Switch(key))
        }
        TransferPhase::Switching { .. } => {
            let is_complete = transfer.purpose == TransferPurpose::Restore || have(CopyState::Complete);
            (is_complete && is_released(copies, transfer)).then_some(VolumeChange::Finish(key))
        }
        TransferPhase::Failed { .. } => return None,
    };
    // Last, because it runs the scheduler.
    unfit_target(copies, transfer).map_or(next, fail)
}

/// Returns the reason if the replica of a move or a snapshot may not stop, because others of its service have no node.
fn blocked_switch(
    copies: ReportedCopies<'_>,
    transfer: &Transfer,
    waiting: &[WaitingOn],
    now: Timestamp,
) -> Option<String> {
    let TransferPhase::Switching { since } = transfer.phase else { return None };
    if transfer.purpose == TransferPurpose::Restore || now.since(since) < MAX_BLOCKED {
        return None;
    }
    let service = transfer.key.service()?;
    let is_blocked =
        copies.writers(transfer.copies.keys()).iter().any(|replica| replica.desired == Desired::Running)
            && waiting.iter().any(|cause| matches!(cause, WaitingOn::Availability { .. }))
            && waiting.iter().any(|cause| matches!(cause, WaitingOn::Placement { .. }));
    is_blocked.then(|| {
        format!(
            "the replica may not stop while others of {service} have no node; repair these or raise \
             `update.maxUnavailable`, and try again"
        )
    })
}

/// Whether all new copies of a transfer are at least in a state.
fn has_reached(copies: ReportedCopies<'_>, transfer: &Transfer, wanted: CopyState) -> bool {
    let state_of = |id: &CopyId| copies.observed.copy(transfer.to, *id).map(|progress| progress.state);
    transfer.copies.values().all(|id| state_of(id).is_some_and(|state| state >= wanted))
}

/// Whether new attempts wait, because the transfer is ready to switch. Overlapping runs would delay it for ever.
pub fn holds_attempts(copies: ReportedCopies<'_>, transfer: &Transfer) -> bool {
    transfer.phase == TransferPhase::Copying && has_reached(copies, transfer, CopyState::NearlyComplete)
}

/// Whether the replicas that use the volumes of a transfer may be stopped now.
fn may_interrupt(copies: ReportedCopies<'_>, transfer: &Transfer) -> bool {
    let (state, writers) = (copies.state, copies.writers(transfer.copies.keys()));
    let is_rollout_over = |replica: &&Replica| {
        state.service(&replica.service).is_some_and(|service| service.rollout.phase.is_over())
    };
    // A rollout can wait for this very move, if a replica does not fit the present node.
    let awaits_move = |replica: &Arc<Replica>| {
        replica.node.is_none() && state.transfer_for(replica).is_some_and(|own| own.key == transfer.key)
    };
    // An attempt is not stopped, so the transfer waits for its end.
    writers.iter().all(|replica| replica.run.is_none())
        && (writers.iter().all(is_rollout_over)
            || state.services_of(transfer).iter().any(|service| state.replicas_of(service).any(awaits_move)))
}

/// Returns the reason why a transfer cannot succeed any more.
fn failure(copies: ReportedCopies<'_>, transfer: &Transfer, now: Timestamp) -> Option<String> {
    let ReportedCopies { state, observed } = copies;
    let changed_use = match &transfer.key {
        TransferKey::Slot { service, .. } => {
            left_by_service(copies, transfer, service).or_else(|| changed_users(copies, transfer))
        }
        TransferKey::Group(_) => changed_users(copies, transfer),
        TransferKey::Unused(volume) => {
            let user = state.slot_users(volume).next();
            user.map(|service| format!("service {service} uses the volume by now; move it again"))
        }
    };
    if changed_use.is_some() {
        return changed_use;
    }
    let is_copied = transfer.purpose != TransferPurpose::Restore;
    if is_copied && has_outdated_source(copies, transfer) {
        return Some("a node has newer data than the cluster knows".to_owned());
    }
    let sources = state.volumes().sources(transfer).filter(|_| is_copied);
    for node in [transfer.to].into_iter().chain(sources.map(|volume| volume.current.node)) {
        match state.node(node) {
            None => return Some("one of its nodes was removed".to_owned()),
            Some(node) if node.down_since.is_some() => {
                return Some(format!("node {} is down", node.info.name));
            }
            Some(_) => {}
        }
    }
    let progress: Vec<&CopyProgress> =
        transfer.copies.values().filter_map(|id| observed.copy(transfer.to, *id)).collect();
    if let Some(failed) = progress.iter().find(|progress| progress.has_failed) {
        let problem = failed.problem.as_deref().unwrap_or("the copy failed");
        return Some(format!("node {}: {problem}", state.node_name(transfer.to)));
    }
    let TransferPhase::Switching { since } = transfer.phase else { return None };
    (now.since(since) > Transfer::MAX_SWITCH).then(|| {
        let run = copies.active_run(transfer.copies.keys()).map(|run| format!("{run} did not end"));
        let problem = progress.iter().find_map(|progress| progress.problem.as_deref()).or(run.as_deref());
        let problem = problem.unwrap_or("the replica did not stop, or its successor is not prepared");
        format!("the last changes were not copied within {}: {problem}", Transfer::MAX_SWITCH)
    })
}

/// Returns the reason if the service for which a transfer was started does not need it any more.
fn left_by_service(copies: ReportedCopies<'_>, transfer: &Transfer, key: &ServiceKey) -> Option<String> {
    let state = copies.state;
    if state.service(key).is_none_or(|service| service.deleting_since.is_some()) {
        return Some("the service was deleted".to_owned());
    }
    let is_left =
        |volume: &&VolumeKey| !state.volume_users(&key.namespace, &volume.name).any(|user| user.key == *key);
    Some(format!("the service does not use volume {} any more", transfer.copies.keys().find(is_left)?.name))
}

/// Returns the change of a service that ends the transfer of its volumes.
fn changed_users(copies: ReportedCopies<'_>, transfer: &Transfer) -> Option<String> {
    let state = copies.state;
    if transfer.purpose == TransferPurpose::Restore {
        return None;
    }
    let named = |service: &ServiceKey| match transfer.key.service() == Some(service) {
        true => "the service".to_owned(),
        false => format!("service {service}"),
    };
    if let Some(service) = paused_writer(copies, transfer.copies.keys()) {
        return Some(format!("the rollout of {} is paused", named(service)));
    }
    if transfer.purpose != TransferPurpose::Move {
        return None;
    }
    // A replica needs all its volumes on one node.
    let is_left =
        |volume: &VolumeKey| state.volumes().next_copy(volume).is_some_and(|copy| copy.node != transfer.to);
    let group = state.volume_group(transfer.copies.keys());
    let left = group.volumes.iter().find(|volume| !transfer.includes(volume) && is_left(volume))?;
    let user = state.mounting_services(left).next()?;
    Some(format!("{} uses volume {} as well by now; move them again", named(&user.key), left.name))
}

/// Returns a service whose rollout is paused while its replica runs with one of these volumes. That replica must not stop
/// for a copy, because nothing may replace it before a person has decided.
pub fn paused_writer<'a, 'k>(
    copies: ReportedCopies<'a>,
    volumes: impl IntoIterator<Item = &'k VolumeKey>,
) -> Option<&'a ServiceKey> {
    let running = copies.writers(volumes).into_iter().filter(|replica| replica.desired == Desired::Running);
    let mut services = running.filter_map(|replica| copies.state.service(&replica.service));
    services
        .find(|service| matches!(service.rollout.phase, RolloutPhase::Paused { .. }))
        .map(|paused| &paused.key)
}

/// Returns the reason why the replicas could not start on the target of a transfer. A target without a session is no
/// reason until it is down.
fn unfit_target(copies: ReportedCopies<'_>, transfer: &Transfer) -> Option<String> {
    let ReportedCopies { state, observed } = copies;
    if state.volumes().sources(transfer).all(|volume| volume.current.node == transfer.to) {
        return None;
    }
    let unfit = scheduler::unfit(state, observed, &state.volume_group(transfer.copies.keys()), transfer.to)?;
    let node = state.node_name(transfer.to);
    (unfit.reason.not_ready == 0).then(|| format!("node {node} {}", unfit.explain(Unplaceable::of_one_node)))
}

/// Whether one of the volumes of a transfer has a newer copy than the one that the transfer would read.
pub(crate) fn has_outdated_source(copies: ReportedCopies<'_>, transfer: &Transfer) -> bool {
    transfer.new_copies().any(|(volume, _)| copies.newer(&volume).is_some())
}

/// Whether no replica uses the present copies any more.
///
/// A replica on a node that is down counts only for a restore, which gives up the data there.
pub(crate) fn is_released(copies: ReportedCopies<'_>, transfer: &Transfer) -> bool {
    let is_given_up = |replica: &Replica| {
        let node = replica.node.and_then(|node| copies.state.node(node));
        transfer.purpose == TransferPurpose::Restore && node.is_none_or(|node| node.down_since.is_some())
    };
    copies.writers(transfer.copies.keys()).into_iter().all(is_given_up)
}
