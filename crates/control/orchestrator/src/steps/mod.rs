//! Steps: the changes that bring a service closer to its spec. Each module adds its own to a [`Draft`].
//!
//! `slots` keeps the wanted replicas running, `rollout` replaces outdated ones, `stages` does so for canary and blue-green
//! rollouts, and `enforce` carries out a verdict. `eviction` handles replicas that must leave their node. `runs` plans
//! jobs, `preDeploy` and `wharf run`; their replicas are in no slot of the service.

mod draft;
pub(crate) mod slots;

pub(crate) mod enforce;
pub(crate) mod rollout;
pub(crate) mod stages;

pub(crate) mod eviction;
pub(crate) mod refusals;
pub(crate) mod shared_volumes;

pub(crate) mod runs;

use model::{Timestamp, TrialRequest, WaitingOn};
use store::Step;

pub(crate) use draft::{Draft, Track};

/// The steps to commit now, and the reasons why the service has not converged after them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The caller adds [`WaitingOn::Placement`] from the scheduler's decisions, for replicas without a target.
    pub waiting_on: Vec<WaitingOn>,
    /// The earliest time at which the plan may change without an event; always later than now.
    pub wake_at: Option<Timestamp>,
    /// A request for the node of its replica. The caller records it in [`Observations::trials`].
    pub trial: Option<TrialRequest>,
}
