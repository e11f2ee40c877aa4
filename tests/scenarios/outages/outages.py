"""Applies faults to a Compose application on three hosts, and checks that wharf reports what an outside client sees.

Whenever the client has failed for 60 s, `wharf status` must name the service or the host, and a receiver must have a
message. Some faults have further promises, such as a repair by wharf. After the script's own repair, the client must work
and the problem must end. The exit code is 1 if any fault fails these checks.

Each fault prints how long the client failed, and the number of messages. A person was needed if the client still failed
when the script made its repair, which it does as soon as wharf has kept its promises or sent a message.
Needs root and `tests/prepare tools applications`.
"""

import argparse
import json
import re
import time
from contextlib import suppress
from fnmatch import filter as matching
from functools import partial

from scenarios.harness.cluster import (
    HOSTS,
    Cluster,
    Failure,
    enter_private_host,
    expect,
    wait_for,
)
from scenarios.outages.faults import FAULTS, Action, On
from scenarios.outages.promises import RECOVERED_S, Scene
from scenarios.outages.shop import ENTRANCES, Client, Receiver, Release, Shop

OUTAGE_S = 60
HARMLESS_S = 20
# Ends a fault under which the client neither works nor fails steadily.
LIMIT_S = 120


def expect_healthy(cluster: Cluster, client: Client, start: float) -> None:
    expect(client.has_worked(RECOVERED_S, start), f"the client fails: {client.answers[-6:]}")
    expect(not (problems := cluster.problems()), problems)


class Trial:
    """One fault, from its injection to the end of its problems. The observations are appended to `report`."""

    def __init__(self, shop: Shop, name: str, report: list[str]):
        self.shop, self.cluster, self.client, self.report = shop, shop.cluster, shop.client, report
        self.fault = FAULTS[name]
        self.hosts = self.fault.on.hosts(shop)
        self.on_hosts(self.fault.prepare)
        # An earlier receiver would learn of the end of a repeated problem only after ten minutes.
        self.receiver = Receiver(self.cluster, name)

    def on_hosts(self, action: Action) -> None:
        for host in self.hosts:
            action(self.shop, host)

    def run(self, patience_s: float) -> None:
        self.report.append(f"hosts {self.hosts}")
        scene, began = Scene(self.shop, self.hosts, self.receiver), time.monotonic()
        try:
            self.endure(scene, patience_s)
            self.await_end()
        finally:
            self.report += [self.client.describe_failures(began), f"{len(self.receiver.titles)} messages"]
        if pattern := self.fault.false_alarm:
            false = [notice for notice in scene.beginnings() if re.search(pattern, notice)]
            expect(not false, f"FALSE ALARM: {false}")

    def endure(self, scene: Scene, patience_s: float) -> None:
        """Injects the fault, checks what wharf does about it, and repairs it."""
        try:
            self.on_hosts(self.fault.inject)
            scene.since = injected = time.monotonic()
            for promise in self.fault.promises:
                wait_for("a promise", partial(promise, scene))
            if not self.fault.promises:
                self.watch()
            while time.monotonic() < injected + patience_s and not self.client.has_worked(RECOVERED_S, injected):
                time.sleep(1)
        finally:
            still_fails = any(answer.error for answer in self.client.answers[-len(ENTRANCES) :])
            self.report.append("a person was needed" if still_fails else "no person was needed")
            self.on_hosts(self.fault.repair)

    def await_end(self) -> None:
        repaired = time.monotonic()
        wait_for("the recovery", lambda: expect_healthy(self.cluster, self.client, repaired))
        self.report.append(f"ended after {time.monotonic() - repaired:.0f} s")
        if self.fault.on is On.QUORUM:
            wait_for("a message about the quorum", lambda: expect(self.receiver.notices, "none"))
        if self.fault.awaits_end:
            wait_for("the message of the end", lambda: expect(not (left := self.receiver.open_problems()), left))

    def names_victim(self, entry: dict) -> bool:
        """Whether a problem or a notice mentions a service of the application, or a host with the fault."""
        names = ["web", "db", *(f"host-{host}" for host in self.hosts)]
        return any(re.search(rf"\b{name}\b", json.dumps(entry)) for name in names)

    def problems(self) -> list[dict]:
        """Asks a host without the fault for the problems that concern it. A failed command names none."""
        with suppress(Failure):
            listed = self.cluster.problems(min(HOSTS, key=lambda host: host in self.hosts))
            if self.fault.on is On.QUORUM:
                return [problem for problem in listed if problem["type"] == "no-leader"]
            return [problem for problem in listed if self.names_victim(problem)]
        return []

    def watch(self) -> None:
        """Waits until the fault is noticed or harmless. Fails if it is missed."""
        began = time.monotonic()
        while True:
            time.sleep(1)
            is_due = self.client.has_failed(OUTAGE_S, began)
            problems, elapsed = self.problems(), time.monotonic() - began
            has_message = any(it["event"] == "problem.began" and self.names_victim(it) for it in self.receiver.notices)
            # A cluster without a quorum sends its message later, and owes it only for an outage of the full length.
            is_noticed = problems and (is_due if self.fault.on is On.QUORUM else has_message)
            if is_noticed or is_due or self.client.has_worked(HARMLESS_S, began) or elapsed > LIMIT_S:
                break
        self.report += [
            f"{'noticed' if is_noticed else 'not noticed'} after {elapsed:.0f} s",
            "; ".join(f"{problem['type']}: {problem['problem']}" for problem in problems) or "no problem",
        ]
        expect(is_noticed or not is_due, f"MISSED: the client failed for {OUTAGE_S} s")


def restore(shop: Shop, client: Client) -> None:
    """Reboots the hosts if the last fault has left damage, which would count for the next one."""
    try:
        expect_healthy(shop.cluster, client, 0)
    except Failure:
        shop.cluster.print_logs()
        for words in (["status"], ["logs", "--tail", "6"]):
            print(shop.cluster.wharf(*words, cwd=shop.folder, check=False).stdout)
        for host in HOSTS:
            with suppress(Failure):
                shop.cluster.cut_power(host)
        shop.deploy()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--part", default="1/1", metavar="I/N", help="run every Nth fault, from the Ith on")
    parser.add_argument("--patience", type=float, default=0, metavar="S", help="give wharf S seconds for any repair")
    parser.add_argument("faults", nargs="*", metavar="FAULT", help=f"names or patterns; default: {', '.join(FAULTS)}")
    arguments = enter_private_host(parser)
    if unknown := [pattern for pattern in arguments.faults if not matching(FAULTS, pattern)]:
        parser.error(f"unknown faults: {', '.join(unknown)}")
    part = re.fullmatch(r"(\d+)/(\d+)", arguments.part)
    if not part or not 1 <= int(part[1]) <= int(part[2]):
        parser.error("--part needs I/N, with I from 1 to N")
    names = [name for pattern in arguments.faults or ["*"] for name in matching(FAULTS, pattern)]
    names = names[int(part[1]) - 1 :: int(part[2])]
    cluster = Cluster(arguments.wharf)
    shop = Shop(cluster, Release())
    client, began, failed = shop.client, time.monotonic(), []
    for name in names:
        report = [name]
        try:
            wait_for("a healthy start", lambda: expect_healthy(cluster, client, began))
            Trial(shop, name, report).run(arguments.patience)
            print("ok    ", " | ".join(report))
        except Failure as failure:
            failed.append(name)
            print("FAILED", " | ".join([*report, str(failure)]))
            restore(shop, client)
        cluster.wharf("notify", "rm", name, check=False)
    print(f"{len(failed)} of {len(names)} faults failed", *failed)
    return int(bool(failed))
