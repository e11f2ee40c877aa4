//! Measures the load of thousands of agents on the single thread of a server: all agents open a session, as after the
//! loss of a leader, and all agents send heartbeats.
//!
//!     cargo run --profile packaged -p manager --example sessions -- [nodes [replicas per node]]

#![allow(clippy::expect_used)]

#[path = "../tests/basic/many.rs"]
mod many;

use std::time::{Duration, Instant};

use many::LargeCluster;

const ROUNDS: usize = 5;

fn main() {
    let mut numbers = std::env::args().skip(1).map(|arg| arg.parse().expect("a number"));
    let (nodes, replicas) = (numbers.next().unwrap_or(5_000), numbers.next().unwrap_or(4));
    let mut many = LargeCluster::new(nodes, replicas as u32);
    let mut sessions: Vec<Duration> = (0..ROUNDS).map(|_| timed(|| many.reconnect_all())).collect();
    let mut beats: Vec<Duration> = (0..ROUNDS)
        .map(|_| {
            timed(|| {
                many.heartbeat_all();
                many.tick()
            })
        })
        .collect();
    let settings = model::Settings::default();
    let (interval, scatter) = (settings.heartbeat_interval(nodes as usize), settings.scatter(nodes as usize));
    println!("{nodes} nodes with {replicas} replicas each, on one thread:");
    report("all open a session", nodes, &mut sessions);
    println!("  they come within {scatter} of each other");
    report("all are heard", nodes, &mut beats);
    println!("  every {interval}");
}

fn timed<T>(what: impl FnOnce() -> T) -> Duration {
    let began = Instant::now();
    std::hint::black_box(what());
    began.elapsed()
}

/// Prints the median time for all nodes and for one.
fn report(what: &str, nodes: u64, took: &mut [Duration]) {
    took.sort_unstable();
    let median = took[took.len() / 2];
    println!("{what}: {median:.1?}, {:.1?} each", median / nodes as u32);
}
