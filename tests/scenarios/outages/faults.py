"""The faults of `outages`; start at FAULTS. Each changes only test hosts, or the application on them."""

import os
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from pathlib import Path
from signal import SIGCONT, SIGINT, SIGKILL, SIGSTOP
from threading import Thread
from typing import NamedTuple

from scenarios.harness.cluster import (
    HOST,
    HOSTS,
    PATIENCE_S,
    expect,
    path_on,
    run,
    wait_for,
)
from scenarios.harness.images import write_image
from scenarios.outages import promises as must
from scenarios.outages.shop import ENTRANCES, TIMEOUT_S, Shop

Action = Callable[[Shop, int], object]
VOLUME = "/var/lib/wharf/agent/volumes/shop.data.*"
# Unwritten extents take no space in the sparse file behind the disk.
FILL = "for size in 1G 32M 1M 4K; do while fallocate -l $size /srv/fill.$((n += 1)); do :; done; done"
LEAVE_100M = "fallocate -l $(($(df -m --output=avail / | tail -n 1) - 100))M /srv/fill.1"


class On(Enum):
    DB = "the host of the database"
    WEB = "all hosts of web"
    OTHER = "a host without the database, with web if possible"
    QUORUM = "both hosts without the database"
    LEADER = "the host of the leader"
    ALL = "all hosts"

    def hosts(self, shop: Shop) -> list[int]:
        db, web = shop.hosts("db"), shop.hosts("web")
        others = sorted(set(HOSTS) - db, key=lambda host: host not in web)
        if self is On.LEADER:
            return [shop.cluster.leader()]
        return sorted({On.DB: db, On.WEB: web, On.OTHER: others[:1], On.QUORUM: others, On.ALL: HOSTS}[self])


class Fault(NamedTuple):
    on: On
    inject: Action
    repair: Action
    # What wharf must achieve before the repair, in this order. Without any, it only has to report an outage.
    promises: tuple[must.Promise, ...] = ()
    # Runs before the measurements begin.
    prepare: Action = lambda *_: None
    # A pattern that no notice about a beginning may match.
    false_alarm: str | None = None
    # The end of a problem that has returned is announced only after ten minutes.
    awaits_end: bool = True


def sh(script: str) -> Action:
    return lambda _, host: run(HOST, "on", host, "sh", "-ec", script)


def sql(statement: str) -> Action:
    return lambda shop, _: shop.sql(statement)


def steps(*actions: Action) -> Action:
    return lambda shop, host: [action(shop, host) for action in actions]


def send(program: str, signal: int) -> Action:
    """Signals each process of a program on the host."""

    def act(_: Shop, host: int) -> None:
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(FileNotFoundError, ProcessLookupError):
                name, groups = (process / "comm").read_text().strip(), (process / "cgroup").read_text()
                if name == program and f"/host-{host}/" in groups:
                    os.kill(int(process.name), signal)

    return act


def send_daemon(role: str, signal: int) -> Action:
    return lambda shop, host: shop.cluster.daemons[host, role].send_signal(signal)


def restart(*variables: str) -> Action:
    def act(shop: Shop, host: int) -> None:
        for role in ("server", "agent"):
            shop.cluster.daemons[host, role].terminate()
            shop.cluster.daemons[host, role].wait(PATIENCE_S)
            shop.cluster.start(host, role, *variables)

    return act


def power() -> tuple[Action, Action]:
    """Syncs the disk first, because the entrypoint of the database does not sync its settings."""
    off = steps(sh("sync --file-system /"), lambda _, host: run(HOST, "off", host))
    return off, switch_on


def switch_on(shop: Shop, host: int) -> None:
    if not path_on(host, "/").exists():
        shop.cluster.switch_on(host)


def clock(offset: str) -> tuple[Action, Action]:
    """Shifts the time of the daemons only, because the hosts share the machine's clock."""
    library = "LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1"
    shift = restart(library, f"FAKETIME={offset}", "FAKETIME_DONT_FAKE_MONOTONIC=1")
    return steps(sh("ls /usr/lib/*/faketime"), shift), restart()


def in_web(script: str) -> Action:
    """Runs an idempotent script in both containers of web."""
    return lambda shop, _: [shop.cluster.wharf("exec", f"shop/web.{slot}", "--", "sh", "-c", script) for slot in (1, 2)]


def flag(name: str) -> tuple[Action, Action]:
    """Creates a file on which `visits.py` misbehaves."""
    return in_web(f"touch /tmp/{name}"), in_web(f"rm -f /tmp/{name}")


def edit_resolvers(expression: str) -> Action:
    return in_web(f'text=$(sed "{expression}" /etc/resolv.conf) && echo "$text" >/etc/resolv.conf')


def firewall(hook: str, rule: str) -> tuple[Action, Action]:
    chain = f"chain fault {{ type filter hook {hook} priority -300; {rule}; }}"
    return sh(f"nft 'table inet fault {{ {chain}; }}'"), sh("nft delete table inet fault")


def ip(kind: str, entry: str) -> tuple[Action, Action]:
    return sh(f"ip {kind} add {entry}"), sh(f"ip {kind} delete {entry}")


def sysctl(name: str, value: int) -> tuple[Action, Action]:
    """Changes a setting below `net.ipv4`, which belongs to the network namespace of the host."""
    inject = sh(f"sysctl net.ipv4.{name} >/run/fault; sysctl net.ipv4.{name}={value}")
    # Cached neighbors would delay the effect of ARP settings.
    return steps(inject, lambda *_: run("ip", "neighbor", "flush", "dev", "lan")), sh("sysctl -p /run/fault")


def cable(state: str) -> Action:
    return lambda _, host: run("ip", "link", "set", f"host-{host}", state)


def deploy(**changes) -> Action:
    return lambda shop, _: shop.deploy(**changes)


def refused_deploy(**changes) -> Action:
    return lambda shop, _: expect(shop.deploy(check=False, **changes), "the deploy of a bad release has succeeded")


def wharf(*words: str) -> Action:
    return lambda shop, _: shop.cluster.wharf(*words)


def visitors(is_paused: bool = False, timeout_s: float = TIMEOUT_S) -> Action:
    def act(shop: Shop, _: int) -> None:
        shop.client.is_paused, shop.client.timeout_s = is_paused, timeout_s

    return act


def undo_twice(shop: Shop, _: int) -> None:
    """Takes back two releases, one after the other."""
    version = ["exec", "shop/web", "--", "printenv", "VERSION"]
    good = shop.cluster.wharf(*version).stdout
    for _ in range(2):
        shop.deploy()
        shop.cluster.wharf("rollout", "undo", "shop/web", "--wait")
    expect((runs := shop.cluster.wharf(*version).stdout) == good, f"version {runs} runs instead of {good}")


def leave_old_images(shop: Shop, host: int) -> None:
    """Deploys four more images to the host than the history of their service keeps."""
    folder = shop.cluster.folder / "old"
    (folder / "root").mkdir(parents=True, exist_ok=True)
    for version in range(14):
        script = "cp /bin/busybox root/sleep; head -c 12M /dev/urandom >root/bundle; tar -C root -cf layer.tar ."
        run("sh", "-ec", script, cwd=folder)
        name = f"app:{version}"
        image = write_image(folder / "image.tar", name, folder / "layer.tar", {"Cmd": ["/sleep", "9999"]})
        shop.cluster.wharf("image", "push", image, "-n", "old", "--name", name)
        placed = f"{{update_config: {{monitor: 100ms}}, placement: {{constraints: [node.hostname==host-{host}]}}}}"
        (folder / "compose.yaml").write_text(
            f"services: {{app: {{image: '{name}', stop_signal: SIGKILL, deploy: {placed}}}}}"
        )
        shop.cluster.wharf("up", "-d", cwd=folder)


def stall_disk(shop: Shop, host: int) -> None:
    """Blocks all writes to the disk of the host, and gives the leader something to write."""
    run("fsfreeze", "--freeze", path_on(host, "/"))
    words = ("node", "label", f"host-{host}", f"stalled={shop.version}")
    Thread(target=lambda: shop.cluster.wharf(*words, host=host % len(HOSTS) + 1, check=False), daemon=True).start()


def await_usual_traffic(shop: Shop, _: int) -> None:
    """Waits until each proxy has had some dozen requests, from which it learns what is usual."""
    wait_for("earlier requests", lambda: expect(len(shop.client.answers) >= 50 * len(ENTRANCES), "too few"))


NOTHING = steps()
HIDE_TABLE = sql("ALTER TABLE IF EXISTS visits RENAME TO old")
RESTORE_TABLE = sql("ALTER TABLE IF EXISTS old RENAME TO visits")
REMOVE_WORKER = steps(deploy(), lambda shop, _: shop.cluster.wharf("delete", "shop/worker", check=False))
OUTAGE = r"critical.*shop\.test"

FAULTS = {
    # Programs
    "web-raises": Fault(On.WEB, *flag("raise")),
    "web-hangs": Fault(On.WEB, *flag("hang")),
    "web-workers-crash": Fault(On.WEB, *flag("crash")),
    "web-frozen": Fault(On.WEB, send("gunicorn", SIGSTOP), send("gunicorn", SIGCONT)),
    # The database
    "db-frozen": Fault(On.DB, send("postgres", SIGSTOP), send("postgres", SIGCONT)),
    "db-password": Fault(On.DB, sql("ALTER USER shop PASSWORD 'other'"), sql("ALTER USER shop PASSWORD 'test'")),
    "db-table-missing": Fault(On.DB, HIDE_TABLE, RESTORE_TABLE),
    "db-cannot-start": Fault(
        On.DB, steps(sh(f"chmod 777 {VOLUME}"), send("postgres", SIGINT)), sh(f"chmod 700 {VOLUME}")
    ),
    # Disks
    "disk-full": Fault(On.DB, sh(FILL), sh("rm /srv/fill.*")),
    "volume-immutable": Fault(On.DB, sh(f"chattr -R +i {VOLUME}/base"), sh(f"chattr -R -i {VOLUME}/base")),
    # Links
    "cable-pulled": Fault(On.DB, cable("down"), cable("up")),
    "link-congested": Fault(
        On.DB, sh("tc qdisc add dev eth0 root tbf rate 2kbit burst 1600 limit 3000"), sh("tc qdisc del dev eth0 root")
    ),
    "large-packets-lost": Fault(On.DB, *firewall("prerouting", "iifname eth0 meta length > 1000 drop")),
    "bridge-down": Fault(On.DB, sh("ip link set wharf0 down"), sh("ip link set wharf0 up")),
    # Routes
    "replicas-unroutable": Fault(On.OTHER, *ip("rule", "to 10.64.0.0/16 blackhole")),
    "peers-unroutable": Fault(On.DB, *ip("route", "blackhole 10.77.0.8/29")),
    # Firewalls
    "overlay-closed": Fault(On.DB, *firewall("input", "udp dport 7480 drop")),
    "db-port-closed": Fault(On.DB, *firewall("postrouting", "tcp dport 5432 drop")),
    "proxy-port-closed": Fault(On.OTHER, *firewall("input", "tcp dport 443 drop")),
    "published-port-closed": Fault(On.OTHER, *firewall("prerouting", "tcp dport 8080 drop")),
    "closed-from-outside": Fault(On.OTHER, *firewall("input", "iifname eth0 tcp dport 443 drop")),
    "rules-flushed": Fault(On.WEB, sh("nft flush ruleset"), NOTHING),
    # Sysctls
    "forwarding-off": Fault(On.DB, *sysctl("ip_forward", 0)),
    "arp-ignored": Fault(On.OTHER, *sysctl("conf.all.arp_ignore", 8), (must.record("has restored"), must.serve())),
    "ttl-too-small": Fault(On.DB, *sysctl("ip_default_ttl", 1)),
    # Resolvers
    "resolver-closed": Fault(On.WEB, *firewall("input", "meta l4proto { tcp, udp } th dport { 53, 7453 } drop")),
    "resolver-unset": Fault(On.WEB, edit_resolvers("s/^name/#name/"), edit_resolvers("s/^#name/name/")),
    # Clocks
    "clock-ahead": Fault(On.OTHER, *clock("+10m")),
    "clock-behind": Fault(On.DB, *clock("-2d")),
    # Daemons and hosts
    "proxy-frozen": Fault(On.OTHER, send("wharf-proxy", SIGSTOP), send("wharf-proxy", SIGCONT)),
    "agent-frozen": Fault(On.OTHER, send_daemon("agent", SIGSTOP), send_daemon("agent", SIGCONT)),
    "agent-killed": Fault(On.OTHER, send_daemon("agent", SIGKILL), restart()),
    "host-off": Fault(
        On.DB, *power(), (must.announce(OUTAGE), must.have_title(r"^wharf: requests to shop\.test fail"))
    ),
    "quorum-off": Fault(On.QUORUM, *power()),
    # Repairs
    "web-unhealthy": Fault(
        On.DB,
        lambda shop, _: [send("gunicorn", SIGSTOP)(shop, host) for host in HOSTS],
        steps(lambda shop, _: [send("gunicorn", SIGCONT)(shop, host) for host in HOSTS], deploy()),
        (must.record("restarted by wharf"), must.serve()),
        prepare=deploy(has_healthcheck=True),
    ),
    "one-replica-raises": Fault(
        On.DB,
        wharf("exec", "shop/web.1", "--", "touch", "/tmp/raise"),
        flag("raise")[1],
        # Published ports still reach it.
        (must.report("replica-avoided"), must.serve(443)),
    ),
    "old-images": Fault(
        On.OTHER,
        sh(LEAVE_100M),
        steps(sh("rm /srv/fill.*"), lambda shop, _: shop.cluster.wharf("down", cwd=shop.cluster.folder / "old")),
        (must.have_free_mebibytes(140),),
        prepare=leave_old_images,
    ),
    "disk-nearly-full": Fault(
        On.OTHER,
        sh(LEAVE_100M),
        steps(sh("rm /srv/fill.*"), wharf("scale", "shop/web", "2", "--wait")),
        (
            # The server of that host can report the disk before its agent, whose report the scheduler uses.
            must.report("disk-full .* free for images"),
            must.after(wharf("scale", "shop/web", "6", "--wait")),
            must.keep_web_elsewhere,
        ),
    ),
    "bridge-route-lost": Fault(
        On.DB, sh("ip route flush dev wharf0"), NOTHING, (must.record("has restored"), must.serve())
    ),
    "uplink-forwarding-off": Fault(
        On.DB, *sysctl("conf.eth0.forwarding", 0), (must.record("has restored"), must.serve())
    ),
    "host-cut-off": Fault(
        On.OTHER,
        # The client and the receiver are on the router.
        *firewall("prerouting", "iifname eth0 ether saddr != 02:00:00:00:00:01 drop"),
        (must.tell_balancers(victim=503),),
    ),
    "all-hosts-fail-alike": Fault(
        On.DB, HIDE_TABLE, RESTORE_TABLE, (must.announce(OUTAGE), must.tell_balancers(victim=200))
    ),
    "leader-disk-stalls": Fault(
        On.LEADER,
        stall_disk,
        lambda _, host: run("fsfreeze", "--unfreeze", path_on(host, "/")),
        (must.elect_another_leader, must.announce("host-|shop")),
        prepare=Shop.move_database,
    ),
    # Releases
    "two-releases-undone": Fault(On.DB, undo_twice, NOTHING, (must.serve(),)),
    "release-crashes-soon": Fault(
        On.DB,
        refused_deploy(worker="sleep 5; exit 1"),
        steps(deploy(worker="sleep 9999"), REMOVE_WORKER),
        (must.announce("rollout-failed"), must.serve()),
        prepare=deploy(worker="sleep 9999"),
    ),
    "release-crashes-later": Fault(
        On.DB,
        deploy(worker="sleep 25; exit 1"),
        steps(deploy(worker="sleep 9999"), REMOVE_WORKER),
        (must.report("crash-loop.*wharf rollout undo"),),
        prepare=deploy(worker="sleep 9999"),
    ),
    "release-fails-unvisited": Fault(
        On.DB,
        steps(refused_deploy(error_share=1), visitors()),
        steps(visitors(), deploy()),
        (must.serve(),),
        prepare=visitors(is_paused=True),
    ),
    # Alarms
    "web-flaky": Fault(On.WEB, *flag("flaky"), (must.announce("requests-fail"),), prepare=await_usual_traffic),
    "release-slow": Fault(
        On.DB,
        steps(visitors(timeout_s=12), lambda shop, _: shop.deploy(check=False, delay_s=8)),
        steps(deploy(), visitors()),
        (must.announce("shop/web"),),
        prepare=await_usual_traffic,
    ),
    "spare-host-off": Fault(On.OTHER, *power(), (must.announce("node-lost"),), false_alarm="critical"),
    "outage-during-warning": Fault(
        On.OTHER,
        power()[0],
        steps(switch_on, RESTORE_TABLE),
        (must.announce("node-lost"), must.after(HIDE_TABLE), must.announce(OUTAGE)),
    ),
    "outage-returns": Fault(
        On.DB,
        HIDE_TABLE,
        RESTORE_TABLE,
        (
            must.announce(OUTAGE),
            *(must.after(RESTORE_TABLE), must.resolve, must.after(HIDE_TABLE), must.announce(OUTAGE)),
            *(must.after(RESTORE_TABLE), must.serve(), must.wait(100), must.after(HIDE_TABLE), must.announce(OUTAGE)),
        ),
        awaits_end=False,
    ),
    "link-returns": Fault(
        On.OTHER, cable("down"), cable("up"), (must.wait(30),), false_alarm="node-isolated|proxy-failed|published port"
    ),
    "power-lost": Fault(
        On.ALL,
        power()[0],
        steps(switch_on, lambda shop, host: host == HOSTS[-1] and shop.deploy()),
        (
            *(must.wait(35), must.after(switch_on)),
            *(must.announce("cluster-was-down"), must.record("all hosts were down"), must.serve()),
        ),
        prepare=lambda shop, host: host == HOSTS[0] and shop.deploy(needs_db=True),
        false_alarm="crash-loop|node-isolated",
    ),
}
