"""The faults of `outages`; start at FAULTS. Each changes only the network, disk or processes of test hosts."""

import os
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from pathlib import Path
from signal import SIGCONT, SIGINT, SIGKILL, SIGSTOP
from typing import NamedTuple

from cluster import HOST, HOSTS, PATIENCE_S, run
from shop import Shop

Action = Callable[[Shop, int], object]
VOLUME = "/var/lib/wharf/agent/volumes/shop.data.*"
# Unwritten extents take no space in the sparse file behind the disk.
FILL = "for size in 1G 32M 1M 4K; do while fallocate -l $size /srv/fill.$((n += 1)); do :; done; done"


class On(Enum):
    DB = "the host of the database"
    WEB = "all hosts of web"
    OTHER = "a host without the database, with web if possible"
    QUORUM = "both hosts without the database"

    def hosts(self, shop: Shop) -> list[int]:
        db, web = shop.hosts("db"), shop.hosts("web")
        others = sorted(set(HOSTS) - db, key=lambda host: host not in web)
        return sorted({On.DB: db, On.WEB: web, On.OTHER: others[:1], On.QUORUM: others}[self])


class Fault(NamedTuple):
    on: On
    inject: Action
    repair: Action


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
    return off, steps(lambda _, host: run(HOST, "boot", host), restart())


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


FAULTS = {
    # Programs
    "web-raises": Fault(On.WEB, *flag("raise")),
    "web-hangs": Fault(On.WEB, *flag("hang")),
    "web-workers-crash": Fault(On.WEB, *flag("crash")),
    "web-frozen": Fault(On.WEB, send("gunicorn", SIGSTOP), send("gunicorn", SIGCONT)),
    # The database
    "db-frozen": Fault(On.DB, send("postgres", SIGSTOP), send("postgres", SIGCONT)),
    "db-password": Fault(On.DB, sql("ALTER USER shop PASSWORD 'other'"), sql("ALTER USER shop PASSWORD 'test'")),
    "db-table-missing": Fault(On.DB, sql("ALTER TABLE visits RENAME TO old"), sql("ALTER TABLE old RENAME TO visits")),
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
    "rules-flushed": Fault(On.WEB, sh("nft flush ruleset"), steps()),
    # Sysctls
    "forwarding-off": Fault(On.DB, *sysctl("ip_forward", 0)),
    "arp-ignored": Fault(On.OTHER, *sysctl("conf.all.arp_ignore", 8)),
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
    "host-off": Fault(On.DB, *power()),
    "quorum-off": Fault(On.QUORUM, *power()),
}
