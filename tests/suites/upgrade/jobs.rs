//! Jobs, `preDeploy` and global services during and after an upgrade. These checks use the cluster of `rolling`.

use serde_json::Value;
use tests::{
    ProcessCluster,
    busybox::busybox_service,
    jobs::{expect, of_attempts},
    program,
};

use crate::upgrade::{before_jobs, ok};

const JOB: &str = "\
apiVersion: wharf/v1
kind: Job
metadata: {name: report}
spec:
  image: box:1
  command: [/bin/echo, the report is ready]
  completions: 6
  parallelism: 6
";

/// Writes manifests with features that the old version lacks. Returns their names and paths.
fn write_manifests(cluster: &ProcessCluster) -> [(&'static str, String); 3] {
    let service = |name, field| {
        busybox_service(name, "exec sleep 1000", &format!("  update: {{minReady: 0s}}\n  {field}\n"))
    };
    let manifests = [
        ("report", JOB.to_owned()),
        ("migrated", service("migrated", "preDeploy: [{command: [/bin/echo, migrated]}]")),
        ("everywhere", service("everywhere", "mode: global")),
    ];
    manifests.map(|(name, manifest)| {
        let path = cluster.folder().join(format!("{name}.yaml"));
        std::fs::write(&path, manifest).expect("the manifest");
        (name, path.display().to_string())
    })
}

/// Checks that no server accepts the new features while one is old. An old server would drop the fields that it does not
/// know, and create an ordinary service.
pub fn check_refusals(cluster: &ProcessCluster, servers: &[&str]) {
    for (name, path) in write_manifests(cluster) {
        for server in servers {
            expect(&cluster.ask_by(&program(), server, &["apply", "-f", &path]), 1, &["upgrade"]);
        }
        let services = ok(cluster, &before_jobs(), servers[0], &["get", "services"]);
        assert!(!services.contains(name), "{services}");
    }
}

/// Checks the new features after the upgrade of all servers, while one agent and the CLI of some users are still old.
pub fn check_after_servers(cluster: &ProcessCluster, server: &str, old_agent: &str) {
    let (old, new) = (before_jobs(), program());
    for (_, path) in write_manifests(cluster) {
        ok(cluster, &new, server, &["apply", "--wait", "--timeout", "2m", "-f", &path]);
    }
    let runs = ok(cluster, &new, server, &["get", "runs", "report", "-o", "json"]);
    let runs: Value = serde_json::from_str(&runs).expect("JSON of runs");
    assert_eq!(of_attempts(&runs[0], "status"), ["succeeded"; 6]);
    // An old agent would restart the program like that of a service.
    assert!(!of_attempts(&runs[0], "node").contains(&old_agent.into()), "{runs:#}");

    let ask_old = |args: &[&str]| cluster.ask_by(&old, server, args);
    expect(&ask_old(&["get", "services"]), 0, &["web", "migrated", "everywhere"]);
    expect(&ask_old(&["get", "services", "-o", "json"]), 0, &["everywhere"]);
    expect(&ask_old(&["describe", "everywhere"]), 0, &[old_agent]);
    expect(&ask_old(&["events"]), 0, &["report", "run 1 succeeded", "everywhere"]);
    ok(cluster, &new, server, &["delete", "report", "migrated", "everywhere", "--wait"]);
}
