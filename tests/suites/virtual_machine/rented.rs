//! The hosts of `tests::rented` with WireGuard and systemd-networkd. A fourth machine is their router.
//!
//! The images of the Compose application take too long to copy between emulated machines, so busybox keeps the rows.

use std::time::Duration;

use tests::{
    rented::{self, GATEWAY, LINKS, SERVER},
    vm::Packaged,
    wait_for,
};

const SOON: Duration = Duration::from_secs(400);
const COMPOSE: &str = r"
name: shop
x-server: &server {image: 'box:1', command: busybox httpd -f -h /www, restart: always, stop_grace_period: 0s}
services:
  db: {<<: *server, volumes: ['data:/data'], configs: [{source: db, target: /www/cgi-bin/row, mode: 0555}]}
  web:
    <<: *server
    environment: [V]
    ports: ['8080:80']
    deploy: {mode: global}
    configs: [{source: web, target: /www/cgi-bin/row, mode: 0555}]
volumes: {data: }
configs:
  db:
    content: |
      #!/bin/sh
      echo; echo $$QUERY_STRING >>/data/rows && sync /data/rows /data && echo $$QUERY_STRING
  web:
    content: |
      #!/bin/sh
      echo; wget -qO- db/cgi-bin/row?$$QUERY_STRING
";

/// Adds rows through host 2, and notes the acknowledged ones.
const CLIENT: &str = "for row in $(seq 99999); do curl -fsm 10 198.51.100.2:8080/cgi-bin/row?$row; sleep 1; done >/root/rows 2>&1 &";

#[test]
#[ignore = "emulated machines need an optimized program: tests/run long"]
fn no_row_is_lost_on_machines_at_three_providers() {
    let hosts = form_cluster();
    let (first, router, nodes) = (hosts.machine(1), hosts.machine(4), &hosts.machines()[..3]);
    let ok = |script: &str| {
        let ran = first.run_within(SOON, &format!("set -e; cd /root; export WHARF_NAMESPACE=shop; {script}"));
        assert_eq!(ran.code, 0, "{script}: {}", ran.output);
        ran.output
    };
    let rows_arrive = |after: &str| {
        let count = || router.ok("cat /root/rows").lines().count();
        let before = count();
        wait_for(after, SOON, || Some(count()).filter(|now| *now > before + 6).ok_or(before));
        println!("rows arrive after {after}");
    };
    ok(
        "wharf image load box.tar; wharf node cordon vm-3; wharf up -d db; wharf node uncordon vm-3; V=1 wharf up -d",
    );
    router.ok(&format!("touch /root/rows; {CLIENT}"));
    ok("wharf volume move data vm-3 --wait; V=2 wharf up -d");
    rows_arrive("a move to the office and a rollout");
    router.ok(&rented::office_at(33));
    rows_arrive("a new address of the router");
    nodes.iter().for_each(|machine| machine.kill());
    std::thread::scope(|scope| nodes.iter().for_each(|machine| drop(scope.spawn(|| machine.boot()))));
    rows_arrive("a power failure");
    ok("wharf volume move data vm-1 --wait");
    rows_arrive("a move to the cloud");
    let (acknowledged, stored) = (router.ok("cat /root/rows"), ok("wharf exec db -- cat /data/rows"));
    assert!(acknowledged.lines().all(|row| stored.lines().any(|it| it == row)), "{acknowledged}\n{stored}");
    ok("nft list ruleset >saved.nft; unshare --net nft -f saved.nft; ! ip route | grep wharf-vxlan");
}

fn form_cluster() -> Packaged {
    let hosts = Packaged::start_with(4, |_, machine| machine.file("/root/compose.yaml", COMPOSE));
    hosts.machine(4).ok(&format!("{}; tc qdisc add dev eth0 root netem delay 15ms", rented::router()));
    for (machine, (address, mtu)) in hosts.machines()[..3].iter().zip(LINKS) {
        machine.ok(&format!(
            "set -e; ln -sf /bin/true /usr/local/sbin/lan; ip address flush dev eth0; cd /etc/systemd/network
            printf '%s\\n' '[Match]' Name=eth0 '[Link]' MTUBytes={mtu} '[Network]' LinkLocalAddressing=no Address={address}/32 \
                '[Route]' Gateway={GATEWAY} GatewayOnLink=yes >eth0.network
            # The machines have no udev, for whose records networkd waits.
            printf 'f /run/udev/data/n%s - - - - I:1\\\\n\\n' 1 2 3 >/etc/tmpfiles.d/links.conf
            mkdir ../system/systemd-networkd.service.d
            printf '%s\\n' '[Service]' 'ExecStartPre=+systemd-tmpfiles --create links.conf' \
                >../system/systemd-networkd.service.d/links.conf
            systemctl enable --now systemd-networkd; sync
            until ip route | grep -q default; do sleep 0.2; done"
        ));
    }
    let first = hosts.machine(1);
    first.ok("wharf cluster init");
    for number in [2, 3] {
        let token = first.ok("wharf cluster token create --role agent");
        hosts.machine(number).ok(&format!("wharf join --token {} {SERVER}", token.trim()));
    }
    wait_for("three nodes that encrypt", SOON, || {
        let nodes = first.run("for it in 1 2 3; do wharf describe node vm-$it; done").output;
        if nodes.matches("WireGuard").count() == 3 { Ok(()) } else { Err(nodes) }
    });
    hosts
}
