//! The report of lost servers in `wharf cluster status` and `wharf status`.

use std::time::Duration;

use tests::{ProcessCluster, wait_for};

#[test]
fn every_server_reports_a_lost_one() {
    let mut cluster = ProcessCluster::of(3, 0);
    cluster.kill("server3");
    for server in ["server1", "server2"] {
        wait_for("the missing vote", Duration::from_secs(60), || {
            let status = cluster.ask(server, &["cluster", "status"]);
            let expected = "voters   3, unreachable: server3; 0 more can fail\n";
            if status.stdout.contains(expected) { Ok(()) } else { Err(status) }
        });
    }
    cluster.kill("server2");
    wait_for("the missing leader", Duration::from_secs(60), || {
        let status = cluster.ask("server1", &["status"]);
        if status.code == 13 && status.stdout.contains("reaches no leader") { Ok(()) } else { Err(status) }
    });
    cluster.end();
}
