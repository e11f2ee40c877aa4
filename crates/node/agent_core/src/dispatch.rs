//! Applies the assignments that the control plane sends: full sets and increments.

use std::collections::BTreeSet;

use model::{Assignment, Desired, Dispatch, MemberStart, Phase, ReplicaId, Timestamp};

use crate::{
    Core,
    action::Action,
    record::Record,
    replica::{Effects, Replica},
};

impl Replica {
    /// Passes a changed restriction on to the host.
    pub(super) fn order_restriction(&mut self, out: &mut Effects) {
        let wanted = &self.record.assignment.restriction;
        if self.ordered_restriction != *wanted && self.record.phase < Phase::Removed {
            self.ordered_restriction = wanted.clone();
            out.actions.push(Action::Restrict { replica: self.id(), restriction: wanted.clone() });
        }
    }
}

impl Core {
    /// Returns the replicas whose assignment may have changed.
    pub(super) fn assigned(
        &mut self,
        now: Timestamp,
        dispatch: Dispatch,
        out: &mut Effects,
    ) -> BTreeSet<ReplicaId> {
        match dispatch {
            Dispatch::Full { sequence, assignments } => {
                self.sequence = Some(sequence);
                let assigned: BTreeSet<ReplicaId> = assignments.iter().map(|a| a.replica).collect();
                let known = self.replicas.keys().copied();
                let dropped: Vec<ReplicaId> = known.filter(|id| !assigned.contains(id)).collect();
                self.take_assignments(now, assignments, &dropped)
            }
            Dispatch::Increment { follows, sequence, changed, removed } if self.sequence == Some(follows) => {
                self.sequence = Some(sequence);
                self.take_assignments(now, changed, &removed)
            }
            Dispatch::Increment { .. } => {
                // Only the first missing increment opens a new session. Later increments of this session belong to the
                // same gap.
                if self.sequence.take().is_some() {
                    out.actions.push(Action::ReopenSession);
                }
                BTreeSet::new()
            }
        }
    }

    fn take_assignments(
        &mut self,
        now: Timestamp,
        changed: Vec<Assignment>,
        removed: &[ReplicaId],
    ) -> BTreeSet<ReplicaId> {
        let mut touched = BTreeSet::new();
        for assignment in changed {
            touched.insert(assignment.replica);
            match self.replicas.get_mut(&assignment.replica) {
                // A replica's volumes never change, except for those that inherit its files.
                Some(replica) => {
                    MemberStart::follow(&mut replica.record.assignment.template, &assignment.template);
                    replica.record.dropped = false;
                    replica.record.listed_revision = assignment.revision;
                    replica.record.set_desired(assignment.desired);
                    match assignment.is_finishing {
                        true => replica.record.assignment.is_finishing = true,
                        false => replica.record.end_finishing(now),
                    }
                    replica.record.assignment.is_stop_first = assignment.is_stop_first;
                    replica.record.assignment.volumes.extend(assignment.volumes);
                    replica.record.assignment.skips_scripts = assignment.skips_scripts;
                    replica.record.assignment.keeps_files = assignment.keeps_files;
                    replica.record.assignment.guarded_volumes = assignment.guarded_volumes;
                    replica.record.assignment.allows_socketcall = assignment.allows_socketcall;
                    replica.record.assignment.instruction = assignment.instruction;
                    replica.record.assignment.check_timing = assignment.check_timing;
                    replica.record.assignment.restriction = assignment.restriction;
                }
                None => {
                    let has_traces = self.unrecorded.contains(&assignment.replica);
                    let mut record = Record::new(assignment, now);
                    if record.assignment.attempt.is_some_and(|rules| rules.may_have_started || has_traces) {
                        record.end_unrecorded(now);
                    }
                    let replica = Replica::new(record);
                    self.replicas.insert(replica.id(), replica);
                }
            }
        }
        for id in removed {
            if let Some(replica) = self.replicas.get_mut(id) {
                touched.insert(*id);
                replica.record.dropped = true;
                replica.record.set_desired(Desired::Stopped);
            }
        }
        touched
    }
}
