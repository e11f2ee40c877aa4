//! A name belongs to one node, and a certificate to one host.

use std::{process::Command, time::Duration};

use tests::{ProcessCluster, cluster::output_of, wait_for};

use crate::several_servers::manifest;

fn wait_for_event(cluster: &ProcessCluster, text: &str) {
    wait_for(text, Duration::from_secs(60), || {
        let events = cluster.ok(&["events", "-A"]);
        if events.contains(text) { Ok(()) } else { Err(events) }
    });
}

#[test]
fn hosts_with_the_name_or_the_certificate_of_a_node_are_refused() {
    let mut cluster = ProcessCluster::of(1, 1);
    cluster.ok(&["apply", "--wait", "-f", &manifest(&cluster, 1)]);
    let (token, server) = (cluster.token("agent", &["--uses", "1"]), cluster.address("server1"));
    let join = |cluster: &ProcessCluster, name: &str| {
        let args = ["join", "--token", &token, "--data", &cluster.data("agent2"), "--name", name, &server];
        output_of(Command::new(cluster.program("agent2")).args(args))
    };
    let refused = join(&cluster, "agent1");
    assert!(refused.code == 1 && refused.stderr.contains("the name agent1 belongs to node"), "{refused:#?}");
    let joined = join(&cluster, "other");
    assert_eq!(joined.code, 0, "the refusal has not used the token: {joined:#?}");
    assert_eq!(cluster.file("agent2", "name"), "other\n");

    std::fs::create_dir(cluster.data("agent3")).expect("a folder");
    let original = ["trust", "servers", "identity"].map(|file| format!("{}/{file}", cluster.data("agent1")));
    assert_eq!(output_of(Command::new("cp").arg("-a").args(original).arg(cluster.data("agent3"))).code, 0);
    cluster.start_with("agent3", &["--address", "127.0.0.3"]);
    wait_for_event(&cluster, "keeps its certificate: an agent at 127.0.0.3");
    cluster.stop("agent3");
    // The server still reaches the original.
    cluster.ok(&["logs", "web"]);
    assert!(!cluster.log("agent1").contains("opened another session"), "{}", cluster.log("agent1"));
    cluster.end();
}
