//! A network between two hosts that drops large packets is detected and reported.

use std::time::Duration;

use tests::{Hosts, wait_for};

#[test]
fn hosts_report_each_other_while_only_small_packets_get_through() {
    let hosts = Hosts::start(2);
    // Drops the same packets as a VPN with a small MTU. The length includes the encapsulation of the replicas' packets.
    let rules = "add table inet vpn; add chain inet vpn in { type filter hook input priority -400; }; \
                 add rule inet vpn in udp dport 7480 udp length > 1400 drop";
    hosts.run(2, "nft", &[rules]);
    let applied = hosts.cluster.apply("hello", include_str!("../../../../manifests/hello.yaml"));
    assert_eq!(applied.code, 0, "{applied:#?}");
    let told = |problem: bool| {
        wait_for("what is said of the network", Duration::from_secs(90), || {
            let nodes = hosts.cluster.wharf(&["get", "nodes"]);
            let says =
                nodes.stderr.contains("host-2, and smaller ones do") && nodes.stderr.contains("mtu 1400");
            if says == problem { Ok(()) } else { Err((nodes, hosts.log(1, "agent"))) }
        });
    };
    told(true);
    hosts.run(2, "nft", &["delete table inet vpn"]);
    told(false);
    hosts.end();
}
