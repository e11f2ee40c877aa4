"""What wharf must achieve during a fault of `faults.py`. Each promise raises a failure until it is kept."""

import re
import time
from collections.abc import Callable

from scenarios.harness.cluster import HOST, HOSTS, expect, run
from scenarios.outages.shop import PORTS, Receiver, Shop

# Two requests at each entrance.
RECOVERED_S = 6


class Scene:
    """The hosts with a fault, and the evidence since its beginning or since the last step of `after`."""

    def __init__(self, shop: Shop, hosts: list[int], receiver: Receiver):
        self.shop, self.cluster, self.hosts, self.receiver = shop, shop.cluster, hosts, receiver
        self.witness = min(HOSTS, key=lambda host: host in hosts)
        self.earlier_events = len(self.cluster.events())
        self.mark()

    def mark(self) -> None:
        self.since, self.earlier_notices = time.monotonic(), len(self.receiver.notices)

    def beginnings(self, first: int = 0) -> list[str]:
        """Returns the kind, the severity, the subject and the text of the notices about beginnings."""
        begun = [it for it in self.receiver.notices[first:] if it["event"] == "problem.began"]
        return ["{kind} {severity} {subject} {text}".format(**it | it["problem"]) for it in begun]


Promise = Callable[[Scene], None]


def expect_match(what: str, pattern: str, texts: list[str]) -> None:
    expect(any(re.search(pattern, text) for text in texts), f"no {what} matches {pattern}: {texts}")


def after(action: Callable[[Shop, int], object]) -> Promise:
    """Continues the fault. Later promises need new messages."""

    def act(scene: Scene) -> None:
        for host in scene.hosts:
            action(scene.shop, host)
        scene.mark()

    return act


def wait(seconds: float) -> Promise:
    """Lets the fault last."""
    return lambda scene: time.sleep(max(0, scene.since + seconds - time.monotonic()))


def serve(*ports: int) -> Promise:
    def check(scene: Scene) -> None:
        client = scene.shop.client
        expect(client.has_worked(RECOVERED_S, scene.since, ports or PORTS), f"the client fails: {client.answers[-6:]}")

    return check


def report(pattern: str) -> Promise:
    def check(scene: Scene) -> None:
        problems = scene.cluster.problems(scene.witness)
        expect_match("problem", pattern, [f"{it['type']} {it['problem']} {it['command']}" for it in problems])

    return check


def announce(pattern: str) -> Promise:
    return lambda scene: expect_match("notice", pattern, scene.beginnings(scene.earlier_notices))


def have_title(pattern: str) -> Promise:
    return lambda scene: expect_match("title", pattern, list(scene.receiver.titles.values()))


def resolve(scene: Scene) -> None:
    expect(not (left := scene.receiver.open_problems()), f"no end of {left}")


def record(pattern: str) -> Promise:
    return lambda scene: expect_match("event", pattern, scene.cluster.events(scene.witness)[scene.earlier_events :])


def have_free_mebibytes(least: int) -> Promise:
    def check(scene: Scene) -> None:
        free = int(run(HOST, "on", scene.hosts[0], "df", "-m", "--output=avail", "/").stdout.split()[-1])
        expect(free >= least, f"only {free} MiB are free")

    return check


def keep_web_elsewhere(scene: Scene) -> None:
    """The host may keep the replica that it had."""
    placements = scene.shop.placements("web")
    expect(placements.count(scene.hosts[0]) <= 1, f"web runs on the hosts {placements}")


def tell_balancers(victim: int) -> Promise:
    """The health path has this status on the hosts with the fault, and 200 on the others."""

    def check(scene: Scene) -> None:
        for host in HOSTS:
            url = f"http://10.77.0.1{host}/.well-known/wharf/health"
            status = run("curl", "--noproxy", "*", "-sm", "3", "-o", "/dev/null", "-w", "%{http_code}", url).stdout
            expect(int(status) == (victim if host in scene.hosts else 200), f"{url} answers {status}")

    return check


def elect_another_leader(scene: Scene) -> None:
    expect(scene.cluster.leader(scene.witness) not in scene.hosts, "it still leads")
