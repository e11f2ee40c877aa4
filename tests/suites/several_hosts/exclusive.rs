//! Tests whose fault a sync by any other test would hide.

use tests::Hosts;

#[test]
fn loss_of_power_keeps_only_synced_data() {
    let hosts = Hosts::unjoined(1);
    let host = hosts.host(1);
    host.sh("echo kept >/srv/file; echo kept >/run/file; sync /srv/file /srv; echo lost >>/srv/file");
    host.lose_power();
    host.boot();
    assert_eq!(host.sh("cat /srv/file"), "kept\n");
    assert!(!host.path("/run/file").exists());
}
