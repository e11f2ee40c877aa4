//! The main job on three hosts, with the default settings for updates.

use std::time::Duration;

use tests::{
    Hosts,
    demo::{ONE, TWO},
    load::Load,
    wait_for,
};

/// Deploys through the server of a host, and expects an exit code.
#[track_caller]
fn deploy(hosts: &Hosts, host: u8, image: &str, env: &str, code: i32) {
    let manifest = format!(
        "\
apiVersion: wharf/v1
kind: Service
metadata: {{name: web}}
spec:
  replicas: 3
  image: {image}
  env: {{{env}}}
  ports: [{{name: http, port: 8080, publish: 8080}}]
  routes: [{{host: web.test, port: http}}]
  health: {{readiness: {{http: {{port: http, path: /healthz}}}}}}
"
    );
    let path = hosts.cluster.folder().join("web.yaml");
    std::fs::write(&path, manifest).expect("the manifest");
    let applied = hosts.ask(host, &["apply", "--wait", "-f", path.to_str().expect("UTF-8")]);
    assert_eq!(applied.code, code, "{applied:#?}");
}

#[test]
fn a_rolling_update_and_a_rollback_lose_no_request() {
    let hosts = Hosts::start(3);
    deploy(&hosts, 1, ONE, "", 0);
    let load = Load::start_at(hosts.address(2), 8080, 20);
    load.wait_for_requests(10);
    deploy(&hosts, 2, TWO, "", 0);
    deploy(&hosts, 3, TWO, "HELLO_MODE: misspelled", 3);
    let tally = load.stop();
    assert!(tally.failed.is_empty() && tally.versions.keys().eq(["1", "2"]), "{tally:#?}");
    assert_eq!(hosts.cluster.service("web")["status"]["revision"], 2);
    hosts.end();
}

#[test]
fn two_hosts_replace_the_replica_of_their_lost_leader_and_deploy() {
    let hosts = Hosts::start(3);
    deploy(&hosts, 1, ONE, "", 0);
    let leader = hosts.leader();
    let other = leader % 3 + 1;
    hosts.host(leader).lose_power();
    wait_for("three replicas on the other hosts", Duration::from_secs(60), || {
        let table = hosts.ask(other, &["get", "replicas"]);
        let rows = table.stdout.lines().filter(|row| !row.contains(&format!("host-{leader}")));
        if rows.filter(|row| row.contains("host-")).count() == 3 { Ok(()) } else { Err(table) }
    });
    deploy(&hosts, other, TWO, "", 0);
    let visit = "curl -fsS --noproxy '*' --cacert /srv/ca --resolve web.test:443:127.0.0.1 https://web.test/";
    let page = hosts.host(other).sh(&format!("wharf proxy ca >/srv/ca && {visit}"));
    assert!(page.contains("version 2"), "{page}");
    hosts.end();
}
