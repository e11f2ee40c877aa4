"""The programs' own clients. They run outside of the cluster, in the files of the images."""

import itertools
import re
import subprocess
import threading
import time
from pathlib import Path
from typing import NamedTuple

from scenarios.harness.cluster import PATIENCE_S, expect, run, wait_for
from scenarios.programs.images import FIXTURES, PREPARED, VARIABLES
from scenarios.programs.program import Program

BROKER_ADDRESS = "10.77.0.1"
BROKER = f"redis://{BROKER_ADDRESS}"
# Longer than a client waits for a wake.
TIMEOUT_S = 130


class Workstation:
    """The root folder of the clients, and the queue of the workers."""

    def __init__(self, folder: Path):
        self.root = folder / "workstation"
        for source, target in [(PREPARED / "root", ""), (FIXTURES, "fixtures"), ("/dev", "dev"), ("/proc", "proc")]:
            run("mount", "--mkdir", "--bind", "--read-only", source, self.root / target)
        with open(folder / "broker.log", "w") as log:
            subprocess.Popen(self.command(f"redis-server --bind {BROKER_ADDRESS} --protected-mode no --save ''"), stdout=log)
        wait_for("the broker", lambda: run(*self.command(f"redis-cli -e -u {BROKER} ping")))

    def command(self, script: str, *variables: str) -> list[str | Path]:
        return ["chroot", self.root, "env", "-i", *VARIABLES, *variables, "sh", "-c", script]


class Write(NamedTuple):
    item: str
    began: float
    ended: float
    error: str | None

    def __str__(self) -> str:
        """The time is in UTC, like those of the log."""
        return f"{time.strftime('%X', time.gmtime(self.ended))} {self.item}: {self.error or 'acknowledged'}"


def items_in(text: str) -> set[str]:
    return set(re.findall(r"item-\d+", text))


class Client:
    """Writes one item after the other, each over a new connection, and repeats none."""

    def __init__(self, program: Program, workstation: Workstation, host: str, port: int | None):
        self.program, self.workstation = program, workstation
        self.variables = [f"HOST={host}", f"PORT={port}", f"SITE={program.name}.test", f"BROKER={BROKER}"]
        self.writes: list[Write] = []
        self.numbers = itertools.count(1)
        self.paused = threading.Event()
        self.thread: threading.Thread | None = None

    def resume(self) -> None:
        if not self.thread:
            self.paused.clear()
            self.thread = threading.Thread(target=self.write_until_paused, daemon=True)
            self.thread.start()

    def pause(self) -> None:
        """Returns after the running write."""
        if self.thread:
            self.paused.set()
            self.thread.join()
            self.thread = None

    def call(self, script: str, *variables: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        return run("timeout", "--verbose", TIMEOUT_S, *self.workstation.command(script, *self.variables, *variables), check=check)

    def write_until_paused(self) -> None:
        while not self.paused.is_set():
            item, began = f"item-{next(self.numbers)}", time.time()
            result = self.call(self.program.write, f"ITEM={item}", check=False)
            output = " ".join((result.stdout + result.stderr).split())
            error = f"exit code {result.returncode}: {output[-200:]}" if result.returncode else None
            self.writes.append(Write(item, began, time.time(), error))
            self.paused.wait(self.program.pause_s)

    def await_answers(self, patience_s: int = PATIENCE_S) -> None:
        """Waits until two further writes in a row have been acknowledged."""
        now = time.time()

        def expect_answers() -> None:
            errors = [write.error for write in self.writes if write.began > now]
            expect(errors[-2:] == [None, None], f"the last results are {errors[-2:]}")

        wait_for("two acknowledged writes", expect_answers, patience_s, longest_pause_s=0.5)

    def acknowledged(self, after: float = 0, before: float = float("inf")) -> set[str]:
        """Returns the items whose writes have begun and succeeded between these times."""
        return {write.item for write in self.writes if not write.error and after < write.began and write.ended < before}
