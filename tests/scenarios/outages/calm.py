"""Checks that healthy deploys, reboots, drains and scaling cause no alarm, repair or rollback, with 1 % of errors.

The only true alarm is the warning about a host whose reboot takes 10 s or more. The exit code is 1 after any other.
Needs root and `tests/prepare tools applications`.
"""

import argparse
import itertools
import json
import re
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from scenarios.harness.cluster import (
    HOSTS,
    Cluster,
    Failure,
    enter_private_host,
    expect,
)
from scenarios.outages.shop import Receiver, Release, Shop

POLL_S = 2
PAUSE_S = 5
# The time in which the last change can still cause an alarm.
AFTERMATH_S = 60
# The silence after which a host is a problem.
LOST_AFTER_S = 10
REPAIR_OR_ROLLBACK = "restarted by wharf|has restored|has deleted|going back|paused"


class Reboots:
    def __init__(self, cluster: Cluster):
        self.cluster = cluster
        self.witness = HOSTS[0]
        # The ids of the problems of hosts that were away for long enough.
        self.true_alarms: set[str] = set()

    def reboot(self, host: int) -> None:
        self.witness, began = host % len(HOSTS) + 1, time.monotonic()
        self.cluster.reboot(host)
        if time.monotonic() - began >= LOST_AFTER_S:
            self.true_alarms.add(f"lost/host/host-{host}")

    def explain(self, problem: dict | None) -> bool:
        return bool(problem) and problem["id"] in self.true_alarms and problem["severity"] == "warning"


def changes(shop: Shop, reboots: Reboots) -> Iterator[str]:
    """Makes one change per item, and yields its description."""
    wharf = shop.cluster.wharf
    for host in itertools.cycle(HOSTS):
        shop.deploy()
        yield f"deployed version {shop.version}"
        # A reboot or a drain would otherwise stop the database, which is a real outage.
        if host in shop.hosts("db"):
            shop.move_database(host % len(HOSTS) + 1)
            yield "moved the database"
        reboots.reboot(host)
        yield f"rebooted host-{host}"
        wharf("node", "drain", f"host-{host}", "--wait")
        yield f"drained host-{host}"
        wharf("node", "uncordon", f"host-{host}")
        for replicas in (4, 1, 2):
            wharf("scale", "shop/web", replicas, "--wait")
            yield f"scaled to {replicas}"


def operate(shop: Shop, reboots: Reboots, minutes: float) -> None:
    end, has_rebooted = time.monotonic() + 60 * minutes, False
    for change in changes(shop, reboots):
        print(time.strftime("%X"), change)
        has_rebooted |= change.startswith("rebooted")
        is_last = has_rebooted and time.monotonic() > end
        time.sleep(AFTERMATH_S if is_last else PAUSE_S)
        history = json.loads(shop.cluster.wharf("rollout", "history", "shop/web", "-o", "json").stdout)
        expect([it["revision"] for it in history if it["current"]] == [shop.version], f"a rollback: {history}")
        if is_last:
            return


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=30, help="default: 30; with 0, it ends after the first reboot")
    arguments = enter_private_host(parser)
    cluster = Cluster(arguments.wharf)
    shop = Shop(cluster, Release(error_share=0.01, has_healthcheck=True))
    receiver, reboots, seen = Receiver(cluster, "calm"), Reboots(cluster), {}
    with ThreadPoolExecutor() as pool:
        work = pool.submit(operate, shop, reboots, arguments.minutes)
        while not work.done():
            # The witness can begin its own reboot during the call.
            with suppress(Failure):
                for problem in cluster.problems(reboots.witness):
                    if seen.setdefault((problem["id"], problem["severity"]), problem) is problem:
                        print(time.strftime("%X"), "a problem:", problem)
            time.sleep(POLL_S)
    events = cluster.events()
    wrong = [
        *(f"a problem: {problem}" for problem in seen.values() if not reboots.explain(problem)),
        *(f"a message: {notice}" for notice in receiver.notices if not reboots.explain(notice["problem"])),
        *(f"a repair or rollback: {event}" for event in events if re.search(REPAIR_OR_ROLLBACK, event)),
    ]
    for line in wrong:
        print("FAILED:", line)
    answers = Counter(answer.error or "ok" for answer in shop.client.answers)
    print(f"{len(seen)} problems, {len(receiver.titles)} messages; answers: {dict(answers)}")
    work.result()
    # Silence proves nothing unless the application, the timeline and the receiver work.
    expect(answers["ok"] > 0.9 * answers.total(), "too many requests failed")
    expect(any("has booted" in event for event in events), f"the timeline lacks the reboot: {events}")
    cluster.wharf("notify", "test", "calm")
    return int(bool(wrong))
