//! Gives up the replicas on lost nodes of a namespace that is being deleted with everything in it.
//!
//! A deleted service otherwise waits for its nodes, which would keep the whole namespace and its place among the
//! previews. A node that returns removes the replicas that are no longer assigned to it, and then their volumes.

use model::{Desired, Service, Timestamp};
use store::{Observations, State, Step};

use crate::{Plan, eviction::Eviction};

/// Returns the steps that forget such replicas, and the time at which the next one counts as lost.
pub(crate) fn plan(state: &State, observed: &Observations, service: &Service, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    if !state.is_clearing(&service.key.namespace) {
        return plan;
    }
    for replica in state.replicas_of(&service.key).filter(|replica| replica.desired == Desired::Stopped) {
        match Eviction::of(state, observed, service, replica, now) {
            Eviction::Pending { until, .. } => {
                plan.wake_at = Some(plan.wake_at.map_or(until, |at| at.min(until)))
            }
            eviction if eviction.is_lost() => plan.steps.push(Step::Forget { id: replica.id }),
            _ => {}
        }
    }
    plan
}
