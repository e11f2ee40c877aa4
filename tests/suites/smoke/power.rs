//! Hosts with separate disks lose power and boot again.

use std::{fs, time::Duration};

use rustix::process::Signal;
use tests::{
    Hosts,
    busybox::{busybox_archive, busybox_service},
    cluster::signal,
    http,
    project::Project,
    wait_for,
};

const SOON: Duration = Duration::from_secs(60);

/// Adds a row to a folder of the host and to a volume at each start, and serves both.
const DATABASE: &str = "for f in /data/*; do echo row >>$f/rows; busybox sync $f/rows $f; done; \
                        exec busybox httpd -f -p 8080 -h /data";
const SPEC: &str = "  ports: [{name: http, port: 8080, publish: 8080}]
  placement: {nodes: {disk: ssd}}
  mounts: [{target: /data/folder, hostPath: {path: /srv/db, readOnly: false}}, {target: /data/volume, volume: db}]
";

#[test]
fn service_returns_with_its_data_after_one_host_and_after_all_hosts_lose_power() {
    let hosts = Hosts::start(3);
    let archive = hosts.cluster.folder().join("box.tar");
    fs::write(&archive, busybox_archive()).expect("an archive");
    hosts.cluster.ok(&["image", "load", archive.to_str().expect("UTF-8")]);
    hosts.cluster.ok(&["node", "label", "host-2", "disk=ssd"]);
    hosts.host(2).sh("mkdir /srv/db");
    let applied = hosts.cluster.apply("db", &busybox_service("db", DATABASE, SPEC));
    assert_eq!(applied.code, 0, "{applied:#?}");
    let entrance = hosts.address(3);
    let wait_for_rows = |starts: usize| {
        wait_for(&format!("the rows of {starts} starts"), SOON, || {
            let found = ["/folder/rows", "/volume/rows"].map(|path| http::get_at(entrance, 8080, path));
            if found.iter().all(|rows| *rows == Ok("row\n".repeat(starts))) { Ok(()) } else { Err(found) }
        });
    };
    wait_for_rows(1);
    assert_eq!([1, 2, 3].map(|host| hosts.host(host).sh("ls /srv")), ["", "db\n", ""]);

    let boot_id = || hosts.host(2).sh("cat /proc/sys/kernel/random/boot_id");
    let first_boot = boot_id();
    hosts.host(2).lose_power();
    hosts.host(2).boot();
    assert_ne!(boot_id(), first_boot);
    wait_for_rows(2);

    // The agents cannot tell this from an hour without power.
    for host in hosts.all() {
        signal(hosts.agent(host), Signal::STOP);
        hosts.host(host).sh("touch -c -d '1 hour ago' /var/lib/wharf/agent/alive; sync -f /var/lib/wharf");
    }
    hosts.all().for_each(|host| hosts.host(host).lose_power());
    hosts.all().for_each(|host| hosts.host(host).boot());
    wait_for_rows(3);
    hosts.wait_until_up();
    let timeline = wait_for("the outage in the timeline", SOON, || {
        let timeline = hosts.cluster.ok(&["events", "-A", "--timeline"]);
        let has_boots = (1..=3).all(|host| {
            timeline.lines().any(|line| line.contains(&format!("host-{host}")) && line.contains("has booted"))
        });
        if has_boots && timeline.contains("all hosts were down: for 1h") {
            Ok(timeline)
        } else {
            Err(timeline)
        }
    });
    assert!(!timeline.contains("crash loop"), "{timeline}");
    hosts.cluster.ok(&["rollout", "restart", "db", "--wait"]);
    wait_for_rows(4);
    hosts.end();
}

#[test]
fn logs_of_the_previous_run_are_found_after_a_reboot() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "\n  web: {<<: *idle, command: sh -c 'echo begins; until cat /last 2>/dev/null; do sleep 0.1; done; rm /last; exit 1'}",
    );
    shop.ok("wharf up -d; sync -f /");
    hosts.host(1).lose_power();
    hosts.host(1).boot();
    shop.wait_for("wharf exec web -- sh -c 'echo runs'", "runs\n");
    assert_eq!(shop.ok("wharf logs web.1 --previous | grep -c begins"), "1\n");
    // The exit of the container can end this command too.
    shop.ok("wharf exec web -- sh -c 'echo FATAL >/new; busybox mv /new /last' || true");
    shop.wait_for("wharf exec web -- sh -c 'test ! -e /last' && wharf logs web.1 --previous", "FATAL");
    assert_eq!(shop.ok("wharf logs web.1 --previous | grep -c begins"), "1\n");
    hosts.end();
}
