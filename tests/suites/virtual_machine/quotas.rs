//! Size limits of volumes. They need project quotas, which the kernel of the machine that runs the tests may lack.

use tests::{
    busybox::busybox_service,
    vm::{Machine, find_program},
};

use crate::virtual_machine::host::Host;

const VOLUMES: &str = "/var/lib/wharf/agent/volumes";

/// Both file systems use the same host, because starting it takes most of the time.
#[test]
fn volumes_are_limited_including_the_files_that_they_already_have() {
    let programs = ["mkfs.ext4", "mkfs.xfs", "chattr", "setquota"].map(find_program);
    let builder = programs.iter().fold(Machine::builder("quotas"), |builder, path| builder.program(path));
    let host = Host::boot_with(builder);
    host.dev("");
    host.wait_for_dev("Ctrl-C stops everything");
    host.load_busybox();
    host.machine.ok("modprobe -a loop xfs quota_v2 && ln -s /proc/self/mounts /etc/mtab");
    for (kind, options) in [("ext4", "-O project,quota -I 256"), ("xfs", "")] {
        host.machine.ok(&format!(
            "truncate -s 300M /var/{kind} && mkfs.{kind} -q {options} /var/{kind} && \
             mount -t {kind} -o loop,prjquota /var/{kind} {VOLUMES}"
        ));
        check_limits(&host);
        host.ok("delete db");
        host.ok("volume rm --now data");
        host.machine.ok(&format!("while [ -n \"$(ls {VOLUMES}/../volume-marks)\" ]; do sleep 0.1; done"));
    }
}

fn check_limits(host: &Host) {
    let apply = |size: &str| {
        let more = format!(
            "  resources: {{memory: 64Mi}}
  update: {{minReady: 0s, watch: 0s}}
  mounts: [{{target: /data, volume: data{size}}}, {{target: /again, volume: data}}]
"
        );
        let applied = host.apply(&busybox_service("db", "exec sleep 1000", &more), "--wait");
        assert_eq!(applied.code, 0, "{}\n{}", applied.output, host.logs());
    };
    let fits = |file: &str, mib: u32| {
        let written =
            host.wharf(&format!("exec db -- busybox dd if=/dev/zero of=/data/{file} bs=1M count={mib}"));
        let is_full = ["quota exceeded", "No space left"].iter().any(|text| written.output.contains(text));
        assert!(written.code == 0 || is_full, "{}", written.output);
        !is_full
    };
    apply("");
    assert!(fits("first", 3));
    apply(", size: 5Mi");
    assert_eq!([fits("second", 4), fits("second", 1)], [false, true], "{}", host.ok("describe db"));

    // A restore creates a new directory, like a move.
    host.machine.ok(&format!("tar -C {VOLUMES}/default.data.1.* -cf /root/data.tar ."));
    host.ok("volume restore data /root/data.tar");
    host.wait_ready("db", 1);
    assert_eq!([fits("second", 4), fits("second", 1)], [false, true], "{}", host.ok("describe db"));
    apply("");
    assert!(fits("second", 4));

    // The freeze of a backup works on a host that has only cgroup v2.
    let pids = host.pids("db");
    host.ok("volume backup data /root/data.tar.zst");
    assert_eq!(host.pids("db"), pids);
    assert!(fits("third", 1));
    host.machine.ok("rm /root/data.tar.zst");
}
