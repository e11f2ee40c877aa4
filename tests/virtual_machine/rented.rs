//! The hosts of `tests::rented` with WireGuard and systemd-networkd. A fourth machine is their router.

use std::{net::SocketAddr, time::Duration};

use tests::{
    application::{Pace, compose::PORT},
    cli::Cli,
    rented::{self, GATEWAY, LINKS, SERVER, Sites},
    vm::Packaged,
    wait_for,
};

struct InMachines(Packaged);

impl Sites for InMachines {
    const NODES: [&str; 3] = ["vm-1", "vm-2", "vm-3"];
    const PACE: Pace = Pace::SLOW;

    fn cli(&self) -> Cli {
        let first = self.0.machine(1);
        let create =
            format!("wharf token create tests --role admin --address {} 2>/dev/null", first.forwarded(7400));
        Cli::with_token(first.ok(&create).trim())
    }

    fn entrance(&self) -> SocketAddr {
        self.0.machine(2).forwarded(PORT)
    }

    fn on_router(&self, script: &str) {
        self.0.machine(4).ok(script);
    }

    fn cut_power_and_boot(&self) {
        let hosts = &self.0.machines()[..3];
        hosts.iter().for_each(|machine| machine.kill());
        std::thread::scope(|scope| hosts.iter().for_each(|machine| drop(scope.spawn(|| machine.boot()))));
    }
}

#[test]
#[ignore = "emulated machines need an optimized program: tests/run long"]
fn outside_client_loses_no_payment_on_machines_at_three_providers() {
    let sites = InMachines(Packaged::start_with(4, |_, machine| {
        machine.memory_mib(1536).forward(7400).forward(PORT)
    }));
    sites.on_router(&format!("{}; tc qdisc add dev eth0 root netem delay 15ms", rented::router()));
    for (machine, (address, mtu)) in sites.0.machines()[..3].iter().zip(LINKS) {
        machine.ok(&format!(
            "set -e; ln -sf /bin/true /usr/local/sbin/lan; ip address flush dev eth0; cd /etc/systemd/network
            printf '%s\\n' '[Match]' Name=eth0 '[Link]' MTUBytes={mtu} '[Network]' LinkLocalAddressing=no Address={address}/32 \
                '[Route]' Gateway={GATEWAY} GatewayOnLink=yes >eth0.network
            printf '%s\\n' '[Match]' Name=eth1 '[Network]' LinkLocalAddressing=no Address=10.0.2.15/24 >eth1.network
            # The machines have no udev, for whose records networkd waits.
            printf 'f /run/udev/data/n%s - - - - I:1\\\\n\\n' 1 2 3 >/etc/tmpfiles.d/links.conf
            mkdir ../system/systemd-networkd.service.d
            printf '%s\\n' '[Service]' 'ExecStartPre=+systemd-tmpfiles --create links.conf' \
                >../system/systemd-networkd.service.d/links.conf
            systemctl enable --now systemd-networkd; sync
            until ip route | grep -q default; do sleep 0.2; done"
        ));
    }
    let first = sites.0.machine(1);
    first.ok("wharf cluster init");
    for number in [2, 3] {
        let token = first.ok("wharf cluster token create --role agent");
        sites.0.machine(number).ok(&format!("wharf join --token {} {SERVER}", token.trim()));
    }
    wait_for("three nodes that encrypt", Duration::from_secs(300), || {
        let nodes = first.run("for it in 1 2 3; do wharf describe node vm-$it; done").output;
        if nodes.matches("WireGuard").count() == 3 { Ok(()) } else { Err(nodes) }
    });
    rented::check_application(&sites);
    first.ok("nft list ruleset >/root/saved.nft && unshare --net nft -f /root/saved.nft && ! ip link show wharf-vxlan");
}
