//! A cluster that is restored from a backup repeats nothing that has run since the backup.

use tests::{
    ProcessCluster,
    jobs::{Jobs, expect, gate},
    runbook,
};

#[test]
fn restored_cluster_repeats_no_run() {
    let mut cluster = ProcessCluster::of(1, 1);
    let jobs = Jobs::prepare(&cluster.socket("server1"));
    let record = "echo ran $WHARF_SCHEDULED_TIME >>/journal/$WHARF_SERVICE";
    expect(&jobs.apply(&jobs.manifest("ended", record, "")), 0, &[]);
    jobs.submit(&jobs.manifest("running", &format!("{record}; {}", gate("running")), "  retries: 2\n"));
    jobs.submit(&jobs.manifest("unplaced", record, "  retries: 2\n  placement: {nodes: {disk: ssd}}\n"));
    jobs.submit(&jobs.manifest("scheduled", record, "  schedule: '* * * * * *'\n"));
    jobs.wait_for_rows("running", 1);
    jobs.wait_for_run("unplaced", 1, "active");
    let follow = |cluster: &mut ProcessCluster, page, heading| {
        runbook::follow(cluster, "server1", &runbook::commands(page, heading), &[], &["server1"]);
    };
    follow(&mut cluster, "backups.md", "Back up only the state");

    jobs.open("running");
    cluster.ok(&["node", "label", "agent1", "disk=ssd"]);
    jobs.wait_for_run("running", 1, "succeeded");
    jobs.wait_for_run("unplaced", 1, "succeeded");
    jobs.wait_for_rows("scheduled", jobs.rows("scheduled").len() + 2);
    cluster.kill("server1");
    std::fs::remove_dir_all(cluster.data("server1")).expect("the disk is lost");
    follow(&mut cluster, runbook::RECOVERY, "All servers");
    cluster.wait_for_nodes(1);
    cluster.ok(&["node", "label", "agent1", "disk=ssd"]);

    jobs.wait_for_run("unplaced", 1, "unknown");
    // The node may still know the result.
    tests::wait_for("the end of the run that was active", super::SOON, || match jobs.statuses("running") {
        ended if ended == ["unknown"] || ended == ["succeeded"] => Ok(()),
        other => Err(other),
    });
    expect(&jobs.cli.run(&["events", "scheduled"]), 0, &["the cluster was restored"]);
    let times = jobs.wait_for_rows("scheduled", jobs.rows("scheduled").len() + 3);
    assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
    for name in ["ended", "running", "unplaced"] {
        assert_eq!(jobs.rows(name), ["ran"], "{name}");
    }
    // A person decides to repeat the work.
    jobs.cli.ok(&["job", "run", "unplaced", "--wait"]);
    assert_eq!(jobs.rows("unplaced"), ["ran"; 2]);
    cluster.end();
}
