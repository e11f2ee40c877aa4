//! Replicas communicate across hosts, and published ports work on every host, even without servers.

use std::{net::IpAddr, process::Command, time::Duration};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tests::{Hosts, cluster::kill_9, http, load::Load, run_inside, wait_for};

const SOON: Duration = Duration::from_secs(30);
const PORT: u16 = 8080;
/// The request rate is low, because debug builds on a loaded machine are slow.
const PER_SECOND: u32 = 200;

fn web(replicas: u32, version: u32) -> String {
    format!(
        "apiVersion: wharf/v1
kind: Service
metadata: {{ name: web }}
spec:
  replicas: {replicas}
  image: wharf.local/hello:{version}
  env: {{ HELLO_MODE: server, PORT: '8080' }}
  ports: [{{ name: http, port: 8080, publish: {PORT} }}]
  health: {{ readiness: {{ http: {{ port: http, path: /healthz }} }} }}
  stopGrace: 5s
  update: {{ order: start-first, maxSurge: 1 }}
"
    )
}

/// A replica with its host, its address and its main process.
struct Replica {
    host: u8,
    address: String,
    pid: i64,
}

fn replicas(hosts: &Hosts) -> Vec<Replica> {
    let replica = |replica: &Value| {
        let node = replica["node"].as_str().expect("a node");
        Replica {
            host: node.trim_start_matches("host-").parse().expect("a host's number"),
            address: replica["address"].as_str().expect("an address").to_owned(),
            pid: replica["containers"][0]["pid"].as_i64().expect("a process"),
        }
    };
    hosts.cluster.replicas("web").iter().map(replica).collect()
}

/// Returns the replicas that answer several consecutive requests to a host.
fn answers(hosts: &Hosts, host: u8) -> Vec<String> {
    let address: IpAddr = hosts.address(host);
    answers_at(address)
}

fn answers_at(address: IpAddr) -> Vec<String> {
    let answer =
        || http::get_at(address, PORT, "/").map(|body| body.lines().next().unwrap_or_default().to_owned());
    wait_for(&format!("answers at {address}"), SOON, || {
        (0..4).map(|_| answer()).collect::<Result<Vec<_>, _>>()
    })
}

/// Sends a request from inside one replica to another.
fn reaches(from: &Replica, to: &Replica) {
    let url = format!("http://{}:8080/", to.address);
    let mut curl = Command::new("nsenter");
    curl.args(["-t", &from.pid.to_string(), "-n", "curl", "-sS", "--max-time", "60", &url]);
    let output = curl.output().expect("nsenter");
    let body = String::from_utf8_lossy(&output.stdout);
    assert!(body.contains("hello from web-"), "host {} to host {}: {output:?}", from.host, to.host);
}

/// Sends requests from inside a replica to the name of its service, which leads to the replicas on all hosts.
fn reaches_by_name(from: &Replica) {
    let get = "curl --silent --show-error --max-time 60 http://web:8080/";
    let answers = run_inside(from.pid, &format!("for i in 1 2 3 4; do {get}; done"));
    let reaches = |slot: u8| answers.contains(&format!("hello from web-{slot}"));
    assert!(reaches(1) && reaches(2), "host {}: {answers}", from.host);
}

fn signal(pids: &[i32], signal: Signal) {
    for pid in pids {
        kill_process(Pid::from_raw(*pid).expect("a process"), signal).expect("it is there");
    }
}

#[test]
fn hosts_form_one_network_with_or_without_servers() {
    let hosts = Hosts::start(3);
    let applied = hosts.cluster.apply("web", &web(2, 1));
    assert_eq!(applied.code, 0, "{applied:#?}");
    let all = replicas(&hosts);
    let [one, two] = all.as_slice() else { panic!("two replicas") };
    assert_ne!(one.host, two.host, "they are spread over hosts");
    let without = hosts.all().find(|host| ![one.host, two.host].contains(host)).expect("a third host");

    // The port works on all hosts and reaches both replicas, which can also reach each other directly.
    for host in hosts.all() {
        wait_for(&format!("both replicas at host {host}"), Duration::from_secs(60), || {
            let mut seen = answers(&hosts, host);
            seen.sort();
            seen.dedup();
            if seen.len() == 2 { Ok(()) } else { Err(seen) }
        });
    }
    reaches(one, two);
    reaches(two, one);
    reaches_by_name(one);
    reaches_by_name(two);

    // All servers are suspended. The agent of the host without replicas is killed and restarted.
    let address = hosts.address(without);
    let servers: Vec<i32> = hosts.all().map(|host| hosts.server(host)).collect();
    let agent = hosts.agent(without);
    signal(&servers, Signal::STOP);
    answers_at(address);
    kill_9(agent);
    wait_for("another agent", SOON, || match hosts.agent(without) {
        same if same == agent => Err(same),
        _ => Ok(()),
    });
    // The new agent only has its stored directory, because no server can send one.
    wait_for("the agent to begin", SOON, || {
        let log = hosts.log(without, "agent");
        if log.matches("the agent starts").count() >= 2 { Ok(()) } else { Err(log) }
    });
    answers_at(address);
    reaches(one, two);
    reaches_by_name(one);
    signal(&servers, Signal::CONT);

    // The agent repairs a removed tunnel.
    let links = hosts.run(without, "ip", &["-br", "link"]);
    let is_tunnel = |name: &&str| name.ends_with("-vxlan") || name.ends_with("-wg");
    let tunnel = links.split_whitespace().find(is_tunnel).expect("a tunnel").to_owned();
    hosts.run(without, "ip", &["link", "del", &tunnel]);
    answers_at(address);
    hosts.end();
}

mod full {
    use super::*;

    #[test]
    fn rolling_update_loses_no_request_on_a_host_without_replicas() {
        let hosts = Hosts::start(3);
        assert_eq!(hosts.cluster.apply("web", &web(2, 1)).code, 0);
        let used: Vec<u8> = replicas(&hosts).iter().map(|replica| replica.host).collect();
        let without = hosts.all().find(|host| !used.contains(host)).expect("a host without a replica");
        hosts.cluster.ok(&["node", "cordon", &format!("host-{without}")]);
        answers(&hosts, without);
        let load = Load::start_at(hosts.address(without), PORT, PER_SECOND);
        for version in [2, 1, 2, 1, 2] {
            let applied = hosts.cluster.apply("web", &web(2, version));
            assert_eq!(applied.code, 0, "{applied:#?}");
        }
        let tally = load.stop();
        println!("{} answered in {:?}, by version {:?}", tally.answered, tally.lasted, tally.versions);
        assert_eq!(tally.failed, Vec::<String>::new(), "{tally:#?}");
        assert_eq!(tally.versions.len(), 2, "{tally:#?}");
        assert!(replicas(&hosts).iter().all(|replica| replica.host != without), "it still has none");
        hosts.end();
    }
}
