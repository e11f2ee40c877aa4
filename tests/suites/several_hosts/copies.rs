//! Nodes report copies of volumes that the cluster has forgotten, and users adopt them.

use std::time::Duration;

use tests::{Hosts, busybox::busybox_archive, hosts::FIRST_SERVER, wait_for};

const SOON: Duration = Duration::from_secs(60);

fn manifest(name: &str) -> String {
    format!(
        "{{apiVersion: wharf/v1, kind: Service, metadata: {{name: {name}}}, spec: {{image: 'box:1', command: [/bin/sleep, \
         '9999'], stopGrace: 1s, update: {{minReady: 0s, watch: 0s}}, mounts: [{{target: /data, volume: {name}}}]}}}}"
    )
}

/// Starts two hosts, of which the first is the only server, and the service `db` on that host.
fn start() -> Hosts {
    let hosts = Hosts::start(2);
    let archive = hosts.cluster.folder().join("box.tar");
    std::fs::write(&archive, busybox_archive()).expect("an archive");
    hosts.cluster.ok(&["image", "load", archive.to_str().expect("UTF-8"), "--name", "box:1"]);
    hosts.cluster.ok(&["node", "cordon", "host-2"]);
    assert_eq!(hosts.cluster.apply("db", &manifest("db")).code, 0);
    hosts.cluster.ok(&["node", "uncordon", "host-2"]);
    hosts
}

/// Appends a row to the data of a service once it runs, and returns all rows.
fn append(hosts: &Hosts, service: &str, row: &str) -> String {
    let script = format!("echo {row} >>/data/rows && /bin/cat /data/rows");
    wait_for("the service to run", SOON, || {
        let rows = hosts.cluster.wharf(&["exec", service, "--", "/bin/sh", "-c", &script]);
        if rows.code == 0 { Ok(rows.stdout) } else { Err(rows) }
    })
}

fn wait_for_advice(hosts: &Hosts, service: &str) {
    let advice = format!("`wharf volume adopt {service}.1` uses it");
    wait_for("the advice", SOON, || {
        let described = hosts.cluster.ok(&["describe", service]);
        if described.contains(&advice) { Ok(()) } else { Err(described) }
    });
    assert_eq!(hosts.cluster.pids(service), [0; 0]);
}

#[test]
fn services_wait_for_their_newest_data_after_the_restore_of_a_cluster_backup() {
    let hosts = start();
    let path = |name: &str| hosts.cluster.folder().join(name).display().to_string();
    let (backup, key, late) = (path("backup"), path("key"), path("late.yaml"));
    append(&hosts, "db", "before");
    hosts.cluster.ok(&["cluster", "backup", &backup, "--backup-key", &key]);
    hosts.cluster.ok(&["volume", "move", "db", "host-2", "--wait"]);
    append(&hosts, "db", "after");
    assert_eq!(hosts.cluster.apply("late", &manifest("late")).code, 0);
    append(&hosts, "late", "only");

    for host in hosts.all() {
        hosts.host(host).stop("agent");
        hosts.host(host).ok(&["agent", "--stop-on-exit", "--stop-now"]);
    }
    let first = hosts.host(1);
    first.stop("server");
    first.sh("rm -r /var/lib/wharf/server");
    first.ok(&["cluster", "restore", &backup, "--backup-key", &key, "--advertise", FIRST_SERVER]);
    first.start("server");
    hosts.all().for_each(|host| hosts.host(host).start("agent"));
    hosts.wait_until_up();

    wait_for_advice(&hosts, "db");
    let refused = hosts.cluster.wharf(&["volume", "backup", "db", &format!("{backup}.tar.zst")]);
    assert!(refused.code == 1 && refused.stderr.contains("has newer data"), "{refused:#?}");
    std::fs::write(&late, manifest("late")).expect("a manifest");
    hosts.cluster.ok(&["apply", "--no-wait", "-f", &late]);
    wait_for_advice(&hosts, "late");
    assert_eq!(hosts.cluster.ok(&["volume", "ls"]).matches("unknown copy").count(), 2);
    for (service, rows) in [("db", "before\nafter\nagain\n"), ("late", "only\nagain\n")] {
        hosts.cluster.ok(&["volume", "adopt", service]);
        assert_eq!(append(&hosts, service, "again"), rows);
    }

    // The data is gone when the command ends.
    hosts.cluster.ok(&["delete", "db", "late"]);
    hosts.cluster.ok(&["volume", "rm", "--now", "db", "late"]);
    for host in hosts.all() {
        let left = std::fs::read_dir(hosts.folder(host).join("agent/volumes")).expect("a folder").flatten();
        let left: Vec<_> = left.filter(|entry| entry.file_name().as_encoded_bytes()[0] != b'.').collect();
        assert!(left.is_empty(), "{left:?}");
    }
    hosts.end();
}

#[test]
fn a_node_that_was_removed_by_force_joins_again_with_its_data() {
    let hosts = start();
    hosts.cluster.ok(&["volume", "move", "db", "host-2", "--wait"]);
    append(&hosts, "db", "before");
    let created = hosts.cluster.ok(&["cluster", "token", "create", "--role", "agent"]);
    let token = created.split_whitespace().find(|word| word.starts_with("wharf_join_")).expect("a token");
    hosts.cluster.ok(&["node", "rm", "--force", "host-2"]);
    hosts.host(2).stop("agent");
    hosts.host(2).ok(&["join", "--again", "--token", token, FIRST_SERVER]);
    hosts.host(2).start("agent");

    wait_for_advice(&hosts, "db");
    hosts.cluster.ok(&["volume", "adopt", "db"]);
    assert_eq!(append(&hosts, "db", "after"), "before\nafter\n");
    hosts.end();
}
