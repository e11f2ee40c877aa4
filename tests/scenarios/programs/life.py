"""Takes real databases, brokers, web servers and workers through deploys, stops, sleep, a move and a restore.

Clients write throughout. After each step, the program's own log must show exactly the expected signals, shutdowns and
starts, and its own client must find each acknowledged write. A fault is printed, and the run continues. table.py has the
programs, and steps.py the steps. Needs root and `tests/prepare programs`; `--docker` also needs the step `oracle`.
"""

import argparse
import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from scenarios.compose.engines import DOCKER_HOST, add_reference_option, start_docker
from scenarios.harness.cluster import (
    Cluster,
    Failure,
    address_of,
    enter_private_host,
    run,
)
from scenarios.harness.registry import REGISTRY, start_registry
from scenarios.programs.clients import Workstation
from scenarios.programs.images import PREPARED, publish_images
from scenarios.programs.projects import DOCKER_RANGE, DockerProject, WharfProject
from scenarios.programs.steps import (
    FIRST_HOST,
    Step,
    steps_under_docker,
    steps_under_wharf,
)
from scenarios.programs.subjects import Gap, Subject, each
from scenarios.programs.table import PROGRAMS


def take_step(step: Step, subjects: Sequence[Subject]) -> list[str]:
    """Returns the names of the programs that have failed. Those that the step leaves out must not notice it."""
    began = time.monotonic()
    chosen = [subject for subject in subjects if step.applies_to(subject.program)]
    if not chosen:
        return []
    try:
        step.act(chosen)
    except Failure as failure:
        for subject in chosen:
            subject.faults.append(str(failure))
    each(subjects, lambda subject: subject.judge(step.events, step.gap) if subject in chosen else subject.judge([], Gap.NONE))
    failed = [subject.program.name for subject in subjects if not subject.conclude(step.name)]
    print(f"{time.strftime('%X')} {step.name}: {len(chosen)} programs, {len(failed)} failed, {time.monotonic() - began:.0f} s")
    return failed


def live(steps: Sequence[Step], subjects: Sequence[Subject]) -> int:
    failures = {step.name: take_step(step, [subject for subject in subjects if not subject.is_lost]) for step in steps}
    for subject in subjects:
        subject.client.pause()
        writes = subject.client.writes
        failed = [step for step, names in failures.items() if subject.program.name in names]
        verdict = f"FAILED in: {', '.join(failed)}" if failed else "passed"
        print(f"{subject.program.name:18}{len(subject.client.acknowledged()):5} of {len(writes):4} writes acknowledged, {verdict}")
    return int(any(failures.values()))


def parse_arguments() -> argparse.Namespace:
    names = [program.name for program in PROGRAMS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"default: {' '.join(names)}")
    parser.add_argument("--docker", action="store_true", help="use Docker in place of wharf, for the steps that it has")
    # The option fails without Docker Compose, which only this mode needs.
    if "--docker" in sys.argv:
        add_reference_option(parser)
    arguments = enter_private_host(parser)
    if unknown := set(arguments.names) - set(names):
        parser.error(f"{', '.join(sorted(unknown))} is not in the table; choose from {', '.join(names)}")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    if not PREPARED.exists():
        sys.exit(f"{PREPARED} is missing; run `tests/prepare programs`")
    programs = [program for program in PROGRAMS if not arguments.names or program.name in arguments.names]
    folder = Path(os.environ["TMPDIR"])
    if arguments.docker:
        start_docker(folder)
        # This engine has no NAT, and workers call the broker.
        run("ip", "route", "add", DOCKER_RANGE, "via", address_of(DOCKER_HOST))
        projects = [DockerProject(program, folder, arguments.reference) for program in programs]
        steps = steps_under_docker()
    else:
        os.environ.update(WHARF_REGISTRIES=REGISTRY, WHARF_REGISTRY_HTTP=REGISTRY)
        cluster = Cluster(arguments.wharf, hosts=[FIRST_HOST])
        projects = [WharfProject(program, cluster) for program in programs]
        steps = steps_under_wharf(cluster)
    start_registry(folder)
    publish_images(folder, programs)
    workstation = Workstation(folder)
    return live(steps, [Subject(project, workstation) for project in projects])
