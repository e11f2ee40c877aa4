"""Gives the same command lines to Docker Compose and to wharf on three hosts, for random projects, and compares the results.

These are exit codes, running services, restarts, the files in containers, and the runs of scripts. The projects of a batch
take their steps in rounds. Between rounds, wharf's hosts are drained, its volumes are backed up and restored, and the hosts of
both are rebooted. The exit code is 1 if wharf loses data, or differs without saying so. Scripts of CI jobs come first.
Needs root and `tests/prepare oracle`.
"""

import argparse
import os
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from scenarios.compose.ci_jobs import JOBS, run_job
from scenarios.compose.engines import (
    DockerDaemon,
    Reports,
    add_reference_option,
    start_docker,
)
from scenarios.compose.sequence import DRAIN, RESTORE, Sequence
from scenarios.harness.cluster import (
    HOSTS,
    Cluster,
    Failure,
    enter_private_host,
    run,
)
from scenarios.harness.images import write_busybox
from scenarios.harness.registry import REGISTRY, start_registry

EVENTS = {DRAIN: Cluster.drain, "a reboot": Cluster.reboot, "a power loss": Cluster.cut_power}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add_reference_option(parser)
    for option, default, text in [
        ("--first", 1, "the first seed"),
        ("--sequences", 20, "the number of seeds"),
        ("--steps", 6, "steps of each sequence, including the first deploy"),
        ("--batch", 20, "projects that are deployed at a time"),
        ("--concurrency", 10, "projects that take a step at a time"),
    ]:
        parser.add_argument(option, type=int, default=default, metavar="N", help=f"{text}; default: {default}")
    parser.add_argument("--keep-going", action="store_true", help="continue a sequence after a difference")
    parser.add_argument("--verbose", action="store_true", help="also print the steps of sequences that pass")
    return enter_private_host(parser)


def run_batch(cluster: Cluster, docker: DockerDaemon, batch: list[Sequence], arguments: argparse.Namespace) -> None:
    chance = random.Random(batch[0].seed)
    events = [*EVENTS, RESTORE]
    events += [None] * (arguments.steps - len(events))
    with ThreadPoolExecutor(arguments.concurrency) as pool:
        for event in chance.sample(events, arguments.steps):
            list(pool.map(partial(Sequence.attempt, action=Sequence.advance), batch))
            if event == RESTORE:
                list(pool.map(partial(Sequence.attempt, action=Sequence.restore), batch))
            elif event:
                host = chance.choice(HOSTS)
                announce = partial(Sequence.announce, event=event, host=host)
                list(pool.map(partial(Sequence.attempt, action=announce), batch))
                EVENTS[event](cluster, host)
                if event != DRAIN:
                    docker.reboot()
                list(pool.map(partial(Sequence.attempt, action=Sequence.recover), batch))
        list(pool.map(Sequence.remove, batch))


def print_summary(sequences: list[Sequence]) -> None:
    steps = Counter(step for it in sequences for step in it.steps)
    print("steps:", ", ".join(f"{step}: {count}" for step, count in steps.most_common()))
    places = Counter(it.project.place.value for it in sequences)
    print("checkouts:", "; ".join(f"{count} {place}" for place, count in places.most_common()))
    for kind, count in Counter(kind for it in sequences for kind, _ in it.verdicts.excused).most_common():
        print(f"excused: {count:4} {kind}")
    failed = [it for it in sequences if it.verdicts.faults]
    for it in failed:
        print(f"FAILED seed {it.seed} after {it.steps[-1]}: {', '.join(dict(it.verdicts.faults))}")
    compared = sum(it.verdicts.compared for it in sequences)
    print(f"{len(sequences) - len(failed)} of {len(sequences)} sequences passed; {compared} comparisons of files")


def main() -> int:
    arguments, began = parse_arguments(), time.monotonic()
    seeds = range(arguments.first, arguments.first + arguments.sequences)
    os.environ.update(WHARF_REGISTRIES=REGISTRY, WHARF_REGISTRY_HTTP=REGISTRY)
    cluster, sequences = Cluster(arguments.wharf), []
    create = partial(Sequence, reference=arguments.reference, reports=Reports(), keep_going=arguments.keep_going)
    try:
        start_registry(cluster.folder)
        docker = start_docker(cluster.folder)
        for archive in write_busybox(cluster.folder):
            run("docker", "load", "--input", archive)
            cluster.wharf("image", "load", archive)
        with ThreadPoolExecutor(arguments.concurrency) as pool:
            jobs = list(pool.map(partial(run_job, cluster=cluster, reference=arguments.reference), JOBS))
        (cluster.folder / "backups").mkdir()
        cluster.wharf("backup", "setup", cluster.folder / "backups")
        for start in range(0, len(seeds), arguments.batch):
            batch = [create(seed, cluster) for seed in seeds[start : start + arguments.batch]]
            sequences += batch
            try:
                run_batch(cluster, docker, batch, arguments)
            finally:
                for it in [it for it in batch if it.verdicts.faults or arguments.verbose]:
                    faults = [f"FAULT seed {it.seed}: {kind}: {details}" for kind, details in it.verdicts.faults]
                    print(f"\n=== seed {it.seed}", *it.log, *faults, sep="\n")
            print(f"batch --first {batch[0].seed} --sequences {len(batch)} ended at {time.monotonic() - began:.0f} s")
    except Failure:
        cluster.print_logs()
        raise
    print_summary(sequences)
    return int(not all(jobs) or any(it.verdicts.faults for it in sequences))
