//! wharf installed from its package under systemd: administration of the hosts, and its effects on containers.

use std::time::Duration;

use tests::{
    runbook,
    vm::{Machine, Packaged},
    wait_for,
};

const SOON: Duration = Duration::from_secs(300);
const COMMAND: Duration = Duration::from_secs(180);

/// A service that records its stop signal and its exit.
const WITNESS: &str = "\
apiVersion: wharf/v1
kind: Service
metadata: {name: witness}
spec:
  image: box:1
  command: [/bin/sh, -c, 'trap \"echo told >>/witness/said; sleep 3; echo done >>/witness/said; exit 0\" TERM; while :; do sleep 1; done']
  stopGrace: 20s
  health: none
  env: {PASSWORD: {secret: password}}
  mounts: [{target: /witness, hostPath: {path: /root/witness, readOnly: false}}]
";

/// Sends one DNS query from the container with the process `$pid` while the agent restarts, and prints the result.
const ASK_DURING_RESTART: &str = r#"
settings=/run/systemd/system/wharf-agent.service.d
mkdir -p $settings
echo '[Service]
ExecStartPre=/bin/sh -c "until [ -e /run/go ]; do sleep 0.1; done"' >$settings/wait.conf
systemctl daemon-reload
systemctl restart --no-block wharf-agent
until [ "$(systemctl show -P SubState wharf-agent)" = start-pre ]; do sleep 0.1; done
resolver=$(awk '/^nameserver/ { print $2 }' /proc/$pid/root/etc/resolv.conf)
nsenter --target $pid --net python3 -c '
import socket, sys
client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
client.settimeout(200)
client.sendto(bytes.fromhex("000101000001000000000000") + b"\7witness\0\0\1\0\1", (sys.argv[1], 53))
open("/run/go", "w").close()
print("code", client.recv(512)[3] & 15)' $resolver
result=$?
rm -r $settings && systemctl daemon-reload
exit $result
"#;

#[test]
fn containers_survive_their_agent_and_stop_before_the_network_at_shutdown() {
    let hosts = Packaged::start(1);
    let host = hosts.machine(1);
    hosts.form_cluster();
    host.ok("mkdir -p /root/witness && wharf image load /root/box.tar");
    host.ok("echo battery-staple | wharf secret set password");
    apply(host, "witness", WITNESS);
    let before = containers(host);
    assert_eq!(before.lines().count(), 1, "{before}");
    host.ok("systemctl stop wharf-agent");
    assert_eq!(containers(host), before, "after the agent was stopped");
    host.ok("systemctl start wharf-agent");
    assert_eq!(containers(host), before, "after the agent was started");
    let pid = before.split(' ').next().expect("a process");
    let asked = host.run_within(SOON, &format!("pid={pid}\n{ASK_DURING_RESTART}"));
    assert_eq!(
        (asked.code, &*asked.output),
        (0, "code 0\n"),
        "{}",
        host.ok("journalctl -o cat -u wharf-agent -n 30")
    );

    // Secrets, names and load balancers work after a reboot without any server.
    host.ok("systemctl mask wharf-server");
    host.reboot(SOON);
    assert_eq!(host.ok("cat /root/witness/said"), "told\ndone\n");
    let journal = host.ok("journalctl -b -1 -o cat -u wharf-agent -u lan");
    let [agent, lan] = ["Stopped wharf-agent", "Stopping lan"].map(|line| journal.find(line));
    assert!(agent.is_some() && agent < lan, "containers stop while there is a network: {journal}");
    wait_for("the service to run again", SOON, || {
        let running = containers(host);
        if running.lines().count() == 1 { Ok(()) } else { Err(running) }
    });
    assert_ne!(host.run("systemctl is-active wharf-server").code, 0);
    let inside = "nsenter --target $(pgrep -of '^/bin/sh -c trap') --net --mount --root --env /bin/sh -c";
    assert_eq!(host.ok(&format!("{inside} 'echo $PASSWORD'")), "battery-staple\n");
    wait_for("the service to answer at its name", SOON, || {
        let ping = host.run(&format!("{inside} 'busybox ping -c 1 -W 5 witness'"));
        if ping.code == 0 { Ok(()) } else { Err(ping) }
    });
}

#[test]
#[ignore = "takes minutes: tests/run long"]
fn runbooks_work_on_a_packaged_host_and_purging_leaves_nothing() {
    let hosts = Packaged::start(1);
    let host = hosts.machine(1);
    hosts.form_cluster();
    apply(host, "hello", include_str!("../../../manifests/hello.yaml"));
    let before = containers(host);
    // The client sends requests continuously, and records failures.
    const CLIENT: &str = "while :; do curl -sf -m 5 http://10.0.0.1:8080/ || date; sleep 1; done";
    host.ok(&format!("({CLIENT}) >/root/answers 2>&1 & echo $! >/run/client"));
    // The package's scripts handle a reinstallation like an upgrade.
    let upgraded = host.run_within(COMMAND, "apt-get install -y --reinstall /root/wharf.deb");
    assert_eq!(upgraded.code, 0, "{}", upgraded.output);
    assert_eq!(containers(host), before, "after the upgrade");
    follow(host, "backups.md", "Back up only the state");
    follow(host, runbook::RECOVERY, "Most servers");
    host.ok("systemctl stop wharf-server && mv /var/lib/wharf/server /root/lost");
    follow(host, runbook::RECOVERY, "All servers");
    wait_for("the node to be ready", SOON, || {
        let nodes = host.run("wharf get nodes").output;
        if nodes.contains(" ready ") { Ok(()) } else { Err(nodes) }
    });
    assert_eq!(containers(host), before, "after the server was restored");
    host.ok("kill $(cat /run/client)");
    let unanswered = host.ok("grep -v '^hello from' /root/answers || true");
    assert_eq!(unanswered, "", "every request was answered");

    let removed = host.run_within(COMMAND, "apt-get remove -y wharf");
    assert!(removed.code == 0 && removed.output.contains("/var/lib/wharf is kept"), "{}", removed.output);
    assert_eq!(containers(host), "", "after the removal");
    assert_eq!(host.ok("ls /var/lib/wharf"), "agent\nenabled-units\nserver\nserver.before\n");

    let installed = host.run_within(COMMAND, "apt-get install -y /root/wharf.deb");
    assert_eq!(installed.code, 0, "{}", installed.output);
    wait_for_three(host, "after it was installed again");
    let purged = host.run_within(COMMAND, "apt-get purge -y wharf");
    assert_eq!(purged.code, 0, "{}", purged.output);
    assert_eq!(host.ok(LEFT), "", "after purging");

    let install = "mkdir -p /root/archive && tar -C /root/archive --strip-components 1 -xzf /root/wharf.tar.gz && /root/archive/install";
    let installed = host.run_within(COMMAND, install);
    assert!(installed.code == 0 && installed.output.contains("wharf cluster init"), "{}", installed.output);
    hosts.form_cluster();
    apply(host, "hello", include_str!("../../../manifests/hello.yaml"));
    let before = containers(host);
    let upgraded = host.run_within(COMMAND, "/root/archive/install");
    assert_eq!(upgraded.code, 0, "{}", upgraded.output);
    assert_eq!(containers(host), before, "after the upgrade by the archive");
    let purged = host.run_within(COMMAND, "/root/archive/install --purge");
    assert_eq!(purged.code, 0, "{}", purged.output);
    assert_eq!(host.ok(LEFT), "", "after purging what the archive installed");
    assert_eq!(containers(host), "");
}

/// Lists everything that wharf could leave on a host.
const LEFT: &str = "ls -d /var/lib/wharf /etc/default/wharf* /run/wharf /sys/fs/cgroup/wharf 2>/dev/null; \
                    ls /usr/bin/wharf /usr/local/bin/wharf 2>/dev/null; ip -o link | grep wharf; \
                    nft list tables | grep wharf; true";

fn wait_for_three(host: &Machine, when: &str) {
    wait_for(&format!("three containers {when}"), SOON, || {
        let running = containers(host);
        if running.lines().count() == 3 { Ok(()) } else { Err(running) }
    });
}

/// Maintains each host in turn, while a client on another one sends ten requests per second.
#[test]
#[ignore = "three emulated machines need an optimized program: tests/run long"]
fn application_stays_available_while_each_host_is_maintained() {
    let hosts = Packaged::start(3);
    hosts.form_cluster();
    hosts.add_servers();
    for (daemon, most_mib) in [("wharf-server", 25), ("wharf-agent", 15)] {
        let used = hosts
            .machine(1)
            .ok(&format!("grep -h RssAnon /proc/$(systemctl show -P MainPID {daemon})/status"));
        println!("{daemon}, idle: {}", used.trim());
        let kib = used.split_whitespace().find_map(|word| word.parse::<u64>().ok()).expect("a number");
        assert!(kib < most_mib << 10, "{daemon}: {used}");
    }
    let manifest = include_str!("../../../manifests/hello.yaml").replace("replicas: 3", "replicas: 6");
    apply(hosts.machine(1), "hello", &manifest);
    let all = || [1, 2, 3].map(|number| containers(hosts.machine(number)));
    for (number, client) in [(2, 1), (3, 1), (1, 2)] {
        let (host, client) = (hosts.machine(number), hosts.machine(client));
        let address = Packaged::address(if number == 1 { 2 } else { 1 });
        let ask = format!("while :; do curl -sf -m 5 http://{address}:8080/ || date +%T.%N; sleep 0.1; done");
        client.ok(&format!("({ask}) >/root/answers 2>&1 & echo $! >/run/client"));
        for (what, command) in [
            ("stop of the agent", "systemctl stop wharf-agent"),
            ("start of the agent", "systemctl start wharf-agent"),
            ("restart of both daemons", "systemctl restart wharf-agent wharf-server"),
            ("upgrade of the package", "apt-get install -y --reinstall /root/wharf.deb"),
        ] {
            let before = all();
            let ran = host.run_within(COMMAND, command);
            assert_eq!(ran.code, 0, "{command}: {}", ran.output);
            let after = all();
            println!(
                "host {number}, {what}: {} containers, all untouched: {}",
                count(&after),
                before == after
            );
            assert_eq!(before, after, "{what}");
        }
        let before = all();
        host.reboot(SOON);
        // If the maintenance took long, the host's replicas were replaced. It restarts them, and is then told to stop
        // them.
        wait_for("the host to be back, and six replicas in all", SOON, || {
            let nodes = host.run("wharf get nodes").output;
            let scaled = host.run_within(COMMAND, "wharf scale hello --replicas 6 --wait");
            let running = all();
            let is_back = nodes.matches(" ready ").count() == 3 && scaled.code == 0;
            if is_back && count(&running) == 6 {
                Ok(())
            } else {
                Err(format!("{nodes}{}{running:?}", scaled.output))
            }
        });
        let after = all();
        for (index, (before, after)) in before.iter().zip(&after).enumerate() {
            let stayed = before.lines().filter(|container| after.contains(container)).count();
            let (was, is) = (before.lines().count(), after.lines().count());
            println!(
                "host {number}, reboot: host {} had {was} containers, has {is}, {stayed} of them as before",
                index + 1
            );
            assert!(index + 1 == usize::from(number) || stayed == was, "others are left alone");
        }
        client.ok("kill $(cat /run/client)");
        let answered = client.ok("grep -c '^hello from' /root/answers");
        let unanswered = client.ok("grep -v '^hello from' /root/answers || true");
        println!("host {number}: {} requests answered, {} not", answered.trim(), unanswered.lines().count());
        assert_eq!(unanswered, "", "{}", host.ok("journalctl -n 60 --no-pager -u wharf-agent"));
    }
}

fn count(containers: &[String]) -> usize {
    containers.iter().map(|containers| containers.lines().count()).sum()
}

fn apply(host: &Machine, name: &str, manifest: &str) {
    let applied = host.run_within(COMMAND, &format!("wharf apply --wait -f - <<'END'\n{manifest}END"));
    assert_eq!(applied.code, 0, "{name}: {}", applied.output);
}

/// Returns the main processes of containers with their ids.
fn containers(host: &Machine) -> String {
    host.ok("pgrep -af '^(/wharf hello|/bin/sh -c trap)' || true")
}

/// Runs every command of a runbook unchanged.
fn follow(host: &Machine, page: &str, heading: &str) {
    for command in runbook::commands(page, heading) {
        let ran = host.run_within(COMMAND, &format!("mkdir -p /backup; {command}"));
        assert_eq!(
            ran.code,
            0,
            "{page}: {command}: {}\n{}",
            ran.output,
            host.ok("journalctl -n 30 --no-pager")
        );
    }
}
