"""Takes the steps of one seed with both engines. wharf goes first, so that Docker can skip a step that wharf refuses."""

import json
import re
from collections.abc import Callable
from pathlib import Path

from cluster import Cluster, Failure, expect, wait_for
from engines import Docker, Reports, Wharf
from generated import LIST, SCRIPT, Project, Step
from verdicts import Verdicts


class Refusal(Exception):
    """wharf has refused a step and named the mount. The sequence ends there."""


class Sequence:
    def __init__(self, seed: int, cluster: Cluster, reference: Path, reports: Reports, *, keep_going: bool):
        self.seed, self.reports, self.keep_going = seed, reports, keep_going
        self.project = Project(seed)
        self.log = [f"files (absolute ones on host-{self.project.host_with_content}): {describe(self.project.files)}"]
        self.docker = Docker(self.project, reference, self.log)
        self.wharf = Wharf(self.project, cluster, self.log)
        self.verdicts = Verdicts(self.project)
        self.steps: list[str] = []
        self.containers: dict[str, list[str]] = {}
        self.has_ended = False

    def attempt(self, action: Callable[["Sequence"], None]) -> None:
        """Runs a method, unless the sequence has ended."""
        if self.has_ended:
            return
        try:
            action(self)
            self.has_ended = bool(self.verdicts.faults) and not self.keep_going
        except Refusal:
            self.has_ended = True
        except Failure as failure:
            self.has_ended = True
            self.verdicts.faults.append(("failed command or timeout", str(failure)))

    def advance(self) -> None:
        step = self.project.next_step() if self.steps else Step("up")
        writes, appends = (self.project.random.random() < share for share in (0.8, 0.35))
        self.steps.append(step.kind)
        self.log.append(f"--- {step.kind} {step.service} {describe(step.files)}")
        tag = f"step{len(self.steps)}"
        if step.kind == "run":
            script = self.project.writes(step.service, f"{tag}-run", appends) + LIST
            listings = self.command(step, "run", "--rm", "-T", step.service, "sh", "-c", script)
            self.verdicts.compare_files(step.service, "run", *listings)
        elif step.kind == "restart":
            self.command(step, "restart", step.service)
        elif step.kind == "scale":
            self.command(step, "scale", f"{step.service}={self.project.services[step.service].scale}")
        else:
            if step.kind.startswith("down"):
                self.command(step, *step.kind.split())
            if step.kind == "down -v":
                self.verdicts.forget_kept_volumes()
            self.command(step, "up", "-d")
        self.compare(lambda service, rank: self.project.writes(service, f"{tag}-{service}{rank}", appends) * writes)

    def command(self, step: Step, *words: str) -> tuple[str, str]:
        """Runs a command of Compose, compares the runs of the script, and returns Docker's and wharf's output."""
        if words[0] == "up":
            self.wharf.checkout.update(step)
            self.log.append(json.dumps(json.loads(self.project.compose_file({}))))
        result = self.wharf.compose(*words)
        has_begun = re.search(r"\(revision \d|up to date", result.stdout)
        changes_mounts = step.kind in ("checkout", "files", "remount", "scale", "down", "down -v")
        if result.returncode and not has_begun and changes_mounts and self.verdicts.refused_mounts(result.stderr):
            self.compare()
            if step.kind not in ("checkout", "files") or "--change-mounts" not in result.stderr:
                self.verdicts.excused.add((f"{step.kind} is refused, which ends the sequence", ""))
                raise Refusal
            self.verdicts.excused.add((f"{step.kind} needs --change-mounts", str(len(self.steps))))
            result = self.wharf.compose(*words, "--change-mounts")
        output = result.stdout + result.stderr
        if result.returncode == 6 and (advice := re.search(r"`wharf (volume move .*?)` brings them together", output)):
            self.verdicts.excused.add(("new common mount needs a move of volumes", ""))
            self.wharf.cluster.wharf(*advice[1].split(), "--wait")
            result = self.wharf.compose(*words)
            output += result.stdout + result.stderr
        may_fail = self.project.failing and SCRIPT in output and result.returncode != 5
        expect(result.returncode == 0 or may_fail, f"`wharf compose {words[0]}` has the exit code {result.returncode}")
        self.verdicts.read(step.kind, output)
        if words[0] == "up":
            self.docker.checkout.update(step)
        reference = self.docker.compose(*words)
        self.containers = wait_for("the end of Docker's script", self.docker.replicas)
        self.compare_runs(output)
        return reference, result.stdout

    def compare_runs(self, output: str) -> None:
        if SCRIPT in self.project.services:
            wait_for("the end of wharf's script", self.wharf.replicas)
            runs = [self.reports.runs.pop((engine, self.project.name), []) for engine in ("docker", "wharf")]
            self.verdicts.compare_runs(*runs, output)

    def replicas(self, optional: tuple[str, ...] = ()) -> dict[str, list[str]]:
        """Returns wharf's replicas. Fails unless each service that is not optional has as many as under Docker."""
        found = self.wharf.replicas()
        is_equal = all(len(found[it]) == len(self.containers[it]) for it in found if it not in optional)
        expect(is_equal, f"Docker runs {self.containers}, wharf runs {found}")
        return found

    def compare(self, writes: Callable[[str, int], str] = lambda _service, _rank: "") -> None:
        """Lets each replica write and list its files. Docker runs none that waits for a failed script."""
        if self.project.is_blocked():
            return
        for service, replicas in wait_for("the replicas", self.replicas).items():
            for rank, (container, replica) in enumerate(zip(self.containers[service], replicas, strict=True), 1):
                script = writes(service, rank) + LIST
                listings = self.docker.shell(container, script), self.wharf.shell(replica, script)
                self.verdicts.compare_files(service, replica, *listings)

    def recover(self, event: str, host: int) -> None:
        """Checks that a drain or a reboot has changed no file and started no script."""
        self.steps.append(event)
        self.log.append(f"--- {event} of host-{host}")
        optional = tuple(it for it in self.project.servers if self.project.services[it].restart == "no")

        def count_missing() -> int:
            replicas = [name for names in self.replicas(optional).values() for name in names]
            # The cluster can still report the state from before a reboot.
            for replica in replicas:
                self.wharf.shell(replica, ":")
            return sum(map(len, self.containers.values())) - len(replicas)

        missing = not self.project.is_blocked() and wait_for("the replicas to return", count_missing)
        self.compare_runs("")
        if missing:
            self.verdicts.excused.add((f'restart: "no" stays down after {event} (needs no message)', ""))
            self.command(Step("up"), "up", "-d")
        self.compare()

    def remove(self) -> None:
        self.attempt(lambda it: it.compare_runs(""))
        self.wharf.compose("down", "-v")
        if self.containers:
            self.docker.compose("down", "-v")


def describe(files: dict) -> str:
    states = {path: f"{it.content[:14]} {it.owner} {it.mode:o}" if it else "deleted" for path, it in files.items()}
    return ", ".join(f"{path} ({state})" for path, state in states.items())
