//! The next phase of each transfer, and the moves that drains cause.
//!
//! A transfer begins with `Copying`: its node copies the data while the replica runs. Once only recent changes are
//! missing, the leader changes the phase to `Switching`. Then the planner prepares a successor and stops the replica
//! (`orchestrator::eviction`). When all replicas have ended, the node copies the last changes, the transfer ends, and the
//! successor starts. If anything fails before that, the service continues with the copies that it has.

use std::{collections::BTreeSet, sync::Arc};

use model::{
    CopyId, CopyProgress, CopyState, Desired, Millis, Name, NodeId, Replica, RolloutPhase, Scheduling,
    ServiceKey, Slot, Timestamp, Transfer, TransferKey, TransferPhase, TransferPurpose, VolumeCopy,
    VolumeKey,
};
use store::{ReportedCopies, VolumeChange};

use crate::{Codec, Manager};

/// The pause before the volumes of a draining node are moved again after a failure.
const RETRY_MOVE_AFTER: Millis = Millis::from_secs(60);

impl<C: Codec> Manager<C> {
    /// Proposes the next phase of every transfer that is ready for it. Returns whether there was anything to check.
    pub(crate) fn advance_volumes(&mut self, now: Timestamp) -> bool {
        if !std::mem::take(&mut self.leader.are_volumes_dirty) {
            return false;
        }
        let state = self.proposed_state().clone();
        let transfers = state.volumes().transfers().filter(|transfer| !transfer.has_failed());
        for transfer in transfers {
            if let Some(change) = next_change(self.proposed_copies(), transfer, now) {
                self.change_volumes(now, change);
            }
            // Whether the last pass can begin depends on reports, which do not change the state.
            let sources = state.volumes().sources(transfer).map(|volume| volume.current.node);
            let nodes: BTreeSet<NodeId> = sources.chain([transfer.to]).collect();
            nodes.into_iter().for_each(|node| self.sessions.mark_dirty(node));
        }
        true
    }

    /// Starts to move the volumes of services with `onDrain: move` from draining nodes, whether or not a replica runs.
    pub(super) fn move_from_draining_nodes(&mut self, now: Timestamp) {
        let state = self.proposed_state().clone();
        if !state.nodes().any(|node| matches!(node.scheduling, Scheduling::Draining { .. })) {
            return;
        }
        for volume in state.volumes().iter().filter(|volume| state.is_moved_by_drain(volume)) {
            let is_due =
                match self.proposed_state().volumes().transfer_of(&volume.key).map(|last| &last.phase) {
                    None => true,
                    Some(TransferPhase::Failed { at, .. }) => *at + RETRY_MOVE_AFTER <= now,
                    Some(TransferPhase::Copying | TransferPhase::Switching { .. }) => false,
                };
            if !is_due {
                continue;
            }
            match self.new_transfer(now, &volume.key, TransferPurpose::Move, None) {
                Ok(transfer) => self.change_volumes(now, VolumeChange::Start(transfer)),
                Err(error) => tracing::debug!(volume = %volume.key, %error, "a volume cannot be moved yet"),
            }
        }
    }

    /// Describes the move that a drain starts by itself for the volumes of a replica, as a text that continues "its
    /// volumes". `None` if there is no such move.
    pub(crate) fn pending_move(&self, replica: &Replica) -> Option<String> {
        let state = &self.state;
        let template = state.template_of(replica)?;
        let names = template.volumes();
        let keys = names.into_iter().map(|name| VolumeKey::of_slot(&replica.service, replica.slot, name));
        let volume =
            keys.filter_map(|key| state.volumes().get(&key)).find(|one| state.is_moved_by_drain(one))?;
        let last = state.volumes().transfer_of(&volume.key).map(|last| &last.phase);
        Some(match (self.plan_transfer(&volume.key, TransferPurpose::Move, None), last) {
            (Err(error), _) => format!("cannot leave the drained node yet: {error}"),
            (Ok(_), Some(TransferPhase::Failed { reason, .. })) => {
                format!("are moved again {RETRY_MOVE_AFTER} after this failure: {reason}")
            }
            (Ok(_), _) => "are being copied to another node".to_owned(),
        })
    }
}

/// Returns the change that a transfer is ready for.
fn next_change(copies: ReportedCopies<'_>, transfer: &Transfer, now: Timestamp) -> Option<VolumeChange> {
    let key = transfer.key.clone();
    let fail = |reason| Some(VolumeChange::Fail { transfer: transfer.key.clone(), reason });
    if let Some(reason) = failure(copies, transfer, now) {
        return fail(reason);
    }
    let have = |wanted: CopyState| {
        let state_of = |id: &CopyId| copies.observed.copy(transfer.to, *id).map(|progress| progress.state);
        transfer.copies.values().all(|id| state_of(id).is_some_and(|state| state >= wanted))
    };
    let is_released = is_released(copies, &key, transfer.purpose);
    let next = match transfer.phase {
        TransferPhase::Copying => {
            let service = key.service().and_then(|service| copies.state.service(service));
            // An attempt of a job is not stopped, so the transfer waits for its end.
            let service = service.filter(|service| !service.spec.is_job());
            // A rollout can wait for this very move, if its replica does not fit the present node.
            let is_unplaced = |replica: &Arc<Replica>| {
                replica.slot == key.slot() && replica.node.is_none() && replica.run.is_none()
            };
            let may_stop = is_released
                || service.is_some_and(|service| {
                    service.rollout.phase.is_over() || copies.state.replicas_of(&service.key).any(is_unplaced)
                });
            if !may_stop || !have(CopyState::NearlyComplete) {
                return None;
            }
            Some(VolumeChange::Switch(key))
        }
        TransferPhase::Switching { .. } => {
            let is_complete = transfer.purpose == TransferPurpose::Restore || have(CopyState::Complete);
            (is_complete && is_released).then_some(VolumeChange::Finish(key))
        }
        TransferPhase::Failed { .. } => return None,
    };
    // Last, because it runs the scheduler.
    unfit_target(copies, transfer).map_or(next, fail)
}

/// Returns the reason why a transfer cannot succeed any more.
fn failure(copies: ReportedCopies<'_>, transfer: &Transfer, now: Timestamp) -> Option<String> {
    let ReportedCopies { state, observed } = copies;
    let changed_use = match &transfer.key {
        TransferKey::Slot { service, slot } => changed_service(copies, transfer, service, *slot),
        TransferKey::Unused(volume) => state
            .slot_user(volume)
            .map(|service| format!("service {service} uses the volume by now; move it again")),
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
        let problem = progress.iter().find_map(|progress| progress.problem.as_deref());
        let problem = problem.unwrap_or("the replica did not stop, or its successor is not prepared");
        format!("the last changes were not copied within {}: {problem}", Transfer::MAX_SWITCH)
    })
}

/// Returns the change of a service that ends the transfer of one of its slots.
fn changed_service(
    copies: ReportedCopies<'_>,
    transfer: &Transfer,
    key: &ServiceKey,
    slot: Slot,
) -> Option<String> {
    let state = copies.state;
    let service = state.service(key).filter(|service| service.deleting_since.is_none());
    let Some(service) = service else { return Some("the service was deleted".to_owned()) };
    let is_left = |name: &&Name| state.volume_user(&key.namespace, name) != Some(key);
    if let Some(name) = transfer.copies.keys().find(is_left) {
        return Some(format!("the service does not use volume {name} any more"));
    }
    let is_paused = matches!(service.rollout.phase, RolloutPhase::Paused { .. });
    if is_paused && !transfer.is_switching() && !is_released(copies, &transfer.key, transfer.purpose) {
        return Some("the rollout of the service is paused".to_owned());
    }
    if transfer.purpose != TransferPurpose::Move {
        return None;
    }
    // A replica needs all its volumes on one node.
    let all = state.volumes().next_copies(key, slot, &state.revision(key, service.revision)?.template);
    let left =
        |(name, copy): &(Name, VolumeCopy)| !transfer.copies.contains_key(name) && copy.node != transfer.to;
    let (name, _) = all.into_iter().find(left)?;
    Some(format!("the service uses volume {name} as well by now; move them again"))
}

/// Returns the reason why the replica could not start on the target of a transfer. A target without a session is no
/// reason until it is down.
fn unfit_target(copies: ReportedCopies<'_>, transfer: &Transfer) -> Option<String> {
    let ReportedCopies { state, observed } = copies;
    let stays = state.volumes().sources(transfer).all(|volume| volume.current.node == transfer.to);
    let service = transfer.key.service().filter(|_| !stays)?;
    let reason = scheduler::unfit(state, observed, service, transfer.key.slot(), transfer.to)?;
    (reason.not_ready == 0).then(|| format!("node {} {}", state.node_name(transfer.to), reason.of_one_node()))
}

/// Whether one of the volumes of a transfer has a newer copy than the one that the transfer would read.
pub(super) fn has_outdated_source(copies: ReportedCopies<'_>, transfer: &Transfer) -> bool {
    transfer.new_copies().any(|(volume, _)| copies.newer(&volume).is_some())
}

/// Whether no replica uses the present copies any more.
///
/// A replica on a node that is down counts only for a restore, which gives up the data there.
pub(super) fn is_released(copies: ReportedCopies<'_>, key: &TransferKey, purpose: TransferPurpose) -> bool {
    let ReportedCopies { state, observed } = copies;
    let is_given_up = |replica: &Replica| {
        let node = replica.node.and_then(|node| state.node(node));
        purpose == TransferPurpose::Restore && node.is_none_or(|node| node.down_since.is_some())
    };
    let has_ended = |replica: &Replica| observed.replica(replica.id).is_some_and(|seen| seen.has_ended());
    // Others can stay in the state for long, such as the successor on the lost target of an earlier transfer.
    let has_present_copy = |replica: &Replica| {
        let mut volumes = replica.volumes.iter();
        volumes.any(|(name, id)| state.volumes().current_of(replica, name).is_some_and(|copy| copy.id == *id))
    };
    let replicas = key.service().into_iter().flat_map(|service| state.replicas_of(service));
    let running =
        replicas.filter(|replica| replica.slot == key.slot() && replica.desired != Desired::Prepared);
    running
        .filter(|replica| has_present_copy(replica))
        .all(|replica| has_ended(replica) || is_given_up(replica))
}
