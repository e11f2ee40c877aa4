//! This version opens data that the release 40a9523 has stored. `40a9523/make` describes the data.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use tests::{Cluster, ProcessCluster, cluster::output_of, wait_for};

use crate::upgrade::{SOON, wait_for_level};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/upgrade/40a9523");

#[test]
fn log_ledger_and_images_of_the_first_release_are_opened() {
    let mut cluster = Cluster::prepare(&[]);
    let mut tar = Command::new("tar");
    tar.args(["--xattrs", "--numeric-owner", "-xf", &format!("{FOLDER}/data.tar.gz"), "-C"]);
    let unpacked = output_of(tar.arg(cluster.folder()));
    assert_eq!(unpacked.code, 0, "{unpacked:#?}");
    cluster.resume();
    let wait_for_output = |version: &str| {
        wait_for(&format!("two replicas of the {version} version"), SOON, || {
            let script = "/busybox cat /message; echo $VERSION";
            let seen = ["web.1", "web.2"]
                .map(|slot| cluster.wharf(&["exec", slot, "--", "/busybox", "sh", "-c", script]));
            let expected = format!("stored in an image\n{version}\n");
            if seen.iter().all(|output| output.stdout == expected) { Ok(()) } else { Err(seen) }
        });
    };
    wait_for_output("second");
    assert_eq!(cluster.service("web")["metadata"]["labels"]["team"], "shop");
    let nodes = cluster.ok(&["get", "nodes", "-o", "json"]);
    let nodes: serde_json::Value = serde_json::from_str(&nodes).expect("JSON of nodes");
    assert_eq!(nodes.as_array().map(Vec::len), Some(1), "the agent has kept its identity: {nodes:#}");
    assert_eq!(nodes[0]["labels"]["disk"], "ssd");
    cluster.ok(&["rollout", "undo", "web", "--wait"]);
    wait_for_output("first");
    cluster.end();
}

#[test]
fn backup_of_the_first_release_is_restored() {
    let mut cluster = ProcessCluster::found();
    cluster.kill("server1");
    let (data, address) = (cluster.data("server1"), cluster.address("server1"));
    fs::remove_dir_all(&data).expect("the disk is lost");
    // Git does not keep the permissions of the key.
    let key = cluster.data("backup.key");
    fs::copy(format!("{FOLDER}/backup.key"), &key).expect("a copy of the key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("a private key");
    let restore = ["cluster", "restore", &format!("{FOLDER}/backup"), "--backup-key", &key];
    let itself = ["--data", &data, "--name", "server1", "--advertise", &address, "--listen", &address];
    cluster.ok_without_server(&[&restore[..], &itself[..]].concat());
    cluster.start_to_answer("server1");
    wait_for_level(&cluster, "server1");
    let service = cluster.ok(&["get", "services", "web", "-o", "jsonpath={.spec.env.VERSION}"]);
    assert_eq!(service.trim(), "first");
    let tokens = cluster.ok(&["token", "ls"]);
    assert!(tokens.lines().any(|line| line.starts_with("ci ") && line.contains("viewer")), "{tokens}");
    cluster.end();
}
