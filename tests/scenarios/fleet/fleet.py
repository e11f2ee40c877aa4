"""Checks a cluster of 50 real agents in a rollout under requests, the loss of five hosts, and the loss of the leader.

It prints the figures of each step. The exit code is 1 if a promise is broken. Needs root and
`tests/prepare tools program`.
"""

import argparse
import json
import shutil
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

from scenarios.fleet.client import SITE, Answer, Client, describe
from scenarios.fleet.hosts import Fleet, processor_seconds
from scenarios.harness.cluster import (
    HOSTS,
    REPOSITORY,
    Failure,
    enter_private_host,
    expect,
    wait_for,
)

LOST_HOSTS = 5
# One host without a server remains. `tests/host` sets the upper limit.
SIZES = range(len(HOSTS) + LOST_HOSTS + 1, 200)
# The manual: new connections avoid a lost host within 2 s, and open ones are reset after 5 s.
REQUESTS_RECOVER_S = 10
# The manual: a silent node is down after 15 s. A new leader begins that time again.
REPLACED_S = 45
# The manual: commands wait that long for an election.
ELECTED_S = 15
# The length of the measurement, which is not a wait for a condition.
IDLE_S = 20
POLL_S = 0.5


def manifest(replicas: int, version: int) -> str:
    """Returns a service with the default settings for updates and lost nodes."""
    spec = {
        "replicas": replicas,
        "image": "wharf.local/hello:1",
        "env": {"HELLO_VERSION": str(version)},
        "ports": [{"name": "http", "port": 8080}],
        "routes": [{"host": SITE}],
        "resources": {"memory": "64Mi"},
        "health": {"readiness": {"http": {"port": "http", "path": "/healthz"}}},
    }
    return json.dumps({"apiVersion": "wharf/v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec})


def seconds_until(what: str, attempt: Callable, began: float) -> float:
    wait_for(what, attempt, longest_pause_s=POLL_S)
    return time.monotonic() - began


def report(figure: str, value: str) -> None:
    print(f"{time.strftime('%X')}  {figure:44}{value}")


class Scenario:
    """The steps, in their order. They continue after a broken promise, so that a run has all figures."""

    def __init__(self, fleet: Fleet):
        self.fleet = fleet
        self.size = len(fleet.nodes)
        self.version = 0
        self.broken: list[str] = []

    def play(self) -> None:
        self.join()
        client = self.deploy_first()
        self.measure_idle()
        self.update(client, "rolling update")
        self.lose_workers(client)
        self.lose_leader(client)
        self.update(client, "rolling update under the new leader")

    def join(self) -> None:
        began = time.monotonic()
        self.fleet.join_workers()
        seconds = seconds_until("all nodes", self.fleet.expect_ready_nodes, began)
        report(f"{len(self.fleet.workers())} further hosts have joined", f"{seconds:.1f} s")

    def deploy_first(self) -> Client:
        report(f"first deploy of {self.size} replicas", f"{self.deploy():.1f} s")
        client = Client(self.fleet)
        wait_for("the route at all hosts", lambda: client.expect_version(self.version))
        used = {replica["node"] for replica in self.replicas()}
        self.check(len(used) == self.size, f"only {len(used)} of {self.size} hosts have a replica")
        return client

    def measure_idle(self) -> None:
        fleet = self.fleet
        leader = [(fleet.leader(), "server")]
        agents = [(host, "agent") for host in fleet.workers()]
        before, began = processor_seconds(), time.monotonic()
        time.sleep(IDLE_S)
        after, seconds = processor_seconds(), time.monotonic() - began
        percent = {pid: 100 * (after[pid] - before.get(pid, 0)) / seconds for pid in after}
        for name, daemons in [("idle agent, median", agents), ("idle leader", leader)]:
            share = statistics.median(percent[fleet.daemons[daemon].pid] for daemon in daemons)
            resident = statistics.median(fleet.memory_mib(*daemon, "VmRSS") for daemon in daemons)
            anonymous = statistics.median(fleet.memory_mib(*daemon, "RssAnon") for daemon in daemons)
            report(name, f"{share:.1f} % of a processor, {resident:.0f} MiB resident, {anonymous:.0f} MiB anonymous")
        report("all processes of the idle hosts", f"{sum(percent.values()):.0f} % of a processor")

    def update(self, client: Client, name: str) -> None:
        with client.calling() as answers:
            seconds = self.deploy()
            wait_for("the end of the old replicas", self.expect_replicas)
        report(name, f"{seconds:.1f} s")
        report("  requests", describe(answers))
        self.check(not any(answer.error for answer in answers), f"requests failed in the {name}")
        versions = {answer.version for answer in answers}
        expect({self.version - 1, self.version} <= versions, f"the requests reached only the versions {versions}")
        client.expect_version(self.version)

    def lose_workers(self, client: Client) -> None:
        lost, before = self.fleet.workers()[-LOST_HOSTS:], self.replicas()
        with client.calling() as answers:
            began = self.fleet.disconnect(lost)
            self.fleet.power_off(lost)
            seconds = seconds_until("the replacements", self.expect_replicas, began)
        report(f"replicas of {LOST_HOSTS} lost hosts are replaced", f"{seconds:.1f} s")
        self.check_loss(f"{LOST_HOSTS} hosts", seconds, before)
        self.check_recovery(f"{LOST_HOSTS} hosts", answers, began)

    def lose_leader(self, client: Client) -> None:
        leader, before = self.fleet.leader(), self.replicas()
        with client.calling() as answers:
            began = self.fleet.disconnect([leader])
            self.fleet.power_off([leader])
            elected = seconds_until("a new leader", lambda: expect(self.fleet.leader() != leader, "the old one"), began)
            # By then, the new leader has also given up on each agent that did not find it.
            seconds = seconds_until("the replacements", self.expect_replicas, began)
        report("a new leader answers", f"{elected:.1f} s")
        report("replicas of the leader's host are replaced", f"{seconds:.1f} s")
        self.check(elected <= ELECTED_S, f"the election took more than {ELECTED_S} s")
        self.check_loss("the leader", seconds, before)
        self.check_recovery("the leader", answers, began)

    def check_loss(self, lost: str, seconds: float, before: list[dict]) -> None:
        """Checks the time of the replacement, and that the other hosts kept their containers."""
        self.check(seconds <= REPLACED_S, f"replacements took more than {REPLACED_S} s after the loss of {lost}")
        # The kernel confirms the cluster's report.
        alive = processor_seconds().keys()
        now = {replica["id"]: pids(replica) for replica in self.replicas()}
        kept = [replica for replica in before if self.is_on_running_host(replica)]
        restarted = [it["node"] for it in kept if now.get(it["id"]) != pids(it) or not pids(it) <= alive]
        report("  containers at the other hosts", f"{len(restarted)} of {len(kept)} restarted or replaced")
        self.check(not restarted, f"containers on {restarted} restarted after the loss of {lost}")
        self.fleet.expect_ready_nodes()

    def check_recovery(self, lost: str, answers: list[Answer], began: float) -> None:
        failed = [answer.sent - began for answer in answers if answer.error]
        report("  requests at the other hosts", describe(answers))
        if failed:
            report("  the last failed one was sent after", f"{max(failed):.1f} s")
        late = [sent for sent in failed if sent > REQUESTS_RECOVER_S]
        self.check(not late, f"{len(late)} requests failed more than {REQUESTS_RECOVER_S} s after the loss of {lost}")
        unchecked = set(self.fleet.nodes) - {it.host for it in answers if it.sent - began > REQUESTS_RECOVER_S}
        expect(not unchecked, f"the hosts {sorted(unchecked)} got no request after {REQUESTS_RECOVER_S} s")

    def check(self, is_kept: bool, otherwise: str) -> None:
        if not is_kept:
            self.broken.append(otherwise)

    def deploy(self) -> float:
        """Deploys the next version, and returns the seconds until `apply --wait` has succeeded."""
        self.version += 1
        began = time.monotonic()
        self.fleet.wharf("apply", "--wait", "--timeout", "5m", "-f", "-", input=manifest(self.size, self.version))
        return time.monotonic() - began

    def replicas(self) -> list[dict]:
        """Returns the replicas that run on running hosts."""
        replicas = self.fleet.get("replicas", "default")
        return [replica for replica in replicas if replica["state"] == "running" and self.is_on_running_host(replica)]

    def is_on_running_host(self, replica: dict) -> bool:
        return int(replica["node"].removeprefix("host-")) in self.fleet.nodes

    def expect_replicas(self) -> None:
        replicas = self.replicas()
        ready = sum(replica["ready"] for replica in replicas)
        expect(ready == len(replicas) == self.size, f"{len(replicas)} replicas run, {ready} are ready")


def pids(replica: dict) -> set[int]:
    return {container["pid"] for container in replica["containers"]}


def find_demo(wharf: Path) -> Path:
    """Returns the web server of the demo image. Only the unoptimized program has one beside it."""
    for path in (wharf.with_name("small-demo"), REPOSITORY / "target/tested/small-demo"):
        if path.exists():
            return path
    sys.exit("small-demo is missing; run `tests/prepare program`")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", type=int, default=50, metavar="N", help=f"{SIZES[0]} to {SIZES[-1]}; default: 50")
    parser.add_argument("--logs", type=Path, metavar="FOLDER", help="keep the logs of all daemons there")
    parser.add_argument(
        "--server-weight",
        type=int,
        choices=range(1, 101),
        default=20,
        metavar="N",
        help="processor share of the client and of each host with a server, relative to other hosts; default: 20",
    )
    arguments = enter_private_host(parser)
    if arguments.hosts not in SIZES:
        parser.error(f"--hosts is a number from {SIZES[0]} to {SIZES[-1]}")
    if arguments.logs:
        arguments.logs.mkdir(parents=True, exist_ok=True)
    fleet = Fleet(arguments.wharf, find_demo(arguments.wharf), arguments.hosts)
    fleet.favour_servers(arguments.server_weight)
    scenario = Scenario(fleet)
    try:
        scenario.play()
    except Failure as failure:
        scenario.broken.append(str(failure))
    report("changes of the leader; 1 is planned", str(fleet.count_elections() - 1))
    if arguments.logs:
        for log in fleet.folder.glob("*.log"):
            shutil.copy(log, arguments.logs)
    if scenario.broken:
        fleet.print_logs()
        print(fleet.wharf("events", "-A", "--timeline", "--since", "1h", check=False).stdout)
    for promise in scenario.broken:
        print("FAILED:", promise)
    return int(bool(scenario.broken))
