//! The dashboard in Chromium: its pages in a large cluster, its processor time, and its log view under load.
//!
//! The large cluster has one real server and simulated agents ([`crate::fleet`]). The logs come from a real container.
//! `tests/scenarios/browser/measure.js` measures inside the browser, and prints its own results.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
    thread::sleep,
    time::{Duration, Instant},
};

use tests::{
    Cluster, ProcessCluster,
    dashboard::{self, Dashboard, script},
};

use crate::fleet::{self, SERVER, processor_time};

const AGENTS: usize = 50;
const SERVICES: usize = 1_000;
const REPLICAS_EACH: usize = 5;
/// Longer than `minReady`, so that all rollouts have ended.
const SETTLE: Duration = Duration::from_secs(10);
/// The duration of each measurement of processor time.
const WINDOW: Duration = Duration::from_secs(20);
/// The page of images is missing, because it asks the agents, and the simulated ones do not answer.
const PAGES: [&str; 8] =
    ["/", "/services", "/services/default/fleet-500", "/nodes", "/routes", "/volumes", "/events", "/audit"];

pub(crate) fn run(rounds: usize) -> Result<(), String> {
    large_cluster(rounds)?;
    logs();
    Ok(())
}

fn large_cluster(rounds: usize) -> Result<(), String> {
    let cluster = ProcessCluster::servers_in(&std::env::temp_dir(), 1);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let (socket, replicas) = (cluster.socket(SERVER), SERVICES * REPLICAS_EACH);
    runtime.block_on(fleet::add_agents(&cluster, AGENTS))?;
    runtime.block_on(fleet::run_replicas(&socket, replicas, REPLICAS_EACH))?;
    sleep(SETTLE);

    println!("\n{SERVICES} services with {replicas} replicas on {AGENTS} nodes; medians of {rounds} rounds");
    for command in [&["get", "services", "-A"][..], &["status"]] {
        let mut times: Vec<Duration> = (0..rounds).map(|_| time_of(&cluster, command)).collect();
        times.sort_unstable();
        println!("wharf {}: {} ms", command.join(" "), times[rounds / 2].as_millis());
    }
    let ui = Dashboard::at_socket(&socket);
    dashboard::run(script("measure.js").args(["pages", &ui.address, &rounds.to_string()]).args(PAGES));

    println!("\nshare of one processor{:>24}{:>12}", "server", "wharf ui");
    let pids = [cluster.pid(SERVER), ui.pid()];
    let mut browser = script("measure.js");
    browser.args(["hold", &ui.address]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut browser = browser.spawn().map_err(|error| format!("cannot start node: {error}"))?;
    let opened = BufReader::new(browser.stdout.take().expect("a pipe")).lines().next();
    assert!(matches!(opened, Some(Ok(_))), "the page was not opened");
    show_load("with the first page open", &pids);
    // This closes its input, which ends it.
    assert!(browser.wait().is_ok_and(|status| status.success()), "the browser has failed");
    show_load("after it was closed", &pids);
    drop(ui);
    show_load("without wharf ui", &pids[..1]);
    Ok(())
}

fn time_of(cluster: &ProcessCluster, command: &[&str]) -> Duration {
    let began = Instant::now();
    cluster.ok(command);
    began.elapsed()
}

fn show_load(what: &str, pids: &[i32]) {
    let before: Vec<Duration> = pids.iter().copied().map(processor_time).collect();
    sleep(WINDOW);
    print!("{what:<34}");
    for (&pid, before) in pids.iter().zip(before) {
        print!("{:>10.2} %", (processor_time(pid) - before).div_duration_f64(WINDOW) * 100.0);
    }
    println!();
}

fn logs() {
    let cluster = Cluster::start();
    dashboard::push_busybox(&cluster);
    let applied = cluster.apply("flood", include_str!("../fixtures/scenes/flood.yaml"));
    assert_eq!(applied.code, 0, "{applied:#?}");
    let ui = Dashboard::at_socket(&cluster.socket());
    dashboard::run(script("measure.js").args(["logs", &ui.address, "/services/shop/flood/logs"]));
    drop(ui);
    cluster.end();
}
