"""The programs under test, each with its project and client, and the verdict on it after a step."""

from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from enum import Enum, auto

from scenarios.harness.cluster import PATIENCE_S, Failure, expect, wait_for
from scenarios.programs import logs
from scenarios.programs.clients import Client, Workstation, items_in
from scenarios.programs.program import Entrance, Event
from scenarios.programs.projects import Project

# The time for a line to appear in the log, after the program has answered again.
LOG_PATIENCE_S = 20
# The time for a program to answer again, after the command of a step has failed.
PATIENCE_AFTER_FAULT_S = 60


class Gap(Enum):
    """The kind of interruption in a step, which decides what the manual promises to clients."""

    NONE = auto()
    # deploy/reference/deploys.md, "Services with volumes", and network.md, "Calls during a rollout".
    PLANNED = auto()
    # deploy/reference/scaling.md, "Sleep".
    WAKE = auto()
    OUTAGE = auto()


class Subject:
    def __init__(self, project: Project, workstation: Workstation):
        self.project, self.program = project, project.program
        self.client = Client(self.program, workstation, project.host, project.port)
        # The faults of the current step.
        self.faults: list[str] = []
        # A program that no longer answers leaves the run.
        self.is_lost = False
        # The items that the program need not have: a restore has replaced them, or their loss has been reported.
        self.excused: set[str] = set()
        self.log: list[str] = []
        self.judged_lines: Counter[str] = Counter()
        self.judged_writes = 0

    def attempt(self, action: Callable[["Subject"], object]) -> None:
        try:
            action(self)
        except Failure as failure:
            self.faults.append(str(failure))

    def new_lines(self) -> list[str]:
        return list((Counter(self.log) - self.judged_lines).elements())

    def judge(self, events: Sequence[Event], gap: Gap) -> None:
        if not self.is_lost:
            self.client.resume()
            self.attempt(Subject.await_answers)
        self.attempt(lambda _: wait_for("its log", lambda: self.expect_lines(events), LOG_PATIENCE_S))
        if not self.is_lost:
            self.attempt(Subject.expect_items)
        self.attempt(lambda _: self.expect_requests(gap))

    def await_answers(self) -> None:
        try:
            self.client.await_answers(PATIENCE_AFTER_FAULT_S if self.faults else PATIENCE_S)
        except Failure:
            self.is_lost = True
            self.client.pause()
            raise

    def expect_lines(self, events: Sequence[Event]) -> None:
        self.log = self.project.log()
        found = logs.differences(self.program, self.project.visible(events), self.new_lines())
        expect(not found, "".join(f"\n{difference}" for difference in found))

    def stored_items(self) -> set[str]:
        if self.program.read:
            return items_in(self.client.call(self.program.read).stdout)
        lines = self.project.log()
        # A worker also logs the jobs that it has only received.
        return items_in(" ".join(line for line in lines if self.program.entrance is not Entrance.QUEUE or "finished" in line))

    def expect_items(self) -> None:
        missing = self.client.acknowledged() - self.excused

        def expect_none_missing() -> None:
            missing.difference_update(self.stored_items())
            expect(not missing, f"it lacks {sorted(missing)}")

        try:
            # Logs and jobs lag behind, but a database must have the items at once.
            wait_for("the acknowledged items", expect_none_missing, 0 if self.program.read else LOG_PATIENCE_S)
        finally:
            self.excused |= missing

    def allowed_errors(self, gap: Gap) -> float:
        has_route = self.program.entrance is Entrance.ROUTE
        match gap:
            case Gap.NONE:
                return 0
            case Gap.PLANNED if self.program.listens_early:
                return float("inf")
            case Gap.PLANNED:
                # The one connection that is open at the stop can break.
                return 1 if self.program.entrance is Entrance.PORT else 0
            case Gap.WAKE:
                return float("inf") if self.program.listens_early and not has_route else 0
            case Gap.OUTAGE:
                return float("inf")

    def expect_requests(self, gap: Gap) -> None:
        writes = self.client.writes[self.judged_writes :]
        self.judged_writes += len(writes)
        errors = [f"\n{write}" for write in writes if write.error]
        expect(len(errors) <= self.allowed_errors(gap), f"{len(errors)} of {len(writes)} requests failed:{''.join(errors[:5])}")

    def conclude(self, step: str) -> bool:
        """Prints the faults of the step with the lines of the program, and returns whether it has passed."""
        faults, self.faults = self.faults, []
        if faults:
            report = "\n".join([*faults, "its log in this step:", *logs.excerpt(self.program, self.new_lines())])
            print(f"FAILED {self.program.name}: {step}", *report.splitlines(), sep="\n    ")
        self.judged_lines = Counter(self.log)
        return not faults


def each(subjects: Sequence[Subject], action: Callable[[Subject], object], at_once: int | None = None) -> None:
    """Runs the action for the subjects side by side. A failure becomes a fault of its subject."""
    with ThreadPoolExecutor(at_once or len(subjects)) as pool:
        list(pool.map(lambda subject: subject.attempt(action), subjects))
