//! Images reach all hosts without a registry.

use std::{fs, time::Duration};

use serde_json::Value;
use tests::{Hosts, Registry, busybox::busybox_archive, hosts::Cut, wait_for};

const SERVICE: &str = "\
apiVersion: wharf/v1
kind: Service
metadata: {name: box}
spec:
  replicas: 3
  image: box:1
  command: [sleep, '100000']
  update: {minReady: 0s, watch: 0s}
";

pub(crate) fn state(hosts: &Hosts, host: u8) -> String {
    let nodes = hosts.cluster.wharf(&["get", "nodes", "-o", "json"]);
    let nodes: Value = serde_json::from_str(&nodes.stdout).unwrap_or_default();
    let name = format!("host-{host}");
    let node = nodes.as_array().and_then(|nodes| nodes.iter().find(|node| node["name"] == name.as_str()));
    node.and_then(|node| node["state"].as_str()).unwrap_or_default().to_owned()
}

#[test]
fn host_that_was_offline_copies_an_image_from_other_hosts() {
    let hosts = Hosts::start(3);
    let away = if hosts.leader() == 3 { 2 } else { 3 };
    hosts.cut(away, Cut::Both);
    wait_for("the host to be missed", Duration::from_secs(60), || match state(&hosts, away).as_str() {
        "ready" => Err("ready"),
        _ => Ok(()),
    });
    let archive = hosts.cluster.folder().join("box.tar");
    fs::write(&archive, busybox_archive()).expect("the archive");
    let loaded = hosts.cluster.ok(&["image", "load", archive.to_str().expect("UTF-8")]);
    assert_eq!(loaded.lines().count(), 2, "{loaded}");
    hosts.reconnect(away);
    wait_for("the host to be back", Duration::from_secs(60), || match state(&hosts, away).as_str() {
        "ready" => Ok(()),
        other => Err(other.to_owned()),
    });

    let applied = hosts.cluster.apply("box", SERVICE);
    assert_eq!(applied.code, 0, "{applied:#?}\n{}", hosts.log(away, "agent"));
    let replicas = hosts.cluster.replicas("box");
    let name = format!("host-{away}");
    let is_there = |replica: &Value| replica["node"] == name.as_str();
    assert!(replicas.iter().any(is_there), "{replicas:#?}");
    let log = hosts.log(away, "agent");
    assert!(log.contains("copied an image from another node"), "{log}");
    // The copied image has no name, so it is removed with the last replica.
    hosts.cluster.ok(&["delete", "box", "--wait"]);
    hosts.end();
}

mod full {
    use super::*;

    #[test]
    fn image_of_a_running_revision_is_copied_between_hosts_after_its_login_has_expired() {
        let (hosts, registry) = Registry::start_with_hosts(3);
        let archive = hosts.cluster.folder().join("box.tar");
        fs::write(&archive, busybox_archive()).expect("the archive");
        let image = registry.push(&format!("docker-archive:{}", archive.display()), "box:1");
        let applied = hosts
            .cluster
            .apply("box", &SERVICE.replace("box:1", &image).replace("replicas: 3", "replicas: 1"));
        assert_eq!(applied.code, 0, "{applied:#?}");
        registry.require_login("somebody", "else");
        wait_for("a second copy", Duration::from_secs(60), || {
            match crate::several_hosts::pushes::holders(&hosts, &image) {
                holders if holders.len() == 2 => Ok(()),
                holders => Err(holders),
            }
        });

        // The remaining hosts are the one with the second copy, and one without the image.
        let first = hosts.cluster.replicas("box")[0]["node"].as_str().expect("a node").to_owned();
        hosts.cluster.ok(&["node", "drain", &first, "--wait"]);
        hosts.cluster.ok(&["scale", "box", "--replicas", "2", "--wait"]);
        let holders = crate::several_hosts::pushes::holders(&hosts, &image);
        assert_eq!(holders.iter().filter(|holder| **holder != first).count(), 2, "{holders:?}");
        assert_eq!(registry.pulls(), 2, "one reads the `VOLUME` paths, and one is that of the first host");
        drop(registry);
        hosts.cluster.ok(&["delete", "box", "--wait"]);
        hosts.end();
    }
}
