//! The decisions of the commands that change hosts: the facts of the hosts and the members of the cluster in; names,
//! roles, steps and obstacles out.
//!
//! This crate does no I/O. The command line examines the hosts over SSH, shows a plan, and executes it. Start at
//! [`addition`].

pub mod addition;
pub mod upgrade;

pub mod members;
pub mod reach;
pub mod steps;
