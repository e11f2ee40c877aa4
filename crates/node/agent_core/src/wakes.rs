//! The next wake time of each replica, sorted by time.
//!
//! With hundreds of probed replicas, checking each of them after every event would be most of the idle agent's work.

use std::collections::{BTreeMap, BTreeSet};

use model::{ReplicaId, Timestamp};

#[derive(Debug, Default)]
pub(super) struct Wakes {
    by_time: BTreeSet<(Timestamp, ReplicaId)>,
    of: BTreeMap<ReplicaId, Timestamp>,
}

impl Wakes {
    pub(super) fn set(&mut self, replica: ReplicaId, at: Option<Timestamp>) {
        if self.of.get(&replica).copied() == at {
            return;
        }
        let before = match at {
            Some(at) => self.of.insert(replica, at),
            None => self.of.remove(&replica),
        };
        self.by_time.extend(at.map(|at| (at, replica)));
        if let Some(before) = before {
            self.by_time.remove(&(before, replica));
        }
    }

    pub(super) fn first(&self) -> Option<Timestamp> {
        self.by_time.first().map(|(at, _)| *at)
    }

    pub(super) fn due(&self, now: Timestamp) -> BTreeSet<ReplicaId> {
        let due = self.by_time.iter().take_while(|(at, _)| *at <= now);
        due.map(|(_, replica)| *replica).collect()
    }
}
