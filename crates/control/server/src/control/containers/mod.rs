//! The calls that reach the containers of replicas through their nodes.

pub(super) mod chosen;
mod exec;
mod logs;
