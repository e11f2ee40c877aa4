//! Changes in a running cluster: the rotation of the CA, new addresses, and settings.

use std::{fs, process::Command, time::Duration};

use tests::{ProcessCluster, cluster::output_of, wait_for};

use super::manifest;

const SOON: Duration = Duration::from_secs(60);

/// Returns the value after a label in `wharf cluster authority status`.
fn said(cluster: &ProcessCluster, word: &str) -> String {
    let seen = cluster.ok(&["cluster", "authority", "status"]);
    let line = seen.lines().find_map(|line| line.strip_prefix(word));
    line.unwrap_or_default().trim().to_owned()
}

fn wait_for_rotation(cluster: &ProcessCluster, expected: &str) {
    wait_for("the rotation", SOON, || {
        let now = said(cluster, "rotation");
        if now.contains(expected) { Ok(()) } else { Err(now) }
    });
}

#[test]
fn ca_is_rotated_without_downtime() {
    let mut cluster = ProcessCluster::of(3, 2);
    cluster.ok(&["apply", "--wait", "-f", &manifest(&cluster, 4)]);
    let (before, old) = (cluster.pids("web"), said(&cluster, "CA"));
    let old_token = cluster.token("agent", &[]);

    // The rotation waits for an unavailable host, and names it.
    cluster.kill("agent2");
    cluster.ok(&["cluster", "authority", "rotate", "--no-wait"]);
    // The list must name no other host: a leader that is killed before its own report would block the first step.
    wait_for("the reports of all other hosts", SOON, || {
        let now = said(&cluster, "rotation");
        if now.ends_with("waiting for node agent2") { Ok(()) } else { Err(now) }
    });
    assert_eq!(said(&cluster, "CA"), old, "the new one signs nothing yet");
    let again = cluster.ask("server1", &["cluster", "authority", "rotate"]);
    assert!(again.code == 1 && again.stderr.contains("a CA rotation is in progress"), "{again:#?}");

    // The next leader continues the rotation.
    let leader = cluster.leader();
    cluster.kill(&leader);
    cluster.start("agent2");
    wait_for_rotation(
        &cluster,
        &format!("hosts are getting certificates from the new CA; waiting for server {leader}"),
    );
    cluster.start_to_answer(&leader);
    wait_for_rotation(&cluster, "none");
    let new = said(&cluster, "CA");
    assert_ne!(new, old);
    for host in ["server1", "server2", "server3", "agent1", "agent2"] {
        wait_for(host, SOON, || {
            let trust = cluster.file(host, "trust/trust.pem");
            let believes_one = trust.starts_with("wharf-trust 1 generation 4 settled\n");
            if believes_one && trust.matches("BEGIN CERTIFICATE").count() == 1 { Ok(()) } else { Err(trust) }
        });
    }

    // All hosts can open new connections, and new hosts can join.
    for server in ["server1", "server2", "server3"] {
        cluster.kill(server);
        cluster.start_to_answer(server);
    }
    for agent in ["agent1", "agent2"] {
        cluster.kill(agent);
        cluster.start(agent);
    }
    cluster.wait_for_voters(&["server1", "server2", "server3"]);
    cluster.wait_for_nodes(2);
    let refused = cluster.try_join("agent3", &old_token);
    assert!(
        refused.code == 1 && refused.stderr.contains("was rotated after the token was created"),
        "{refused:#?}"
    );
    let token = cluster.token("agent", &[]);
    cluster.join("agent3", &token);
    cluster.start("agent3");
    cluster.wait_for_nodes(3);
    assert_eq!(cluster.pids("web"), before, "no container noticed");
    cluster.end();
}

#[test]
fn ca_rotation_can_be_cancelled_before_the_new_ca_signs() {
    let mut cluster = ProcessCluster::of(1, 1);
    let old = said(&cluster, "CA");
    let refused = cluster.ask("server1", &["cluster", "authority", "abandon"]);
    assert!(refused.code == 1 && refused.stderr.contains("no CA rotation is in progress"), "{refused:#?}");
    cluster.kill("agent1");
    cluster.ok(&["cluster", "authority", "rotate", "--no-wait"]);
    wait_for_rotation(&cluster, "waiting for node agent1");
    cluster.ok(&["cluster", "authority", "abandon"]);
    assert_eq!((said(&cluster, "CA"), said(&cluster, "rotation")), (old.clone(), "none".to_owned()));
    cluster.start("agent1");
    cluster.wait_for_nodes(1);
    // The next rotation completes, and the command waits for it.
    cluster.ok(&["cluster", "authority", "rotate"]);
    assert_ne!(said(&cluster, "CA"), old);
    cluster.end();
}

#[test]
fn server_with_a_new_address_is_found() {
    let mut cluster = ProcessCluster::of(3, 1);
    let moved = cluster.leader();
    cluster.kill(&moved);
    let address = cluster.move_to_another_address(&moved);
    cluster.start_to_answer(&moved);
    wait_for("its new address", SOON, || {
        let seen = cluster.ok(&["cluster", "members"]);
        if seen.contains(&address) { Ok(()) } else { Err(seen) }
    });
    cluster.wait_for_voters(&["server1", "server2", "server3"]);
    // With another server down, the quorum depends on the moved one.
    let other = if moved == "server1" { "server2" } else { "server1" };
    cluster.kill(other);
    cluster.ok(&["node", "label", "agent1", "moved=yes"]);
    cluster.start_to_answer(other);
    cluster.wait_for_voters(&["server1", "server2", "server3"]);
    cluster.end();
}

#[test]
fn node_loss_timeout_is_set_for_the_whole_cluster() {
    let cluster = ProcessCluster::of(1, 0);
    assert_eq!(cluster.ok(&["cluster", "settings"]), "node lost after  15s\nreplica range    10.64.0.0/10\n");
    let refused = cluster.ask("server1", &["cluster", "settings", "--node-lost-after", "2s"]);
    assert!(refused.code == 2 && refused.stderr.contains("between 5s and 1h"), "{refused:#?}");
    let set = cluster.ok(&["cluster", "settings", "--node-lost-after", "30s"]);
    assert!(set.starts_with("node lost after  30s\n"), "{set}");
    assert_eq!(cluster.ok(&["cluster", "settings"]), set);
    cluster.end();
}

#[test]
fn replica_addresses_are_configurable_and_must_not_overlap_host_addresses() {
    let mut cluster = ProcessCluster::found();
    let refused = cluster.ask("server1", &["cluster", "settings", "--replica-range", "127.0.0.0/8"]);
    assert!(refused.code != 0 && refused.stderr.contains("loopback"), "{refused:#?}");
    let set = cluster.ok(&["cluster", "settings", "--replica-range", "172.24.0.0/14"]);
    assert!(set.contains("replica range    172.24.0.0/14"), "{set}");
    let token = cluster.token("agent", &[]);
    cluster.join("agent1", &token);
    cluster.start("agent1");
    cluster.wait_for_nodes(1);
    let refused = cluster.ask("server1", &["cluster", "settings", "--replica-range", "192.0.0.0/16"]);
    assert!(refused.code != 0 && refused.stderr.contains("is at 192.0.2."), "{refused:#?}");

    // A new cluster uses the range from the start.
    cluster.init_with("server2", &["--replica-range", "10.200.0.0/16"]);
    wait_for("the range of the new cluster", Duration::from_secs(10), || {
        let settings = cluster.ask("server2", &["cluster", "settings"]);
        if settings.stdout.contains("replica range    10.200.0.0/16") { Ok(()) } else { Err(settings) }
    });
    cluster.end();
}

#[test]
fn http_clients_verify_a_server_by_its_own_name() {
    let cluster = ProcessCluster::found_with(&["--also-known-as", "wharf.test"]);
    let token = cluster.ok(&["token", "create", "prometheus", "--role", "viewer"]);
    let certificate = cluster.folder().join("wharf.crt");
    fs::write(&certificate, cluster.ok(&["cluster", "authority", "certificate"])).expect("the certificate");
    let address = cluster.address("server1");
    let (host, port) = address.rsplit_once(':').expect("a host and a port");
    for name in [host, "wharf.test"] {
        wait_for(name, SOON, || {
            let mut curl = Command::new("curl");
            curl.args(["--silent", "--show-error", "--resolve", &format!("wharf.test:{port}:{host}")]);
            curl.arg("--cacert").arg(&certificate).arg(format!("-HAuthorization: Bearer {}", token.trim()));
            let answer = output_of(curl.arg(format!("https://{name}:{port}/metrics")));
            if answer.stdout.contains("wharf_server_is_leader 1.0") { Ok(()) } else { Err(answer) }
        });
    }
    cluster.end();
}
