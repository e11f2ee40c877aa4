//! One replica as the planner sees it: its desired state after the steps of the plan so far, the last report of its
//! node, and whether it is ready, available, idle or failed according to both. Without a report, it is unknown whether
//! a placed replica is ready or has ended, and it counts as neither.

use model::{
    Desired, Millis, NodeId, Observed, Phase, Replica, ReplicaId, RevisionNumber, Slot, Timestamp,
    Unplaceable,
};
use store::Observations;

use crate::facts::Eviction;

const MAX_REFUSALS: usize = 10;

/// One replica of a slot. `desired` includes the steps of the plan so far.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotReplica<'a> {
    pub(crate) id: ReplicaId,
    pub(crate) slot: Slot,
    pub(crate) revision: RevisionNumber,
    pub(crate) desired: Desired,
    pub(crate) node: Option<NodeId>,
    pub(crate) target: Option<NodeId>,
    pub(crate) created_at: Timestamp,
    pub(crate) eviction: Eviction,
    /// The node has no session, so its last report may be outdated.
    pub(crate) is_node_silent: bool,
    /// When the session of a silent node ended, as far as this leader knows.
    pub(crate) silent_since: Option<Timestamp>,
    pub(crate) observed: Option<&'a Observed>,
    /// The replica is meant to answer requests, but ended by itself before it was available, or during a stage.
    pub(crate) ended_early: bool,
    /// A user has stopped or paused the service, and the node keeps the replica in that state.
    pub(crate) is_halted: bool,
    /// The node has not carried out the last instruction, which may start the replica again although it has ended.
    pub(crate) has_open_instruction: bool,
    /// The port of a route at which the replica does not listen, if its revision is unproven or its predecessor serves
    /// that route. It is not available then.
    pub(crate) closed_port: Option<u16>,
    /// See [`Observations::may_be_upgrading`].
    pub(crate) may_be_upgrading: bool,
    /// The replica has a copy of a volume that is being deleted: it was prepared for a transfer that has failed.
    pub(crate) has_discarded_copy: bool,
    /// See [`Replica::is_finishing`].
    pub(crate) is_finishing: bool,
    /// The node could not prepare the replica, and another node should try.
    pub(crate) needs_other_node: bool,
    /// The reason why no node can take the replica, after nodes have refused its revision or if it has a target.
    pub(crate) exhausted: Option<&'a Unplaceable>,
}

impl<'a> SlotReplica<'a> {
    pub(crate) fn new(
        replica: &Replica,
        eviction: Eviction,
        observations: &'a Observations,
    ) -> SlotReplica<'a> {
        let report = replica.node.and_then(|node| observations.node(node));
        let is_node_silent = replica.node.is_some_and(|node| !observations.is_ready(node));
        SlotReplica {
            node: replica.node,
            target: replica.target,
            is_finishing: replica.is_finishing(),
            eviction,
            is_node_silent,
            silent_since: report.filter(|_| is_node_silent).map(|report| report.since),
            observed: observations.replica(replica.id).map(|observed| &**observed),
            needs_other_node: needs_other_node(replica, observations),
            exhausted: observations.refusals().exhausted(replica.id),
            ..SlotReplica::created(
                replica.id,
                replica.slot,
                replica.revision,
                replica.desired,
                replica.created_at,
            )
        }
    }

    /// A replica that the plan creates.
    pub(crate) fn created(
        id: ReplicaId,
        slot: Slot,
        revision: RevisionNumber,
        desired: Desired,
        now: Timestamp,
    ) -> SlotReplica<'a> {
        SlotReplica {
            id,
            slot,
            revision,
            desired,
            node: None,
            target: None,
            created_at: now,
            eviction: Eviction::NotNeeded,
            is_node_silent: false,
            silent_since: None,
            observed: None,
            needs_other_node: false,
            exhausted: None,
            has_discarded_copy: false,
            ended_early: false,
            is_halted: false,
            is_finishing: false,
            has_open_instruction: false,
            closed_port: None,
            may_be_upgrading: false,
        }
    }

    /// Whether the replica is not told to stop.
    pub(crate) fn is_kept(&self) -> bool {
        match self.desired {
            Desired::Prepared | Desired::Running => true,
            Desired::Stopped => false,
        }
    }

    /// Whether the replica counts for the surge: it is to run, has not ended, and its node is not lost.
    pub(crate) fn is_live(&self) -> bool {
        self.desired == Desired::Running && !self.has_ended() && !self.eviction.is_lost()
    }

    /// Whether all processes of the replica have ended. `false` without a report.
    pub(crate) fn has_ended(&self) -> bool {
        self.observed.is_some_and(Observed::has_ended)
    }

    /// Whether the replica has ended, and no instruction on its way to the node can start it again.
    pub(crate) fn stays_ended(&self) -> bool {
        self.has_ended() && (!self.has_open_instruction || self.is_gone())
    }

    /// Whether nothing of the replica is left on any node.
    pub(crate) fn is_gone(&self) -> bool {
        let was_never_placed = self.node.is_none() && !self.is_kept();
        was_never_placed || self.observed.is_some_and(|seen| seen.phase == Phase::Removed)
    }

    pub(crate) fn has_failed(&self) -> bool {
        !self.is_halted && (self.ended_early || self.observed.is_some_and(|seen| seen.phase == Phase::Failed))
    }

    /// Whether the replica has not started yet, as far as known.
    pub(crate) fn is_being_prepared(&self) -> bool {
        self.observed.is_none_or(|seen| match seen.phase {
            Phase::Assigned | Phase::Preparing | Phase::Prepared => true,
            Phase::Running | Phase::Stopping | Phase::Completed | Phase::Failed | Phase::Removed => false,
        })
    }

    /// Whether the image and the sandbox are ready, so that the replica can start at once or has started.
    pub(crate) fn is_prepared(&self) -> bool {
        self.observed.is_some_and(|seen| match seen.phase {
            Phase::Prepared | Phase::Running | Phase::Completed => !self.is_node_silent,
            Phase::Assigned | Phase::Preparing | Phase::Stopping | Phase::Failed | Phase::Removed => false,
        })
    }

    /// Returns the time since which the replica is ready. `None` if its node is silent.
    fn ready_since(&self) -> Option<Timestamp> {
        if self.is_node_silent || self.desired != Desired::Running {
            return None;
        }
        self.last_ready_since()
    }

    /// Returns the time since which the replica is ready according to the last report, however old that is.
    fn last_ready_since(&self) -> Option<Timestamp> {
        let seen = self.observed?;
        match seen.phase {
            Phase::Running => seen.ready_since,
            Phase::Completed if self.ended_early => None,
            // A replica that has completed its work counts as ready.
            Phase::Completed => Some(seen.ready_since.unwrap_or_default()),
            Phase::Assigned
            | Phase::Preparing
            | Phase::Prepared
            | Phase::Stopping
            | Phase::Failed
            | Phase::Removed => None,
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.ready_since().is_some()
    }

    /// Returns since when the replica passes the check for the primary, as far as known. Of several, the latest has the
    /// role: a predecessor that was cut off can still claim it.
    pub(crate) fn primary_since(&self) -> Option<Timestamp> {
        self.observed.filter(|_| !self.is_node_silent)?.primary_since()
    }

    /// Returns the time at which the replica will have been, or had been, ready for `min_ready`. `None` while it is
    /// not ready. A halted replica only has to be prepared.
    pub(crate) fn available_from(&self, min_ready: Millis) -> Option<Timestamp> {
        if self.is_halted && self.desired == Desired::Running && !self.is_node_silent {
            return self.observed.filter(|seen| seen.phase >= Phase::Prepared).map(|_| Timestamp::default());
        }
        let since = self.ready_since().filter(|_| self.closed_port.is_none())?;
        let has_completed = self.observed.is_some_and(|seen| seen.phase == Phase::Completed);
        Some(if has_completed { since } else { since + min_ready })
    }

    /// Whether the replica certainly serves no requests, so that stopping it costs nothing. A replica without a report
    /// is not idle, nor is one that was ready before its node became silent.
    pub(crate) fn is_idle(&self) -> bool {
        let was_seen_idle = self.observed.is_some() && self.last_ready_since().is_none();
        self.node.is_none()
            || self.desired == Desired::Prepared
            || self.has_failed()
            || (was_seen_idle && !self.is_node_silent)
    }

    /// Returns the reason why the replica is not available, as far as its node knows one.
    pub(crate) fn message(&self) -> Option<String> {
        let closed = self
            .closed_port
            .map(|port| format!("it accepts no connections at port {port}, to which a route leads"));
        closed
            .into_iter()
            .chain(self.observed?.message_text().map(str::to_owned))
            .reduce(|first, second| format!("{first}; {second}"))
    }

    /// Whether the replica was ever reported as ready, for however short a time.
    pub(crate) fn was_ever_ready(&self) -> bool {
        self.observed.is_some_and(|seen| seen.timeline.ready.is_some() || seen.ready_since.is_some())
    }
}

/// Whether the node refused the replica, and another node should try.
pub(crate) fn needs_other_node(replica: &Replica, observed: &Observations) -> bool {
    let was_refused = observed.replica(replica.id).is_some_and(|seen| Observed::failed_to_prepare(seen));
    let refusals = || observed.refusals().count(&replica.service, replica.revision);
    was_refused && (replica.target.is_some() || refusals() <= MAX_REFUSALS)
}
