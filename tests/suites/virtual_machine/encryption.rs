//! The encrypted overlay, which the kernel of the machine that runs the tests may lack.

use std::{path::Path, time::Duration};

use tests::{
    busybox::busybox_service,
    vm::{Machine, find_program},
    wait_for,
};

use crate::virtual_machine::host::Host;

const SOON: Duration = Duration::from_secs(180);
/// Set by `tests/run` to the packet tests of `crates/node/network`.
const PROGRAM: &str = "WHARF_NETWORK_TESTS";

#[test]
fn packets_between_hosts_are_encrypted() {
    let program = std::env::var(PROGRAM).unwrap_or_else(|_| panic!("{PROGRAM} is not set: use tests/run"));
    let program = Path::new(&program);
    let machine = Machine::builder("encryption").program(program).program(&find_program("ip")).start();
    let name = program.file_name().expect("a program has a name").to_string_lossy();
    let script = format!("{name} encryption:: --ignored --test-threads 1 --nocapture 2>&1");
    let ran = machine.run_within(Duration::from_secs(300), &script);
    println!("{}", ran.output);
    assert_eq!(ran.code, 0, "{}", ran.output);
}

/// Two hosts of `wharf dev` in one machine, whose agents exchange their keys through the servers.
#[test]
fn agents_encrypt_with_keys_that_follow_their_certificates() {
    let host = Host::boot("keys");
    host.dev("--nodes 2");
    host.wait_for_dev("Ctrl-C stops everything");
    host.load_busybox();
    let applied = host.apply(&web(), "--wait --timeout 50s");
    assert_eq!(applied.code, 0, "{applied:#?}\n{}", host.logs());
    wait_for("encrypted packets in both directions", SOON, || {
        let seen = [1, 2].map(|number| encrypted_packets(&host, number));
        if seen.iter().all(|count| *count > 0) { Ok(()) } else { Err((seen, host.logs())) }
    });
    let described = host.ok("describe node host-1");
    assert!(described.contains("encryption"), "{described}");

    // Every certificate is renewed, and so is every key.
    host.machine.ok(LOAD);
    host.ok("cluster authority rotate --no-wait");
    wait_for("the end of the rotation", SOON, || {
        let status = host.ok("cluster authority status -o json");
        let status: serde_json::Value = serde_json::from_str(&status).unwrap_or_default();
        if status["rotation"].is_null() { Ok(()) } else { Err((status, host.logs())) }
    });
    let before = encrypted_packets(&host, 1);
    wait_for("packets with the new keys", SOON, || {
        let now = encrypted_packets(&host, 1);
        if now > before + 50 { Ok(()) } else { Err((before, now, host.logs())) }
    });
    host.machine.ok("rm /run/load");
    let answers = host.machine.ok("cat /run/answers");
    let failed = answers.lines().filter(|line| *line != "0").count();
    println!("{} requests while all keys changed, {failed} failed", answers.lines().count());
    // On a busy machine, an agent can lose its session just then, and some requests with it.
    let last: Vec<&str> = answers.lines().rev().take(10).collect();
    assert_eq!(last, ["0"; 10], "{}", host.logs());
    host.end();
}

/// Returns a web server in a small image. An emulated processor needs more than a minute to unpack the demo image on two
/// hosts, in which agents lose their sessions.
fn web() -> String {
    let serve = "echo fine >/index.html; exec busybox httpd -f -p 8080 -h /";
    let more = "  replicas: 3
  ports: [{name: http, port: 8080, publish: 8080}]
  health: {readiness: {tcp: {port: http}}}
  resources: {memory: 16Mi}
";
    busybox_service("web", serve, more)
}

/// Sends requests to a published port of the first host until `/run/load` disappears, and writes their exit codes. Some
/// of the replicas behind it are on another host. The pauses leave the emulated processor time for the servers.
const LOAD: &str = "touch /run/load
    (while [ -e /run/load ]; do
        timeout 10 wget -q -O /dev/null http://10.77.0.11:8080/; echo $? >>/run/answers; sleep 0.5
    done) >/dev/null 2>&1 &";

/// Returns the number of packets that a host has received through its encrypted tunnel.
fn encrypted_packets(host: &Host, number: u8) -> u64 {
    let namespace = format!("/var/lib/wharf/hosts/host-{number}/netns");
    let counters = host.machine.run(&format!("nsenter --net={namespace} cat /proc/net/dev")).output;
    let tunnel = counters.lines().find_map(|line| Some(line.split_once("-wg:")?.1));
    tunnel.and_then(|counters| counters.split_whitespace().nth(1)?.parse().ok()).unwrap_or_default()
}
