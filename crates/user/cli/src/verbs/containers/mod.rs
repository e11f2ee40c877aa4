//! The commands that start a container, or reach into one.

pub(super) mod cp;
pub(super) mod exec;
pub(super) mod job;
pub(super) mod port_forward;
pub(super) mod run;
