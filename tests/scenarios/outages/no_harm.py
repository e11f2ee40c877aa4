"""Checks that health checks and repairs leave clients no worse off than under Docker, which only displays the checks.

Each incident hits two copies of a project at the same time: one under wharf with default settings, and one under the real
Docker with published ports. Both must finish their jobs. As noise, wharf may fail 3 requests and 1 % more, and its mean
wait may be 1 s and 20 % longer. If the application itself fails, its return may also take one interval of the check.

Incidents in which wharf's clients are worse off by design are listed with the reason. The exit code is 1 if any other
incident fails these checks. Needs root and `tests/prepare oracle`.
"""

import argparse
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from fnmatch import filter as matching
from pathlib import Path
from threading import Event

from scenarios.compose.engines import add_reference_option, start_docker
from scenarios.harness.cluster import Cluster, enter_private_host, wait_for
from scenarios.outages.incidents import ROUNDS, Incident, Round
from scenarios.outages.twins import (
    CHECK_INTERVAL_S,
    DockerTwin,
    Outcome,
    Twin,
    WharfTwin,
    load_images,
)

NOISE_REQUESTS = 3
NOISE_REQUEST_SHARE = 0.01
NOISE_WAIT_S = 1
NOISE_WAIT_SHARE = 0.2
# Clients stay for so long after an incident, so that a slow recovery counts too.
AFTERMATH_S = 20


def harms(incident: Incident, wharf: Outcome, docker: Outcome) -> Iterator[str]:
    noise = NOISE_REQUESTS + NOISE_REQUEST_SHARE * docker.requests
    until_next_check = CHECK_INTERVAL_S * incident.load.per_second if incident.breaks_requests else 0
    if wharf.errors.total() > docker.errors.total() + noise + until_next_check:
        yield f"more requests failed: {dict(wharf.errors)}"
    if wharf.mean_wait_s > docker.mean_wait_s * (1 + NOISE_WAIT_SHARE) + NOISE_WAIT_S:
        yield "clients waited longer"
    if wharf.jobs < incident.jobs:
        yield "a job did not finish"


def faults(incident: Incident, wharf: Outcome, docker: Outcome) -> Iterator[str]:
    if docker.jobs < incident.jobs:
        yield "a job did not finish under Docker"
    if wharf.mean_wait_s > incident.max_wait_s:
        yield f"clients waited for more than {incident.max_wait_s} s"
    if incident.breaks_requests and not docker.errors:
        yield "the incident had no effect"
    if not incident.breaks_requests and docker.errors.total() > NOISE_REQUESTS + NOISE_REQUEST_SHARE * docker.requests:
        yield f"requests failed under Docker too: {dict(docker.errors)}"


def run_scripts(twin: Twin, scripts: tuple[tuple[str, str], ...]) -> None:
    for service, script in scripts:
        twin.run_script(service, script)


def for_all(twins: dict[Twin, Incident], action: Callable[[Twin], object]) -> None:
    with ThreadPoolExecutor(len(twins)) as pool:
        list(pool.map(action, twins))


def endure(cluster: Cluster, round_: Round, twins: dict[Twin, Incident]) -> None:
    end = Event()
    for_all(twins, lambda twin: run_scripts(twin, twins[twin].inject))
    with ThreadPoolExecutor(2 * len(twins)) as pool:
        tasks = [pool.submit(incident.act, twin) for twin, incident in twins.items()]
        tasks += [pool.submit(twin.visit, incident.load, end) for twin, incident in twins.items()]
        try:
            with round_.fault(cluster):
                time.sleep(round_.duration_s)
            for_all(twins, lambda twin: run_scripts(twin, twins[twin].repair))
            wait_for("the cluster", cluster.expect_complete)
            time.sleep(AFTERMATH_S)
        finally:
            end.set()
    for task in tasks:
        task.result()


def judge(name: str, incident: Incident, wharf: Twin, docker: Twin) -> bool:
    """Prints the result of an incident, and returns whether it has passed."""
    outcomes = wharf.outcome(), docker.outcome()
    harm, wrong = list(harms(incident, *outcomes)), list(faults(incident, *outcomes))
    has_failed = bool(wrong) or bool(harm) != bool(incident.known_harm)
    report = [name, "wharf: {} | Docker: {}".format(*outcomes), *harm, *wrong, *filter(None, [incident.known_harm])]
    print("FAILED" if has_failed else "worse " if harm else "ok    ", " | ".join(report))
    return not has_failed


def play(cluster: Cluster, reference: Path, round_: Round) -> list[str]:
    """Returns the names of the incidents that have failed."""
    pairs = {
        name: [
            WharfTwin(cluster, name, incident.services, incident.entrance),
            DockerTwin(reference, cluster.folder / f"{name}-docker", incident.services),
        ]
        for name, incident in round_.incidents.items()
    }
    twins = {twin: round_.incidents[name] for name, pair in pairs.items() for twin in pair}
    for_all(twins, lambda twin: twins[twin].prepare(twin))
    for_all(twins, Twin.deploy)
    endure(cluster, round_, twins)
    failed = [name for name, pair in pairs.items() if not judge(name, round_.incidents[name], *pair)]
    for name in failed:
        print(cluster.wharf("events", "-n", name).stdout)
    for_all(twins, lambda twin: twin.compose("down"))
    return failed


def main() -> int:
    known = [name for round_ in ROUNDS for name in round_.incidents]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("incidents", nargs="*", metavar="INCIDENT", help=f"names or patterns; default: {', '.join(known)}")
    add_reference_option(parser)
    arguments = enter_private_host(parser)
    if unknown := [pattern for pattern in arguments.incidents if not matching(known, pattern)]:
        parser.error(f"unknown incidents: {', '.join(unknown)}")
    names = {name for pattern in arguments.incidents or ["*"] for name in matching(known, pattern)}
    cluster = Cluster(arguments.wharf)
    start_docker(cluster.folder)
    load_images(cluster)
    failed = []
    for round_ in ROUNDS:
        if selected := {name: incident for name, incident in round_.incidents.items() if name in names}:
            failed += play(cluster, arguments.reference, round_._replace(incidents=selected))
    print(f"{len(failed)} of {len(names)} incidents failed", *failed)
    return int(bool(failed))
