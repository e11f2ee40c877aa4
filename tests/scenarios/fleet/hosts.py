"""A cluster with three servers and many agents, and the memory and processor time of its processes."""

import json
import os
import re
import shutil
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from scenarios.harness.cluster import HOST, HOSTS, Cluster, address_of, expect, run

HOSTS_AT_A_TIME = 8
TICKS_PER_S = os.sysconf("SC_CLK_TCK")


class Fleet(Cluster):
    """`hosts` are the running hosts with a server, and `nodes` all running hosts."""

    def __init__(self, wharf: Path, demo: Path, size: int):
        """Starts the servers and their agents, and boots the other hosts."""
        # The demo image would otherwise contain all of wharf, and each host stores a copy.
        os.environ["WHARF_DEMO_PROGRAM"] = shutil.copy(demo, os.environ["TMPDIR"])
        super().__init__(wharf)
        self.nodes = list(range(1, size + 1))
        on_each(self.workers(), lambda host: run(HOST, "boot", host))
        on_each(self.nodes, self.pin_neighbours)

    def workers(self) -> list[int]:
        """Returns the running hosts without a server."""
        return [host for host in self.nodes if host not in HOSTS]

    def pin_neighbours(self, host: int) -> None:
        """Gives a host permanent ARP entries for the others, with the MAC addresses that `tests/host` assigns.

        All network namespaces share the kernel's limit of learned entries. Its default is 1,024, and 50 hosts need
        2,450. Permanent entries do not count. As in a routed network, packets to a dead host then get no error.
        """
        others = [other for other in self.nodes if other != host]
        entry = "neighbour replace {} lladdr 02:00:00:00:00:{:x} dev eth0 nud permanent\n"
        entries = "".join(entry.format(address_of(other), 0x10 + other) for other in others)
        run(HOST, "on", host, "ip", "-batch", "-", input=entries)

    def favour_servers(self, weight: int) -> None:
        """Gives the hosts with a server, and this script, that many times the processor share of another host.

        With equal shares, a leader of 50 hosts on two busy processors gets 4 % of one, and misses its heartbeats.
        """
        for group in ["init", *(f"host-{host}" for host in self.hosts)]:
            # The files of cgroup v1 and v2, with their defaults.
            for file, usual in [(f"cpu/{group}/cpu.shares", 1024), (f"{group}/cpu.weight", 100)]:
                if (path := Path("/sys/fs/cgroup", file)).exists():
                    path.write_text(str(weight * usual))

    def count_elections(self) -> int:
        """Returns how often a server has become the leader."""
        return sum(log.read_text().count("role=Leader") for log in self.folder.glob("server-*.log"))

    def join_workers(self) -> None:
        on_each(self.workers(), lambda host: self.join(host, "agent"))

    def expect_ready_nodes(self) -> None:
        """Fails unless exactly the running hosts are ready."""
        nodes = json.loads(self.wharf("get", "nodes", "-o", "json").stdout)
        ready = {node["name"] for node in nodes if node["state"] == "ready"}
        running = {f"host-{host}" for host in self.nodes}
        expect(ready == running, f"not ready: {sorted(running - ready)}; ready but off: {sorted(ready - running)}")

    def disconnect(self, hosts: list[int]) -> float:
        """Begins a power loss of several hosts at one instant, and returns its time. `power_off` completes it."""
        self.nodes = [host for host in self.nodes if host not in hosts]
        self.hosts = [host for host in self.hosts if host not in hosts]
        run("ip", "-batch", "-", input="".join(f"link set host-{host} nomaster\n" for host in hosts))
        return time.monotonic()

    def power_off(self, hosts: list[int]) -> None:
        on_each(hosts, lambda host: run(HOST, "off", host))
        for (host, _), daemon in self.daemons.items():
            if host in hosts:
                daemon.wait()

    def memory_mib(self, host: int, role: str, field: str) -> float:
        """Returns a field of a daemon's /proc/PID/status, such as `VmRSS`."""
        status = Path(f"/proc/{self.daemons[host, role].pid}/status").read_text()
        return int(re.search(rf"{field}:\s*(\d+) kB", status)[1]) / 1024


def on_each(hosts: Iterable[int], action: Callable[[int], object]) -> None:
    with ThreadPoolExecutor(HOSTS_AT_A_TIME) as pool:
        list(pool.map(action, hosts))


def processor_seconds() -> dict[int, float]:
    """Returns the processor time of each live process of the private host, by its id."""
    seconds = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):
            # proc_pid_stat(5): the state is the 3rd field, and utime and stime are the 14th and 15th.
            fields = path.read_text().rpartition(")")[2].split()
            if fields[0] != "Z":
                seconds[int(path.parent.name)] = (int(fields[11]) + int(fields[12])) / TICKS_PER_S
    return seconds
