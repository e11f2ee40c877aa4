//! Forecasts: predict the effect of a change with the real scheduler, and change nothing.
//!
//! Start at `drain`. `dry_run` finds the replicas of an apply that no node can take, and `host_loss` the cost of a lost host.

pub mod drain;
mod dry_run;
pub mod host_loss;
