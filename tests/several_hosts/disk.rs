//! The disk of a server is full.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    time::{Duration, Instant},
};

use tests::{
    Hosts,
    registers::{Pace, Registers, Servers},
    wait_for,
};

use crate::several_hosts::{hello, pids};

const MAX_TIME_WITHOUT_WRITES: Duration = Duration::from_secs(5);

/// Fills the disk completely.
fn fill(disk: &Path) {
    let mut ballast = File::create(disk.join("ballast")).expect("a file");
    for size in [1 << 20, 1 << 12] {
        let zeros = vec![0; size];
        loop {
            match ballast.write_all(&zeros) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => break,
                Err(error) => panic!("{error}"),
            }
        }
    }
}

/// Writes enough for the log to need another file, which is when it notices a full disk.
fn fill_log_segment(hosts: &Hosts, round: u32) {
    let text = format!(
        "apiVersion: wharf/v1\nkind: Service\nmetadata: {{name: ballast}}\nspec:\n  replicas: 0\n  \
         image: wharf.local/hello:1\n  env: {{ROUND: \"{round}\", BALLAST: \"{}\"}}\n",
        "x".repeat(60_000)
    );
    let path = hosts.cluster.folder().join("ballast.yaml");
    std::fs::write(&path, text).expect("a manifest");
    hosts.ask(1, &["apply", "-f", path.to_str().unwrap_or_default()]);
}

#[test]
fn leader_with_a_full_disk_hands_over_without_losing_writes() {
    const FULL: &str = "the disk is full: writes are rejected";
    let hosts = Hosts::unjoined(3);
    hosts.host(3).sh("mount --mkdir -t tmpfs -o size=24m,mode=700 wharf-test /var/lib/wharf/server");
    let (disk, hosts) = (hosts.folder(3).join("server"), hosts.join());
    let before = hello(&hosts);
    let registers = Registers::start(Servers::at_sockets(hosts.sockets()), Pace::FAST, "host-1");
    hosts.cluster.ok(&["cluster", "transfer-leader", "host-3"]);
    assert_eq!(hosts.leader(), 3);
    fill(&disk);
    let mut round = 0;
    wait_for("the server to notice", Duration::from_secs(60), || {
        round += 1;
        fill_log_segment(&hosts, round);
        let log = hosts.log(3, "server");
        if log.contains(FULL) { Ok(()) } else { Err(round) }
    });
    let noticed = Instant::now();
    let silence = registers.time_until_write(noticed);
    println!("full after {round} large writes; a write is acknowledged again after {silence:?}");
    assert!(silence < timing::promised(MAX_TIME_WITHOUT_WRITES), "{silence:?}");
    assert_ne!(hosts.leader(), 3);
    std::fs::remove_file(disk.join("ballast")).expect("the ballast");
    wait_for("the server to go on", Duration::from_secs(60), || {
        let log = hosts.log(3, "server");
        if log.contains("the disk has free space again") { Ok(()) } else { Err(log) }
    });
    hosts.wait_until_all_answer();
    hosts.cluster.ok(&["cluster", "transfer-leader", "host-3"]);
    println!("{:?}", registers.stop());
    assert_eq!(pids(&hosts), before);
    hosts.end();
}
