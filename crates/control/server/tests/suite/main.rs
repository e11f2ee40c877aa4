//! Tests of a server in this process, with real clients over its socket or TLS, and simulated agents.
//!
//! Start reading at `fixture`, then `apply`.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod agent;
mod fixture;
mod founded;

mod access;
mod admission;
mod apply;
mod namespaces;
mod problems;
mod refusals;
mod routes;
mod sizes;
mod strangers;
mod watch;

mod certificates;
mod cluster;
mod exec;
mod grants;
mod images;
mod login;
mod logs;
mod peers;
mod pushes;
mod receivers;
mod runs;
mod sessions;

mod disk;
mod encryption;
mod rescue;
mod restarts;
mod socket;
