//! Facts: describes a service, its replicas and its neighbours. This layer plans no step and fails no rollout.
//!
//! Start at `slot_replica` (the knowledge about one replica), `wanted` (the slots to fill) and `service`, which joins
//! them. The other modules derive further facts from those.

mod service;
mod slot_replica;
pub(crate) mod wanted;

mod eviction;
mod limits;

pub(crate) mod counts;
pub(crate) mod crashes;
pub(crate) mod others;
pub(crate) mod replica;
pub(crate) mod revisions;
pub(crate) mod traffic;
pub(crate) mod trial;

mod outlook;

pub(crate) use eviction::{Awaited, Eviction};
pub use limits::RolloutLimits;
pub(crate) use outlook::Outlook;
pub(crate) use service::{Dependencies, Facts, Held};
pub(crate) use slot_replica::{SlotReplica, needs_other_node};
