"""Checks that health checks and repairs leave clients no worse off under overload, slow dependencies and stalled daemons.

Each incident hits two copies of a project at the same time: one with health checks and default settings, and a bare one
without checks and repairs. The first must finish as many jobs. As noise, it may fail 3 requests and 1 % more, and its
mean wait may be 1 s and 20 % longer. If the application itself fails, its return may also take one interval of the check.

No setting turns off the reaction to a silent agent, so it could harm both copies alike. Therefore both must finish their
jobs, and fail no more than the noise unless the application itself is broken.

The exit code is 1 if any incident fails these checks. Needs root and `tests/prepare tools`.
"""

import argparse
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from fnmatch import filter as matching
from threading import Event

from scenarios.harness.cluster import Cluster, enter_private_host, wait_for
from scenarios.outages.incidents import JOB, ROUNDS, Incident, Round
from scenarios.outages.twins import (
    CHECK_INTERVAL_S,
    Outcome,
    Settings,
    Twin,
    load_image,
)

NOISE_REQUESTS = 3
NOISE_REQUEST_SHARE = 0.01
NOISE_WAIT_S = 1
NOISE_WAIT_SHARE = 0.2
# Clients stay for so long after an incident, so that a slow recovery counts too.
AFTERMATH_S = 20


def harms(incident: Incident, defaults: Outcome, bare: Outcome) -> Iterator[str]:
    noise = NOISE_REQUESTS + NOISE_REQUEST_SHARE * bare.requests
    until_next_check = CHECK_INTERVAL_S * incident.load.per_second if incident.breaks_requests else 0
    if defaults.errors.total() > bare.errors.total() + noise + until_next_check:
        yield f"more requests failed: {dict(defaults.errors)}"
    if defaults.mean_wait_s > bare.mean_wait_s * (1 + NOISE_WAIT_SHARE) + NOISE_WAIT_S:
        yield "clients waited longer"
    if min(defaults.jobs, bare.jobs) < incident.inject.count(JOB):
        yield "a job did not finish"
    if max(defaults.mean_wait_s, bare.mean_wait_s) > incident.max_wait_s:
        yield f"clients waited for more than {incident.max_wait_s} s"
    if incident.breaks_requests and not bare.errors:
        yield "the incident had no effect"
    if not incident.breaks_requests and bare.errors.total() > noise:
        yield f"requests failed without checks too: {dict(bare.errors)}"


def run_scripts(twin: Twin, scripts: tuple[tuple[str, str], ...]) -> None:
    for replica, script in scripts:
        twin.wharf("exec", replica, "--", "sh", "-c", script)


def for_all(twins: dict[Twin, Incident], action: Callable[[Twin], object]) -> None:
    with ThreadPoolExecutor(len(twins)) as pool:
        list(pool.map(action, twins))


def endure(cluster: Cluster, round_: Round, twins: dict[Twin, Incident]) -> None:
    end = Event()
    for_all(twins, lambda twin: run_scripts(twin, twins[twin].inject))
    with ThreadPoolExecutor(len(twins)) as pool:
        visits = [pool.submit(twin.visit, incident.load, end) for twin, incident in twins.items()]
        try:
            with round_.fault(cluster):
                time.sleep(round_.duration_s)
            for_all(twins, lambda twin: run_scripts(twin, twins[twin].repair))
            wait_for("the cluster", cluster.expect_complete)
            time.sleep(AFTERMATH_S)
        finally:
            end.set()
    for visit in visits:
        visit.result()


def judge(name: str, incident: Incident, defaults: Twin, bare: Twin) -> bool:
    """Prints the result of an incident, and returns whether it has passed."""
    outcomes = defaults.outcome(), bare.outcome()
    found = list(harms(incident, *outcomes))
    report = [name, "defaults: {} | bare: {}".format(*outcomes), *found]
    print("FAILED" if found else "ok    ", " | ".join(report))
    if found:
        print(defaults.wharf("events"))
    return not found


def play(cluster: Cluster, round_: Round) -> list[str]:
    """Returns the names of the incidents that have failed."""
    pairs = {
        name: [Twin(cluster, name, settings, incident.services, incident.entrance) for settings in Settings]
        for name, incident in round_.incidents.items()
    }
    twins = {twin: round_.incidents[name] for name, pair in pairs.items() for twin in pair}
    for_all(twins, Twin.deploy)
    endure(cluster, round_, twins)
    failed = [name for name, pair in pairs.items() if not judge(name, round_.incidents[name], *pair)]
    for_all(twins, lambda twin: twin.wharf("down"))
    return failed


def main() -> int:
    known = [name for round_ in ROUNDS for name in round_.incidents]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("incidents", nargs="*", metavar="INCIDENT", help=f"names or patterns; default: {', '.join(known)}")
    arguments = enter_private_host(parser)
    if unknown := [pattern for pattern in arguments.incidents if not matching(known, pattern)]:
        parser.error(f"unknown incidents: {', '.join(unknown)}")
    names = {name for pattern in arguments.incidents or ["*"] for name in matching(known, pattern)}
    cluster = Cluster(arguments.wharf)
    load_image(cluster)
    failed = []
    for round_ in ROUNDS:
        if selected := {name: incident for name, incident in round_.incidents.items() if name in names}:
            failed += play(cluster, round_._replace(incidents=selected))
    print(f"{len(failed)} of {len(names)} incidents failed", *failed)
    return int(bool(failed))
