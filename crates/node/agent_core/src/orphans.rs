//! Orphans: running containers that are not assigned, or of which the ledger knows a later attempt.
//!
//! A replica with an orphan waits until the orphan is gone, so that two attempts never run at once.

use std::collections::{BTreeMap, BTreeSet};

use model::{ReplicaId, Timestamp};

use crate::{
    action::{Action, Volumes},
    attempts::Attempts,
    container::KILL_RETRY_INTERVAL,
    id::ContainerId,
    replica::Effects,
};

#[derive(Debug, Default)]
pub(super) struct Orphans {
    /// The orphans, with the time of the next SIGKILL.
    containers: BTreeMap<ContainerId, Timestamp>,
    /// Replicas that are not in the ledger. They are cleaned when their containers are gone.
    replicas: BTreeMap<ReplicaId, Attempts>,
}

impl Orphans {
    pub(super) fn add(&mut self, id: ContainerId) {
        self.containers.insert(id, Timestamp(0));
    }

    pub(super) fn add_replicas(&mut self, ids: impl IntoIterator<Item = ReplicaId>) {
        self.replicas.extend(ids.into_iter().map(|id| (id, Attempts::Idle)));
    }

    /// Whether remains of the replica must be removed before it can continue.
    pub(super) fn blocks(&self, replica: ReplicaId) -> bool {
        self.replicas.contains_key(&replica) || self.has_containers(replica)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.containers.is_empty() && self.replicas.is_empty()
    }

    /// Iterates over the replicas of the orphans that still run.
    pub(super) fn running(&self) -> impl Iterator<Item = ReplicaId> {
        self.containers.keys().map(|id| id.replica)
    }

    pub(super) fn has_containers(&self, replica: ReplicaId) -> bool {
        self.running().any(|id| id == replica)
    }

    /// Handles an exit. Returns false if the container was not an orphan.
    pub(super) fn exited(&mut self, id: &ContainerId, out: &mut Effects) -> bool {
        let was_one = self.containers.remove(id).is_some();
        if was_one {
            out.actions.push(Action::Discard { id: id.clone(), keeps_files: false });
        }
        was_one
    }

    pub(super) fn cleaned(&mut self, now: Timestamp, replica: ReplicaId, result: Result<(), String>) {
        match (self.replicas.get_mut(&replica), result) {
            (Some(attempts), Err(reason)) => attempts.failed(now, reason),
            (Some(_), Ok(())) => {
                self.replicas.remove(&replica);
            }
            (None, _) => {}
        }
    }

    pub(super) fn step(&mut self, now: Timestamp, out: &mut Effects) {
        for (id, kill_at) in self.containers.iter_mut().filter(|(_, at)| **at <= now) {
            *kill_at = now + KILL_RETRY_INTERVAL;
            out.actions.push(Action::Kill { id: id.clone() });
        }
        let occupied: BTreeSet<ReplicaId> = self.running().collect();
        for (replica, attempts) in self.replicas.iter_mut().filter(|(id, _)| !occupied.contains(id)) {
            if attempts.begin(now) {
                out.actions.push(Action::Clean {
                    replica: *replica,
                    service: None,
                    volumes: Volumes::Removed,
                    has_failed: false,
                });
            }
        }
    }

    pub(super) fn wake(&self) -> Option<Timestamp> {
        let kills = self.containers.values().copied();
        kills.chain(self.replicas.values().filter_map(Attempts::wake)).min()
    }
}
