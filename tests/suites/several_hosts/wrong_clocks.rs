//! Clusters whose clocks jump, or that were switched off until their certificates expired.

use std::time::UNIX_EPOCH;

use tests::{Hosts, project::Project};

/// Restarts the daemons of all hosts with a clock that is this far ahead. Containers keep running.
fn skip_days(hosts: &mut Hosts, days: i64) {
    for number in hosts.all() {
        hosts.host(number).stop("agent");
        hosts
            .host_mut(number)
            .set_clock(UNIX_EPOCH.elapsed().expect("a time").as_secs() as i64 + days * 86_400);
    }
    hosts.host(1).stop("server");
    hosts.host(1).start("server");
    hosts.all().for_each(|number| hosts.host(number).start("agent"));
}

#[test]
fn certificates_from_the_future_lock_no_host_out() {
    let mut hosts = Hosts::start(1);
    Project::on(hosts.host(1)).write("\n  web: *idle");
    for (days, daemon) in [(80, "agent"), (365, "server")] {
        let keep = format!("cp -T -r /var/lib/wharf/{daemon}/trust /srv/{daemon}");
        hosts.host(1).sh(&keep);
        skip_days(&mut hosts, days);
        Project(hosts.host(1))
            .wait_for(&format!("diff -rq /var/lib/wharf/{daemon}/trust /srv/{daemon}"), "differ");
        skip_days(&mut hosts, 0);
        hosts.wait_until_up();
        Project(hosts.host(1)).ok("wharf up -d; wharf restart web --wait");
    }
    hosts.end();
}

#[test]
fn expired_node_returns_with_its_running_replicas_and_a_removed_one_does_not() {
    let mut hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  db: {<<: *idle, volumes: ['data:/data']}\nvolumes: {data: }");
    shop.ok("wharf node cordon host-2; wharf node label host-1 disk=ssd; wharf up -d");
    let process = "wharf exec db -- busybox cut -d ' ' -f 22 /proc/1/stat";
    let started_at = shop.ok(process);
    skip_days(&mut hosts, 91);
    let shop = Project(hosts.host(1));
    shop.wait_for("wharf status", "its certificate expired");
    shop.wait_for("wharf get nodes | grep host-2", "down");
    shop.ok("wharf node rm host-2 --force");
    let again = || {
        format!(
            "wharf join --again --token {} 10.77.0.11:7400",
            shop.ok("wharf cluster token create --role agent").trim()
        )
    };
    shop.says(&again(), 0, &["stays the same node"]);
    shop.wait_for("wharf get nodes -o wide | grep ready", "disk=ssd");
    shop.wait_for(process, &started_at);
    let refusal = hosts.host(2).sh(&format!("! {} 2>&1", again()));
    assert!(refusal.contains("only join as a new node"), "{refusal}");
    hosts.end();
}
