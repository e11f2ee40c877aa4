//! `wharf host add`, `host rm` and `cluster upgrade` on Debian machines with the real systemd.

use std::{path::Path, thread};

use tests::{
    laptop::Laptop,
    vm::{Machine, Network, Packaged},
};

/// Returns a laptop that knows the machines as `a`, `b` and `c`, and reaches `c` only through `a`.
fn admit(machines: &[Machine]) -> Laptop {
    let [a, b] = [0, 1].map(|at| machines[at].forwarded(22).port());
    let laptop = Laptop::new(&format!(
        "User root\nHost a b\nHostName 127.0.0.1\nHost a\nPort {a}\nHost b\nPort {b}\nHost c\nHostName 10.0.0.3\nProxyJump a"
    ));
    machines
        .iter()
        .for_each(|machine| drop(machine.ok(&format!("{}\nsystemctl start ssh", laptop.admission()))));
    laptop
}

#[test]
#[ignore = "three emulated machines need an optimized program: tests/run long"]
fn two_commands_put_a_site_on_three_fresh_machines() {
    let network = &Network::new().expect("a network");
    let start = |number| {
        Machine::debian(&format!("vm-{number}"))
            .connect(network, &format!("10.0.0.{number}/24"))
            .forward(22)
            .forward(443)
            .start()
    };
    let machines = thread::scope(|scope| {
        [1, 2, 3].map(|number| scope.spawn(move || start(number))).map(|it| it.join().expect("a machine"))
    });
    let laptop = admit(&machines);
    machines[1].ok("systemctl start docker");
    laptop.ok("wharf host add a ubuntu@b c");
    laptop.deploy_site(&machines[1].forwarded(443).to_string());
    laptop.says("wharf cluster status; wharf host rm vm-3", 0, &["3, all reachable", "vm-3 is removed"]);
    assert_eq!(
        machines[2]
            .ok("{ ls /usr/local/bin /var/lib; ip -o link; ps -N --ppid 2 -o comm; } | grep wharf || true"),
        ""
    );
}

mod needs_previous {
    use super::*;

    #[test]
    #[ignore = "three emulated machines need an optimized program: tests/run long"]
    fn one_command_upgrades_the_packages_of_the_last_release() {
        let old = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../target/releases/7b4dabc3/wharf"));
        let cluster =
            Packaged::start_with(3, |_, machine| machine.copy("/root/old", old).forward(22).forward(443));
        cluster
            .machines()
            .iter()
            .for_each(|machine| drop(machine.ok("mv /root/old /usr/bin/wharf; rm /root/wharf.*")));
        cluster.form_cluster();
        // Emulated, the unoptimized agent of the release needs 25 seconds for a restart, so its replicas would be replaced.
        // `upgrade/timed/one_command.rs` has the same upgrade with the default.
        cluster.machine(1).ok("wharf cluster settings --node-lost-after 2m");
        cluster.add_servers();
        let laptop = admit(cluster.machines());
        laptop.install(old);
        laptop.ok("ssh a wharf token create alice --role admin | wharf context add prod --address ssh://a --address ssh://b");
        laptop.check_upgrade(&cluster.machine(1).forwarded(443).to_string(), |command| {
            drop(laptop.ok(command))
        });
        laptop.says("wharf host rm vm-3; ssh c dpkg -s wharf", 0, &["deinstall"]);
    }
}
