//! The leader's part in the loss of volumes: it records failed disks, stops writers before a failover or a reboot, and
//! orders replacements. `data_planner::losses` has the decisions.

use data_planner::{
    Now,
    losses::{self, Prospect, Remedy},
};
use model::{
    Desired, Disk, Millis, Node, NodeId, Reboot, Replica, RestoreCause, StopReason, Timestamp, Volume,
};
use store::{BackupChange, Command, NodeChange, Step, VolumeChange};

use crate::{Codec, Manager, log::proposals::Origin, requests::progress};

/// The time after which writers return to a node that was to reboot and still answers. Its command may have been killed.
const REBOOT_WITHIN: Millis = Millis::from_secs(600);

impl<C: Codec> Manager<C> {
    /// Takes the report of a heartbeat.
    pub(crate) fn note_disk(&mut self, now: Timestamp, node: NodeId, failed: Option<Disk>) {
        let failed = match (failed, self.lacks_all_volumes(node)) {
            (None, true) => Some(Disk::Volumes),
            (Some(Disk::Own), true) => Some(Disk::Both),
            (reported, _) => reported,
        };
        let known = self.proposed_state().node(node);
        if known.is_some_and(|known| known.disk_failure.map(|failure| failure.disk) != failed) {
            // The ages of backups halt with this, so they have to include a time without servers first.
            self.note_late_contacts(now);
            self.propose_soon(Command::Node { node, change: NodeChange::Disk { failed }, at: now });
        }
    }

    /// Whether a node with a volume with `failover` finds none of its volumes. A host often boots without a dead disk, and
    /// can then write to the empty mount point.
    fn lacks_all_volumes(&self, node: NodeId) -> bool {
        let cluster = self.proposed_copies();
        let mut held = self.observed.inventory(node).into_iter().flat_map(|it| it.copies.values()).flatten();
        // Each heartbeat asks, so a healthy node must not cost a pass over all volumes.
        if held.all(|copy| copy.problem.is_none()) {
            return false;
        }
        let there = || cluster.state.volumes().iter().filter(|volume| volume.current.node == node);
        let is_missing = |volume: &Volume| {
            let mut held = cluster.held(&volume.key);
            held.any(|(copy, held)| copy == volume.current && held.problem.is_some())
                && !cluster.is_given_up(&volume.key)
        };
        there().all(|volume| is_missing(volume))
            && there().any(|volume| cluster.state.failover_of(&volume.key).is_some())
    }

    /// Replaces the volumes that have been lost for long enough.
    pub(super) fn replace_lost_volumes(&mut self, now: Timestamp) {
        let (state, wall) = (self.proposed_state().clone(), self.clock.wall());
        let lost = state.volumes().iter().filter(|volume| state.has_lost_volumes(volume.current.node));
        for key in lost.map(|volume| &volume.key) {
            // An earlier step may have replaced it together with another volume.
            let (cluster, mut ids) = (self.proposed_copies(), self.ids.clone());
            let Some(volume) = cluster.state.volumes().get(key) else { continue };
            let command = match losses::prospect(cluster, volume, Now { cluster: now, wall }) {
                Some(Prospect::Stopping(users)) => {
                    self.stop_users(now, users.into_iter().cloned().collect(), StopReason::VolumesCopied);
                    continue;
                }
                Some(Prospect::Due(Remedy::Empty(node))) => {
                    Command::Volumes { change: VolumeChange::Empty { volume: key.clone(), node }, at: now }
                }
                Some(Prospect::Due(Remedy::Restore(recovery))) => {
                    let restores = recovery.restores(cluster.state, RestoreCause::Unattended, None, &mut ids);
                    Command::Backups { change: BackupChange::Restore { restores, lost: None }, at: now }
                }
                Some(
                    Prospect::Intact(_)
                    | Prospect::Waiting(_)
                    | Prospect::Restoring(_)
                    | Prospect::Blocked { .. },
                )
                | None => continue,
            };
            self.ids = ids;
            self.propose_soon(command);
        }
    }

    /// Keeps the writers with `failover` away from the nodes that are about to reboot, until they have.
    pub(super) fn prepare_reboots(&mut self, now: Timestamp) {
        let state = self.proposed_state().clone();
        for Node { info, reboot, .. } in state.nodes().map(|node| &**node) {
            let (Some(Reboot::Due { since }), node) = (*reboot, info.id) else { continue };
            let Some(report) = self.observed.node(node).filter(|_| self.observed.is_ready(node)) else {
                continue;
            };
            if report.booted_at > Some(since) || now.0.abs_diff(since.0) >= REBOOT_WITHIN.0 {
                self.propose_soon(Command::Node { node, change: NodeChange::Reboot(Reboot::Over), at: now });
                continue;
            }
            let there = state.volumes().iter().filter(|it| it.current.node == node);
            let volumes = there
                .filter(|it| state.failover_of(&it.key).is_some() && state.membership(&it.key).is_none());
            let returns = |replica: &Replica| {
                state.template_of(replica).is_some_and(|template| template.failover.is_some())
                    && state.service(&replica.service).is_some_and(|it| it.is_stopped_for_reboot(replica))
            };
            let writers = volumes.flat_map(|volume| state.possible_writers(volume)).filter(|it| returns(it));
            self.stop_users(
                now,
                writers.map(|it| Replica::clone(it)).collect(),
                StopReason::NodeDrained { node },
            );
        }
    }

    /// Stops replicas. Their successors wait for the volumes. Attempts of jobs end by themselves.
    fn stop_users(&mut self, now: Timestamp, replicas: Vec<Replica>, reason: StopReason) {
        for Replica { id, service, .. } in replicas.iter().filter(|replica| replica.run.is_none()) {
            let state = self.proposed_state();
            let is_kept = state.replica(*id).is_some_and(|replica| replica.desired != Desired::Stopped);
            if let Some(service) = state.service(service).filter(|_| is_kept) {
                self.propose_soon(progress(
                    service,
                    vec![Step::Stop { id: *id, reason: reason.clone() }],
                    now,
                ));
            }
        }
    }

    /// Proposes a command that a later tick or heartbeat repeats if it is refused.
    fn propose_soon(&mut self, command: Command) {
        if let Err(error) = self.propose_command(command, Origin::Internal) {
            tracing::debug!(%error, "a step for lost volumes could not be proposed, and is tried again");
        }
    }
}
