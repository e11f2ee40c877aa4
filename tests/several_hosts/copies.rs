//! Nodes report copies of volumes that the cluster has forgotten, and users adopt them.

use std::time::Duration;

use rustix::process::Signal;
use tests::{
    Hosts,
    busybox::busybox_archive,
    cluster::{kill_9, program, signal},
    wait_for,
};

const SOON: Duration = Duration::from_secs(60);

fn manifest(name: &str) -> String {
    format!(
        "{{apiVersion: wharf/v1, kind: Service, metadata: {{name: {name}}}, spec: {{image: 'box:1', command: [/bin/sleep, \
         '9999'], stopGrace: 1s, update: {{minReady: 0s}}, mounts: [{{target: /data, volume: {name}}}]}}}}"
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
    let mut hosts = start();
    let path = |name: &str| hosts.cluster.folder().join(name).display().to_string();
    let (backup, key, lost, late) = (path("backup"), path("key"), path("lost"), path("late.yaml"));
    append(&hosts, "db", "before");
    hosts.cluster.ok(&["cluster", "backup", &backup, "--backup-key", &key]);
    hosts.cluster.ok(&["volume", "move", "db", "host-2", "--wait"]);
    append(&hosts, "db", "after");
    assert_eq!(hosts.cluster.apply("late", &manifest("late")).code, 0);
    append(&hosts, "late", "only");

    let (data, address) = (hosts.folder(1).join("server"), format!("{}:7400", hosts.address(1)));
    hosts.cluster.stop();
    std::fs::rename(&data, lost).expect("the folder of the server");
    let place = ["--data", data.to_str().expect("UTF-8"), "--name", "host-1", "--advertise", &address];
    hosts.cluster.ok(&[&["cluster", "restore", &backup, "--backup-key", &key], &place[..]].concat());
    hosts.resume();

    wait_for_advice(&hosts, "db");
    let refused = hosts.cluster.wharf(&["volume", "backup", "db", &format!("{backup}.tar.zst")]);
    assert!(refused.code == 1 && refused.stderr.contains("has newer data"), "{refused:#?}");
    std::fs::write(&late, manifest("late")).expect("a manifest");
    hosts.cluster.ok(&["apply", "-f", &late]);
    wait_for_advice(&hosts, "late");
    assert_eq!(hosts.cluster.ok(&["volume", "ls"]).matches("unknown copy").count(), 2);
    for (service, rows) in [("db", "before\nafter\nagain\n"), ("late", "only\nagain\n")] {
        hosts.cluster.ok(&["volume", "adopt", service]);
        assert_eq!(append(&hosts, service, "again"), rows);
    }

    // The data is gone when the command ends.
    hosts.cluster.ok(&["delete", "db", "late"]);
    hosts.cluster.ok(&["volume", "rm", "db", "late"]);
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
    let (data, server) = (hosts.folder(2).join("agent"), format!("{}:7400", hosts.address(1)));
    hosts.cluster.ok(&["node", "rm", "--force", "host-2"]);

    // `wharf dev` would start the agent again at once.
    let agent = hosts.agent(2);
    signal(hosts.cluster.dev(), Signal::STOP);
    kill_9(agent);
    wait_for("the agent to end", SOON, || match std::fs::read_link(format!("/proc/{agent}/exe")) {
        Ok(program) => Err(program),
        Err(_) => Ok(()),
    });
    let join = ["join", "--again", "--data", data.to_str().expect("UTF-8"), "--token", token, &server];
    hosts.run(2, program().to_str().expect("UTF-8"), &join);
    signal(hosts.cluster.dev(), Signal::CONT);

    wait_for_advice(&hosts, "db");
    hosts.cluster.ok(&["volume", "adopt", "db"]);
    assert_eq!(append(&hosts, "db", "after"), "before\nafter\n");
    hosts.end();
}
