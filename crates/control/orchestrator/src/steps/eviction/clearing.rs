//! Gives up the replicas on lost nodes that would hold up a deletion, a drain, or a service that is scaled to 0.
//!
//! A replica whose lease has ended runs no more. A deleted service otherwise waits for its nodes. That would keep a deleted namespace and its place among the previews,
//! and a project with `failover` could not be deployed again after a `down`. A node that returns removes the replicas that
//! are no longer assigned to it, and then the deleted volumes.

use model::{Desired, Mode, Replica, Scheduling, Service, Timestamp};
use store::{Observations, State, Step};

use crate::{facts::Eviction, steps::Plan};

/// Returns the steps that forget such replicas, and the time at which the next one counts as lost.
pub(crate) fn plan(state: &State, observed: &Observations, service: &Service, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let namespace = &service.key.namespace;
    let is_clearing = state.is_clearing(namespace);
    let is_deleted = is_clearing || service.deleting_since.is_some() && state.uses_failover(namespace);
    let is_halted = service.wanted() == 0 && service.spec.mode == Mode::Replicated;
    let is_awaited = |replica: &Replica| {
        let node = replica.node.and_then(|node| state.node(node));
        let is_drained = node.is_some_and(|node| matches!(node.scheduling, Scheduling::Draining { .. }));
        // A node that returns still reports the result of an attempt.
        is_deleted || replica.run.is_none() && (is_halted || is_drained)
    };
    for replica in
        state.replicas_of(&service.key).filter(|it| it.desired == Desired::Stopped && is_awaited(it))
    {
        match Eviction::of(state, observed, service, replica, now) {
            Eviction::Pending { until, .. } => {
                plan.wake_at = Some(plan.wake_at.map_or(until, |at| at.min(until)))
            }
            Eviction::NodeLost { .. } if !is_deleted => {}
            // The volumes outlive the service, and must not get a second writer.
            Eviction::NodeLost { .. } if !is_clearing && may_still_write(state, replica) => {}
            eviction if eviction.is_lost() => plan.steps.push(Step::Forget { id: replica.id }),
            _ => {}
        }
    }
    plan
}

fn may_still_write(state: &State, replica: &Replica) -> bool {
    !state.volume_uses(replica).is_empty() && !state.template_of(replica).is_some_and(|it| it.is_fenced())
}
