//! End-to-end tests with several hosts under faults and load.

mod affinity;
mod applications;
mod backups;
mod balancers;
mod certificates;
mod compose_application;
mod compose_commands;
mod compose_lifecycle;
mod compose_page;
mod compose_projects;
mod copies;
mod customer_names;
mod dashboard;
mod dashboard_access;
mod database;
mod exclusive;
mod exposure;
mod full;
mod host_access;
mod host_folders;
mod host_lifecycle;
mod host_repairs;
mod hosted_runner;
mod images;
mod incidents;
mod ipv6;
mod jobs;
mod lasting_logs;
mod log_shipper;
mod member_volumes;
mod monitoring;
mod notifications;
mod overlay;
mod pipelines;
mod placement;
mod policies;
mod port_options;
mod ports;
mod primary;
mod programs;
mod pushes;
mod readme;
mod recoveries;
mod releases;
mod rented;
mod routes;
mod safe_defaults;
mod scenarios;
mod secrets;
mod shared_volumes;
mod sleep;
mod ssh;
mod teams;
mod visitors;
mod volumes;
mod wrong_clocks;

use std::time::Duration;

use tests::{Hosts, wait_for};

/// Starts three replicas, one on each of three hosts.
fn hello(hosts: &Hosts) -> Vec<i32> {
    let applied = hosts.cluster.apply("hello", include_str!("../../../manifests/hello.yaml"));
    assert_eq!(applied.code, 0, "{applied:#?}");
    pids(hosts)
}

/// Returns the processes of the service, which change if a container is restarted. A new leader needs a moment to
/// receive them from the nodes.
fn pids(hosts: &Hosts) -> Vec<i32> {
    wait_for("three processes", Duration::from_secs(60), || {
        let mut pids = hosts.cluster.pids("hello");
        pids.sort_unstable();
        if pids.len() == 3 { Ok(pids) } else { Err(pids) }
    })
}
