"""Runs random lives of a project, and compares its rows, schema and files with a model after each step.

A life has deploys, writes, backups, `down -v`, restores, lost hosts, lost and returning clusters, and outages of the bucket.
Each begins on empty hosts. The exit code is 1 if any life has a fault. Needs root and `tests/prepare tools backups`.
"""

import argparse
import os
import time
from collections import Counter
from pathlib import Path

from scenarios.backups.life_model import Model
from scenarios.backups.life_steps import ALL_HOSTS, Life
from scenarios.harness.bucket import Bucket
from scenarios.harness.cluster import enter_private_host
from scenarios.harness.images import write_busybox

STEPS = list(Model(0).weights())


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"Steps: {', '.join(STEPS)}.")
    for option, default, text in [
        ("--first", 1, "the first seed"),
        ("--sequences", 6, "the number of seeds"),
        ("--steps", 8, "random steps of each life"),
    ]:
        parser.add_argument(option, type=int, default=default, metavar="N", help=f"{text}; default: {default}")
    parser.add_argument("--without", nargs="+", default=[], choices=STEPS, metavar="STEP", help="never choose these steps")
    parser.add_argument("--dry-run", action="store_true", help="only print the steps of each seed")
    parser.add_argument("--verbose", action="store_true", help="also print the commands of lives that pass")
    return enter_private_host(parser)


def run_life(seed: int, bucket: Bucket, image: Path, arguments: argparse.Namespace) -> Life:
    began = time.monotonic()
    life = Life(seed, arguments.wharf, bucket)
    with life.continuing():
        life.begin(image)
        for step in life.model.live(arguments.steps, arguments.without):
            life.take(step)
    if life.faults or arguments.verbose:
        print(f"\n=== seed {seed}", *life.log, sep="\n")
    if life.faults and life.cluster:
        life.cluster.print_logs()
    for fault in life.faults:
        print(f"FAULT seed {seed}: {fault}")
    result = "FAILED" if life.faults else "passed"
    print(f"{result} seed {seed} in {time.monotonic() - began:.0f} s: {', '.join(life.model.steps)}")
    life.discard(ALL_HOSTS)
    for log in life.folder.parent.glob("*-[1-9].log"):
        log.unlink()
    return life


def main() -> int:
    arguments = parse_arguments()
    seeds = range(arguments.first, arguments.first + arguments.sequences)
    if arguments.dry_run:
        for seed in seeds:
            print(f"seed {seed}:", ", ".join(Model(seed).live(arguments.steps, arguments.without)))
        return 0
    os.environ["WHARF_REGISTRIES"] = "none"
    folder = Path(os.environ["TMPDIR"])
    bucket = Bucket(folder)
    image = write_busybox(folder)[0]
    lives = [run_life(seed, bucket, image, arguments) for seed in seeds]
    counts = Counter(step for life in lives for step in life.model.steps)
    print("steps:", ", ".join(f"{step}: {counts[step]}" for step in STEPS))
    print(f"{sum(not life.faults for life in lives)} of {len(lives)} lives passed")
    return int(not lives or any(life.faults for life in lives))
