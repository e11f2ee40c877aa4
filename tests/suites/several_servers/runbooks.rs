//! Follows the runbooks in `deploy` command by command, on clusters that have lost their servers.

use std::{collections::BTreeMap, fs};

use tests::{
    ProcessCluster,
    runbook::{self, commands},
};

use crate::several_servers::manifest;

/// Runs the commands on the host of this server, which is then the only voter.
fn follow(cluster: &mut ProcessCluster, server: &str, commands: &[String]) -> String {
    runbook::follow(cluster, server, commands, &[], &[server])
}

/// Checks that the remaining server works, that all containers kept running, and that another server can join.
fn check_recovered_cluster(mut cluster: ProcessCluster, left: &str, before: &BTreeMap<u64, i64>) {
    cluster.wait_for_nodes(1);
    cluster.ok(&["scale", "web", "3", "--wait"]);
    let after = cluster.pids("web");
    assert!(before.iter().all(|(slot, pid)| after.get(slot) == Some(pid)), "{before:?} became {after:?}");
    let token = cluster.token("server", &[]);
    cluster.join("server4", &token);
    cluster.start("server4");
    cluster.wait_for_voters(&[left, "server4"]);
    cluster.end();
}

#[test]
fn cluster_is_restored_from_a_backup_without_restarting_containers() {
    let mut cluster = ProcessCluster::of(3, 1);
    cluster.ok(&["apply", "--wait", "-f", &manifest(&cluster, 2)]);
    let before = cluster.pids("web");
    follow(&mut cluster, "server1", &commands("backups.md", "Back up only the state"));
    for server in ["server1", "server2", "server3"] {
        cluster.kill(server);
        fs::remove_dir_all(cluster.data(server)).expect("the disk is lost");
    }
    let said = follow(&mut cluster, "server1", &commands(runbook::RECOVERY, "All servers"));
    for words in ["must never be started again: server1, server2, server3", "web", "wharf_join_server_"] {
        assert!(said.contains(words), "{words:?} is not in {said}");
    }
    check_recovered_cluster(cluster, "server1", &before);
}

#[test]
fn last_remaining_server_recovers_without_restarting_containers() {
    let mut cluster = ProcessCluster::of(3, 1);
    cluster.ok(&["apply", "--wait", "-f", &manifest(&cluster, 2)]);
    let before = cluster.pids("web");
    for server in ["server1", "server3"] {
        cluster.kill(server);
        fs::remove_dir_all(cluster.data(server)).expect("the disk is lost");
    }
    let said = follow(&mut cluster, "server2", &commands(runbook::RECOVERY, "Most servers"));
    for words in ["must never be started again: server1, server3", "web", "wharf_join_server_"] {
        assert!(said.contains(words), "{words:?} is not in {said}");
    }
    check_recovered_cluster(cluster, "server2", &before);
}

#[test]
fn server_with_passphrase_locked_data_keys_starts_only_with_the_passphrase() {
    let mut cluster = ProcessCluster::of(1, 0);
    let file = cluster.folder().join("passphrase").display().to_string();
    fs::write(&file, "correct horse battery\n").expect("the passphrase");
    let locking = commands("data-keys.md", "Use a passphrase");
    let said =
        runbook::follow(&mut cluster, "server1", &locking, &["--passphrase-file", &file], &["server1"]);
    assert!(said.contains("start the server with --passphrase-file"), "{said}");
    let said = follow(&mut cluster, "server1", &commands("data-keys.md", "Rotate the data key"));
    assert!(said.contains("data key 2"), "{said}");
    cluster.kill("server1");
    cluster.start("server1");
    assert_eq!(cluster.exit_code("server1"), 1, "{}", cluster.log("server1"));
    cluster.start_with("server1", &["--passphrase-file", &file]);
    cluster.wait_for_voters(&["server1"]);
    cluster.end();
}
