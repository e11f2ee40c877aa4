//! Backups of the cluster, and their restore after the loss of all servers.
//!
//! A restore takes the control plane back in time, while nodes keep their processes and their data. The checkers of the
//! log and of the history begin again with the state of the backup. Those of volumes and runs continue.

use std::collections::BTreeSet;

use consensus::{HardState, Recovered};
use manager::force_new_cluster::single_member_snapshot;
use model::{Member, MemberId, MemberPart, ReplicaId};
use raft_log::codec::WireCodec;
use store::State;

use crate::{
    Exemption,
    check::{agreement::Agreement, history::History, logs::Logs, node_loss::NodeLosses},
    clocks::HostClock,
    members::name_and_address,
    server::Server,
    world::{SimEvent, World},
};

/// The distance between the last version of the lost cluster and the first of the restored one.
const VERSION_GAP: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Backups {
    latest: Option<State>,
    /// The number of further reports about a transfer after which a backup is made.
    pub(crate) due_after_reports: Option<u32>,
    /// The number of further changes of runs after which a backup is made.
    pub(crate) due_after_run_changes: Option<u32>,
    /// The server that was restored from the backup. All servers before it are lost.
    pub(crate) restored_server: Option<usize>,
    /// The replicas that were running or assigned at the restore, and that the backup does not have.
    unknown: BTreeSet<ReplicaId>,
    /// The replicas of the restored backup.
    known: BTreeSet<ReplicaId>,
    /// Its volumes.
    pub(crate) volumes: BTreeSet<model::VolumeKey>,
}

impl Backups {
    pub(crate) fn was_restored(&self) -> bool {
        self.restored_server.is_some()
    }

    /// Whether a server belonged to the cluster before the restore.
    pub(crate) fn has_replaced(&self, server: usize) -> bool {
        self.restored_server.is_some_and(|first| server < first)
    }
}

/// Counts an event. Returns whether it is the one that a backup waits for.
fn count_down(left: &mut Option<u32>) -> bool {
    let is_due = *left == Some(0);
    *left = left.and_then(|left| left.checked_sub(1));
    is_due
}

impl World {
    pub(crate) fn back_up(&mut self) {
        let Some(state) = self.logs.state_at(self.agreement.newest()) else { return };
        self.cx.log(format_args!("user: backs up version {}", state.version()));
        self.backups.latest = Some(state.clone());
    }

    /// Makes the backup that waits for a transfer, if it is due.
    pub(crate) fn transfer_is_reported(&mut self) {
        if count_down(&mut self.backups.due_after_reports) {
            self.back_up();
        }
    }

    /// Makes the backup that waits for a run, if it is due.
    pub(crate) fn run_has_changed(&mut self) {
        if count_down(&mut self.backups.due_after_run_changes) {
            self.back_up();
        }
    }

    /// Destroys all servers, and creates a new one from the backup, as `wharf cluster restore` does.
    pub(crate) fn restore_cluster(&mut self) {
        let Some(state) = self.backups.latest.take() else { return };
        // The restore begins the time limits of failed transfers again, so they are checked before.
        self.check_interruptions();
        let server = self.servers.len();
        self.cx.log(format_args!("user: restores version {} on server {server}", state.version()));
        for lost in 0..server {
            self.servers[lost].is_gone = true;
            self.server_crashes(lost);
        }
        let last = self.agreement.newest().index + VERSION_GAP;
        let last_leader = self.agreement.elected_last();
        self.restart_checkers(&state);

        let (id, now) = (MemberId(server as u64 + 1), self.cx.now);
        let (name, address) = name_and_address(server);
        let itself = Member {
            id,
            name,
            address,
            part: MemberPart::Voter,
            since: now,
            other_addresses: Default::default(),
        };
        let other_clock = HostClock::draw(&mut self.cx.random);
        // Scheduled times can only repeat if the new host has about the time of the last leader.
        let wall =
            last_leader.filter(|_| !self.cx.random.one_in(3)).map_or(other_clock, |at| self.servers[at].wall);
        self.schedules.note_restore(wall.shows(now));
        let snapshot =
            single_member_snapshot(&WireCodec, state, (last, 1), id, Some(itself), wall.shows(now));
        self.logs.begin_with(&mut self.cx, &snapshot);
        let hard_state = HardState { term: snapshot.meta.term, vote: 0, commit: snapshot.meta.index };
        let begins = Recovered { id: id.0, hard_state, snapshot: Some(snapshot), entries: Vec::new() };
        self.servers.push(Server::new(begins, self.cx.random.fork(), false));
        self.servers[server].wall = wall;
        self.backups.restored_server = Some(server);
        self.cx.after_between(0, 5_000, SimEvent::ServerStarts { server });
    }

    /// Whether a restored cluster does not know that a replica runs on a node. It cannot wait for its end, nor count its
    /// resources.
    pub(crate) fn is_lost_in_restore(&self, node: usize, replica: ReplicaId) -> bool {
        let state = self.logs.state_at(self.agreement.newest());
        self.backups.was_restored()
            && self.cx.exempts(
                Exemption::ReplicaUnknownAfterRestore,
                state.is_none_or(|state| {
                    state.replica(replica).is_none_or(|it| it.node != Some(self.nodes[node].info.id))
                }),
            )
    }

    /// Whether a restored cluster may have told a replica of its backup to run before it learned of another one.
    pub(crate) fn precedes_adoption(&self, starting: ReplicaId, other: ReplicaId) -> bool {
        let is_stored = self.backups.known.contains(&starting);
        self.cx.exempts(Exemption::ReplicaUnknownAfterRestore, is_stored && self.is_adopted(other))
    }

    pub(crate) fn is_adopted(&self, replica: ReplicaId) -> bool {
        self.backups.unknown.contains(&replica)
    }

    /// Whether a node runs a replica that the restored backup lacks, so that the cluster does not know its volumes.
    pub(crate) fn runs_adopted(&self, node: &crate::agents::Node) -> bool {
        node.host.running().any(|(id, _)| self.is_adopted(id.replica))
    }

    fn restart_checkers(&mut self, state: &State) {
        let running = self.nodes.iter().flat_map(|node| node.host.running()).map(|(id, _)| id.replica);
        let lost = self.logs.state_at(self.agreement.newest());
        let assigned = lost.into_iter().flat_map(|lost| lost.replicas()).map(|replica| replica.id);
        self.backups.unknown = running.chain(assigned).filter(|id| state.replica(*id).is_none()).collect();
        self.backups.known = state.replicas().map(|replica| replica.id).collect();
        self.backups.volumes = state.volumes().iter().map(|volume| volume.key.clone()).collect();
        self.history.check_linearizable(&mut self.cx);
        self.history = History::beginning_with(state);
        self.logs = Logs::default();
        self.agreement = Agreement::default();
        self.losses = NodeLosses::default();
        self.attempts.note_restore();
        self.values.forget_acknowledged();
        self.restart_interruptions(state);
        // Replicas of the backup may have been stopped since, which is no fault of the restored cluster.
        self.plan.gentle = false;
    }
}
