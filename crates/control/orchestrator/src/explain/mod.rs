//! Explanations: tells users what a service waits for after the steps of its plan, and the leader when to plan again.
//!
//! Start at `waiting`. The other modules add the reasons of one feature each, and `counts` has the numbers of slots.

pub(crate) mod waiting;

pub(crate) mod group;
pub(crate) mod hold;
mod skipped_nodes;
pub(crate) mod stage;
