//! Published ports, routes and traffic between hosts work next to Debian's firewalls, before and after these reload
//! their rules.

use std::time::Duration;

use tests::{vm::Packaged, wait_for};

const SOON: Duration = Duration::from_secs(120);
/// The time limit for commands of firewalls. firewalld takes minutes to start on an emulated processor.
const SLOW: Duration = Duration::from_secs(400);

#[test]
#[ignore = "takes minutes: tests/run long"]
fn published_ports_work_next_to_ufw() {
    // The port of the servers must be opened explicitly, or no host could join.
    check("ufw", "ufw allow 7400/tcp && ufw --force enable", "ufw reload");
}

#[test]
#[ignore = "takes minutes: tests/run long"]
fn published_ports_work_next_to_docker() {
    check("docker", "systemctl start docker", "systemctl restart docker");
}

#[test]
#[ignore = "takes minutes: tests/run long"]
fn published_ports_work_next_to_firewalld() {
    let start =
        "systemctl start firewalld && firewall-cmd --permanent --add-port=7400/tcp && firewall-cmd --reload";
    check("firewalld", start, "firewall-cmd --reload");
}

#[test]
#[ignore = "takes minutes: tests/run long"]
fn published_ports_work_next_to_kube_proxy() {
    // kube-proxy writes its chains again with each change of a service.
    let load = "iptables-restore --noflush /root/kube-proxy.rules";
    check("kube-proxy", load, &format!("iptables-save | grep -v KUBE- | iptables-restore && {load}"));
}

/// Resolves the name of the service inside its replica, if this host runs it.
const RESOLVE: &str = "\
for process in $(grep -l hello /proc/[0-9]*/cmdline 2>/dev/null); do
    process=${process%/cmdline}
    network=$(readlink $process/ns/net)
    if [ -n \"$network\" ] && [ \"$network\" != \"$(readlink /proc/self/ns/net)\" ]; then
        cp $process/root/etc/resolv.conf /run/resolver
        touch /etc/resolv.conf
        nsenter -t ${process#/proc/} -n unshare -m sh -c 'mount --bind /run/resolver /etc/resolv.conf && getent ahostsv4 hello'
        break
    fi
done";

/// Starts a firewall on two hosts and reloads its rules. Each host must answer the other one after both.
fn check(firewall: &str, start: &str, reload: &str) {
    let hosts = Packaged::start(2);
    hosts.form_cluster();
    let first = hosts.machine(1);
    for host in hosts.machines() {
        host.ok(&format!("cat >/root/kube-proxy.rules <<'END'\n{}END", include_str!("kube-proxy.rules")));
    }
    let one_replica = "sed 's/replicas: 3/replicas: 1/' /root/hello.yaml | wharf apply --wait -f -";
    let applied = first.run_within(SOON, one_replica);
    assert_eq!(applied.code, 0, "{}", applied.output);

    // Each host sends a request to the other one. Only one of them runs the replica, so one response crosses the
    // overlay.
    let reached = |when: &str| {
        for (from, to) in [(1, 2), (2, 1)] {
            wait_for(&format!("machine {from} to reach {to} {when}"), SOON, || {
                // The published port, and then the route: port 80 redirects to port 443.
                let address = Packaged::address(to);
                let ask = format!(
                    "curl -sf -m 3 -o /dev/null http://{address}:8080/ && \
                     curl -skL -m 10 --connect-to ::{address}: http://hello.localhost/"
                );
                let asked = hosts.machine(from).run(&ask);
                let rules =
                    || hosts.machine(to).run("nft list ruleset; journalctl -u wharf-agent -n 20 --no-pager");
                if asked.output.starts_with("hello from") { Ok(()) } else { Err(rules().output) }
            });
        }
        wait_for(&format!("the name of the service {when}"), SOON, || {
            let answers: Vec<String> = hosts.machines().iter().map(|host| host.run(RESOLVE).output).collect();
            if answers.iter().any(|answer| answer.starts_with("10.")) { Ok(()) } else { Err(answers) }
        });
    };
    reached("without another firewall");
    for (doing, command) in [("started", start), ("reloaded", reload)] {
        for host in hosts.machines() {
            let ran = host.run_within(SLOW, command);
            assert_eq!(ran.code, 0, "{command}: {}", ran.output);
        }
        reached(&format!("after {firewall} has {doing}"));
    }
}
