//! Shared code of the end-to-end tests, which use real processes on a real host.
//!
//! [`Cluster`] is a single-host cluster in `wharf dev`. Only one can run at a time, because it uses the host's bridge,
//! firewall table and ports. When it is dropped, it stops the cluster and checks that nothing is left. [`Hosts`] have
//! separate networks and disks, and can be disconnected or lose power. [`ProcessCluster`] consists of servers and agents
//! as processes of one host, for tests of membership and versions.

pub mod acme;
pub mod application;
pub mod archive;
pub mod busybox;
pub mod cli;
pub mod clients;
pub mod cluster;
pub mod curl;
pub mod dashboard;
pub mod demo;
pub mod host;
pub mod hosts;
pub mod http;
pub mod https_load;
pub mod images;
mod inside;
pub mod issuer;
pub mod jobs;
pub mod laptop;
pub mod leftovers;
pub mod load;
mod logs;
pub mod name_server;
mod namespace;
pub mod process_cluster;
pub mod project;
pub mod registers;
pub mod registry;
pub mod rented;
pub mod runbook;
pub mod shop;
pub mod vm;

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

pub use cluster::{Cluster, program};
pub use hosts::Hosts;
pub use inside::run_inside;
pub use namespace::in_network_of;
pub use process_cluster::ProcessCluster;
pub use registry::Registry;

/// Calls `look` until it succeeds. At the deadline, which [`timing::patience`] extends, fails with its last error.
///
/// The pauses grow with the time waited and with the duration of a call. Many calls start a program, and would otherwise
/// take the processors from the cluster for which they wait.
#[track_caller]
pub fn wait_for<T, E: Debug>(what: &str, deadline: Duration, look: impl FnMut() -> Result<T, E>) -> T {
    poll(what, deadline, Duration::from_secs(1), look)
}

/// Calls `look` every 10 ms until it succeeds, for measurements. At the deadline, fails with its last error.
#[track_caller]
pub fn wait_closely_for<T, E: Debug>(
    what: &str,
    deadline: Duration,
    look: impl FnMut() -> Result<T, E>,
) -> T {
    poll(what, deadline, MIN_PAUSE, look)
}

const MIN_PAUSE: Duration = Duration::from_millis(10);

#[track_caller]
fn poll<T, E: Debug>(
    what: &str,
    deadline: Duration,
    max_pause: Duration,
    mut look: impl FnMut() -> Result<T, E>,
) -> T {
    let (began, deadline) = (Instant::now(), timing::patience(deadline));
    loop {
        let call_began = Instant::now();
        let seen = match look() {
            Ok(found) => return found,
            Err(seen) => seen,
        };
        let waited = began.elapsed();
        assert!(waited < deadline, "waited {deadline:?} for {what}; last seen: {seen:?}");
        let pause = (2 * call_began.elapsed()).max(waited / 10).clamp(MIN_PAUSE, max_pause);
        // The last call is at the deadline, not after it.
        std::thread::sleep(pause.min(deadline - waited));
    }
}
