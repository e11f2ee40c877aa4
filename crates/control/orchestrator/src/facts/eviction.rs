//! Decides whether and why a replica must leave its node. `steps::eviction` describes what follows from that.

use std::collections::BTreeSet;

use model::{Desired, NodeId, OnPartition, Replica, ReplicaId, Scheduling, Service, StopReason, Timestamp};
use store::{Observations, ReportedCopies, State};

/// Whether and why a replica must leave its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Eviction {
    /// The replica may stay.
    NotNeeded,
    /// The node is drained. The replica stops once it is replaced, or at the deadline. A member of a group waits for its
    /// turn, also past the deadline.
    Drained { node: NodeId, deadline: Option<Timestamp> },
    /// The node violates a placement rule of the service. The replica stops once it is replaced.
    Misplaced { node: NodeId },
    /// The target of the replica is another node. The replica stops once it is replaced there.
    Moved,
    /// Another replica has made the first write to a volume with `onWrite`. This one stops once it is replaced.
    MissesWrittenFiles,
    /// The node is down, and the replica is not replaced before `until`.
    Pending { until: Timestamp, awaited: Awaited },
    /// The node is lost, and the replica may still run there.
    NodeLost { node: NodeId },
    /// The node is lost, and has stopped the replica at the end of its lease.
    LeaseExpired { node: NodeId },
    /// The last changes of its volumes are to be copied, or the slot uses other copies now. The replica stops once its
    /// successor is prepared.
    VolumesCopied,
    /// The replica has a copy of a volume that another one has replaced. It stops at once, because everything that it
    /// writes would be lost.
    WrongCopy,
}

/// The event that a pending eviction gives time for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    NodeReturn,
    LeaseEnd,
}

impl Eviction {
    pub(crate) fn of(
        state: &State,
        observations: &Observations,
        service: &Service,
        replica: &Replica,
        now: Timestamp,
    ) -> Eviction {
        let is_lost =
            replica.node.is_some_and(|node| state.node(node).is_some_and(|node| node.down_since.is_some()));
        // A successor that was prepared for copies that never became complete must not start, also on a lost node.
        let is_movable = !is_lost || replica.desired == Desired::Prepared;
        if is_movable && has_wrong_copy(state, observations, replica) {
            return Eviction::WrongCopy;
        }
        if is_movable && must_release_volumes(state, replica) {
            return Eviction::VolumesCopied;
        }
        let Some(node) = replica.node.and_then(|node| state.node(node)) else { return Eviction::NotNeeded };
        let id = node.info.id;
        // The replacement of a halted replica would only lose its files. Volumes may be restored to another node.
        let may_wait = service.halt().is_some()
            && replica.fills_slot()
            && replica.revision == service.revision
            && state.volume_uses(replica).is_empty()
            && service.rollout.phase.is_over();
        if let (Some(down_since), Some(silent_since)) = (node.down_since, observations.unreachable_since(id))
            && !may_wait
        {
            let replace_at = down_since + service.spec.node_loss.replace_after;
            let revision = state.revision(&service.key, replica.revision);
            // The lease of a failover protects volumes, and those with `onWrite` may not exist.
            let fenced = revision.map(|revision| &revision.template).filter(|template| {
                template.on_partition == OnPartition::Stop || !state.volume_uses(replica).is_empty()
            });
            return match fenced.and_then(|template| template.lease_extension()) {
                Some(extension) => {
                    after_lease_end(id, replace_at, state.settings().lease_end(silent_since, extension), now)
                }
                None if replace_at <= now => Eviction::NodeLost { node: id },
                None => Eviction::Pending { until: replace_at, awaited: Awaited::NodeReturn },
            };
        }
        match node.scheduling {
            Scheduling::Draining { deadline, .. } => Eviction::Drained { node: id, deadline },
            Scheduling::Open | Scheduling::Cordoned { .. } => Eviction::NotNeeded,
        }
    }

    /// Adds the reasons that only replicas in slots of a service have. An attempt ends where it has started.
    pub(crate) fn or_by_rules(
        self,
        state: &State,
        replica: &Replica,
        misplaced: &BTreeSet<ReplicaId>,
    ) -> Eviction {
        match replica.node.filter(|_| self == Eviction::NotNeeded) {
            Some(node) if misplaced.contains(&replica.id) => Eviction::Misplaced { node },
            Some(node) if replica.target.is_some_and(|target| target != node) => Eviction::Moved,
            Some(_) if state.misses_written_files(replica) => Eviction::MissesWrittenFiles,
            Some(_) | None => self,
        }
    }

    /// Whether the slot needs a replacement on another node.
    pub(crate) fn needs_replacement(self) -> bool {
        match self {
            Eviction::Drained { .. }
            | Eviction::Misplaced { .. }
            | Eviction::Moved
            | Eviction::MissesWrittenFiles
            | Eviction::NodeLost { .. }
            | Eviction::LeaseExpired { .. }
            | Eviction::VolumesCopied
            | Eviction::WrongCopy => true,
            Eviction::NotNeeded | Eviction::Pending { .. } => false,
        }
    }

    /// Whether the node is lost, so that the replica does not count for surge or availability.
    pub(crate) fn is_lost(self) -> bool {
        match self {
            Eviction::NodeLost { .. } | Eviction::LeaseExpired { .. } => true,
            Eviction::NotNeeded
            | Eviction::Pending { .. }
            | Eviction::Drained { .. }
            | Eviction::Misplaced { .. }
            | Eviction::Moved
            | Eviction::MissesWrittenFiles
            | Eviction::VolumesCopied
            | Eviction::WrongCopy => false,
        }
    }

    /// Returns the time at which the eviction changes without an event.
    pub(crate) fn changes_at(self) -> Option<Timestamp> {
        match self {
            Eviction::Drained { deadline, .. } => deadline,
            Eviction::Pending { until, .. } => Some(until),
            Eviction::NotNeeded
            | Eviction::Misplaced { .. }
            | Eviction::Moved
            | Eviction::MissesWrittenFiles
            | Eviction::NodeLost { .. }
            | Eviction::LeaseExpired { .. }
            | Eviction::VolumesCopied
            | Eviction::WrongCopy => None,
        }
    }

    /// Returns the reason to stop the replica; `None` if it may stay for now.
    pub(crate) fn stop_reason(self) -> Option<StopReason> {
        match self {
            Eviction::Drained { node, .. } => Some(StopReason::NodeDrained { node }),
            Eviction::Misplaced { node } => Some(StopReason::Misplaced { node }),
            Eviction::NodeLost { node } | Eviction::LeaseExpired { node } => {
                Some(StopReason::NodeDown { node })
            }
            Eviction::Moved => Some(StopReason::Surplus),
            Eviction::VolumesCopied | Eviction::WrongCopy | Eviction::MissesWrittenFiles => {
                Some(StopReason::VolumesCopied)
            }
            Eviction::NotNeeded | Eviction::Pending { .. } => None,
        }
    }
}

/// Whether a newer copy of one of the replica's volumes exists, or a user has adopted another copy while it runs.
fn has_wrong_copy(state: &State, observed: &Observations, replica: &Replica) -> bool {
    replica.desired == Desired::Running && state.has_replaced_copy(replica)
        || ReportedCopies { state, observed }.is_outdated(replica)
}

/// Whether a replica must end because of a transfer: it runs while the last changes are to be copied, or it has other
/// copies than the next replica of its slot.
fn must_release_volumes(state: &State, replica: &Replica) -> bool {
    replica.desired == Desired::Running && state.transfer_for(replica).is_some_and(|one| one.is_switching())
        || state.has_other_copy(replica, |volume| state.volumes().next_copy(volume).map(|copy| copy.id))
}

/// The eviction of a replica that runs only under a lease.
fn after_lease_end(node: NodeId, replace_at: Timestamp, lease_end: Timestamp, now: Timestamp) -> Eviction {
    match (replace_at.max(lease_end), lease_end > replace_at) {
        (until, _) if until <= now => Eviction::LeaseExpired { node },
        (until, true) => Eviction::Pending { until, awaited: Awaited::LeaseEnd },
        (until, false) => Eviction::Pending { until, awaited: Awaited::NodeReturn },
    }
}
