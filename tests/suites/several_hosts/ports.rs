//! Published ports that other programs on the hosts already use.

use std::{process::Command, time::Duration};

use rustix::process::Signal;
use tests::{Hosts, cluster::signal, wait_for};

const UNCHECKED: &str = "ports were not checked for conflicts";

fn service(port: u16) -> String {
    format!(
        "apiVersion: wharf/v1
kind: Service
metadata: {{ name: git }}
spec:
  image: wharf.local/hello:1
  env: {{ HELLO_MODE: server, PORT: '8080' }}
  ports: [{{ name: http, port: 8080, publish: {port} }}]
"
    )
}

#[test]
fn apply_and_diff_report_ports_in_use_on_any_host() {
    let hosts = Hosts::start(3);
    let file = hosts.cluster.data().join("git.yaml");
    let diff = |port| {
        std::fs::write(&file, service(port)).expect("a manifest");
        hosts.cluster.wharf(&["diff", "-f", &file.display().to_string()])
    };
    for port in [7400, 7480] {
        for output in [diff(port), hosts.cluster.apply("git", &service(port))] {
            assert_ne!(output.code, 0, "{output:#?}");
            assert!(output.stderr.contains(&format!("cannot publish port {port}")), "{output:#?}");
        }
    }

    let netns = format!("--net={}", hosts.folder(2).join("netns").display());
    let mut program = Command::new("nsenter")
        .args([&netns, "busybox", "nc", "-l", "-p", "9022"])
        .spawn()
        .expect("a program of host 2");
    let warning = "publishes port 9022/tcp, but busybox (process ";
    let told = wait_for("the answers of all nodes", Duration::from_secs(30), || {
        let output = diff(9022);
        let is_complete = output.stderr.contains(warning) && !output.stderr.contains(UNCHECKED);
        if is_complete { Ok(output.stderr) } else { Err(output) }
    });
    assert!(told.contains(" on host-2 listens on it") && !told.contains("host-1"), "{told}");
    // Each command asks the nodes again, and a busy one can miss its second.
    wait_for("the warning of an apply", Duration::from_secs(30), || {
        let applied = hosts.cluster.apply("git", &service(9022));
        assert_eq!(applied.code, 0, "{applied:#?}");
        if applied.stderr.contains(warning) {
            return Ok(());
        }
        assert!(names_host_2_as_unchecked(&applied.stderr), "{applied:#?}");
        // The warning has to come from the apply that publishes the port.
        hosts.cluster.ok(&["delete", "git", "--wait"]);
        Err(applied)
    });
    program.kill().expect("it runs");
    program.wait().expect("it ends");
    let told = wait_for("the answers of all nodes", Duration::from_secs(30), || {
        let output = diff(9022);
        if output.stderr.contains(UNCHECKED) { Err(output) } else { Ok(output.stderr) }
    });
    assert!(!told.contains("9022"), "nobody listens there any more: {told}");

    let agent = hosts.agent(2);
    signal(agent, Signal::STOP);
    let output = diff(9022);
    signal(agent, Signal::CONT);
    assert!(names_host_2_as_unchecked(&output.stderr), "{output:#?}");
    hosts.end();
}

fn names_host_2_as_unchecked(stderr: &str) -> bool {
    stderr.lines().any(|line| line.contains(UNCHECKED) && line.contains("host-2"))
}
