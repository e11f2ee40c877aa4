"""Takes the host with the data from projects that have `failover`: WordPress, and one with SQLite, uploads and Redis.

It fails if a program runs on two hosts, if a database is damaged, if a row lacks its upload, if more is lost than stated,
if a person is needed although the backup was recent, or if a receiver misses a change. It prints the loss and the gap of
each round. Of 15 seeds, the last two have the default times.
Needs root and `tests/prepare tools backups redis`, and without --small `wordpress`.
"""

import argparse
import contextlib
import json
import os
import random
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from enum import Enum, auto
from functools import partial
from signal import SIGCONT, SIGSTOP

from scenarios.failover.failover import (
    install_stand_ins,
    partition,
    power_loss,
    pulled_cable,
    switch_off,
)
from scenarios.failover.stateful import Blog, Notes, Project, Watch, Write, processes
from scenarios.harness.bucket import URL, Bucket, Outage
from scenarios.harness.cluster import (
    HOST,
    HOSTS,
    PATIENCE_S,
    Cluster,
    Failure,
    enter_private_host,
    expect,
    path_on,
    run,
    wait_for,
)
from scenarios.outages.shop import Receiver

# Each is both the waiting time and the limit for the age of a backup.
SHORT_S, MEDIUM_S, DEFAULT_S = 30, 60, 300
# The times count from the last contact, which can precede a fault by this much.
HEARTBEAT_S = 5
# More than the time after which a restore without progress counts as failed.
STALL_S = 80
# Three times the usual lease.
HICCUP_S = 45


class Backups(Enum):
    WORK = auto()
    ARE_RUNNING = auto()
    FAIL_AT_THE_RESTORE = auto()
    ARE_TOO_OLD = auto()


@contextlib.contextmanager
def failing_disk(trial: "Trial", host: int) -> Iterator[None]:
    """The only disk of a host answers EIO, until the host has been switched off."""
    run("xfs_io", "-x", "-c", "shutdown", f"{path_on(host, '')}/")
    yield
    switch_off(trial.cluster, host)
    trial.cluster.switch_on(host)


@contextlib.contextmanager
def death_in_reboot(trial: "Trial", host: int) -> Iterator[None]:
    with ThreadPoolExecutor() as pool:
        command = pool.submit(trial.cluster.wharf, "host", "reboot", "--yes", f"host-{host}")
        wait_for("the reboot", lambda: expect(command.done() or path_on(host, "/run/halted").exists(), "none"))
        if command.done():
            raise Failure(f"no reboot: {command.result()}")
        trial.cluster.shut_down(host)
        try:
            yield
        finally:
            trial.cluster.switch_on(host)
        command.result()


@contextlib.contextmanager
def brief_return(trial: "Trial", host: int) -> Iterator[None]:
    """The host is off for most of the waiting time, and dies again before its next backup."""
    cluster = trial.cluster
    with trial.bucket.failing(Outage.UNAVAILABLE, [host]):
        with power_loss(trial, host):
            time.sleep(trial.limit_s * 0.75)
        wait_for("the return", cluster.expect_complete)
        time.sleep(HEARTBEAT_S)
        switch_off(cluster, host)
    yield
    cluster.switch_on(host)


ROUNDS = [(fault, backups) for backups in Backups for fault in (power_loss, partition)]
ROUNDS += [(pulled_cable, Backups.ARE_RUNNING), (failing_disk, Backups.ARE_RUNNING)]
ROUNDS += [(fault, Backups.WORK) for fault in (failing_disk, death_in_reboot, brief_return)]
WITH_DEFAULT_TIMES = [(power_loss, Backups.WORK), (partition, Backups.WORK)]


class Trial:
    def __init__(self, cluster: Cluster, projects: list[Project], megabytes: int):
        self.cluster, self.projects, self.notes = cluster, projects, projects[0]
        self.bucket = Bucket(cluster.folder)
        self.patience_s = PATIENCE_S + megabytes
        self.limit_s = 0
        self.faults: list[str] = []
        self.failovers = 0
        self.notes.load_images()
        self.expect_refusal("wharf backup setup")
        cluster.wharf("backup", "setup", URL)
        self.expect_refusal("three servers")
        for host in HOSTS[1:]:
            cluster.add(host)
        for project in projects:
            project.load_images()
        self.receiver = Receiver(cluster, "team")
        install_stand_ins(cluster)
        os.environ["PATH"] = f"{cluster.folder}:{os.environ['PATH']}"

    def expect_refusal(self, reason: str) -> None:
        result = self.notes.deploy(True, check=False)
        self.note(result.returncode != 0 and reason in result.stderr, f"no refusal with `{reason}`: {result}")

    def note(self, condition: object, fault: str) -> None:
        """Records a fault after which the rounds can continue."""
        if not condition:
            print(f"FAULT: {fault}")
            self.faults.append(fault)

    def open(self, limit_s: int, megabytes: int) -> None:
        self.set_times(limit_s)
        self.notes.sh("web", f"head -c {megabytes}MB /dev/urandom >/uploads/ballast; sync /uploads/ballast")
        for project in self.projects:
            project.open()
        self.cluster.wharf("backup", "now")
        self.watch = Watch(self.projects)

    def set_times(self, limit_s: int) -> None:
        if limit_s != self.limit_s:
            self.limit_s = limit_s
            for project in self.projects:
                project.deploy(limit_s == DEFAULT_S or {"after": f"{limit_s}s", "maxBackupAge": f"{limit_s}s"})

    def settle(self) -> None:
        """Waits until all hosts serve, and `host loss` promises each project a failover."""
        began = time.monotonic()

        def check(project: Project) -> None:
            for host in HOSTS:
                project.first_write(began, [host])
            output = self.cluster.wharf("host", "loss", f"host-{project.host()}", "-o", "json", check=False).stdout
            costs = [cost for cost in json.loads(output)[0]["costs"] if cost["name"].startswith(f"{project.name}/")]
            ages = [cost["backupAgeMs"] for cost in costs if cost["type"] == "data-lost"]
            expect(ages and all(age is not None and age < self.limit_s * 700 for age in ages), costs)
            expect(sum("and a restore of" in cost["text"] for cost in costs) == len(project.services), costs)

        wait_for("the cluster", self.cluster.expect_complete)
        wait_for("protected projects", lambda: [check(project) for project in self.projects], self.patience_s)

    def avoid(self, host: int) -> list[int]:
        """Sends later commands to another host, and returns all others."""
        self.cluster.hosts.sort(key=lambda other: other == host)
        return self.cluster.hosts[:-1]

    def lost_writes(self, project: Project) -> list[Write]:
        """Checks the data, and returns the acknowledged writes that it lacks. Later calls do not return them again."""
        acknowledged = list(project.writes)
        rows, complete = wait_for(f"an intact database of {project.name}", project.stored)
        self.note(rows <= complete, f"rows of {project.name} lack their other parts: {sorted(rows - complete)}")
        self.note(not self.watch.doubles, f"two writers: {self.watch.doubles}")
        self.watch.doubles.clear()
        lost = [write for write in acknowledged if write.key not in rows]
        for write in lost:
            project.writes.remove(write)
        return lost

    def play_hiccups(self) -> None:
        """Faults that are shorter than the waiting time move nothing, and stop nothing on a host that stays on."""
        self.settle()
        host, copies = self.notes.host(), [project.copies() for project in self.projects]
        stalls = {"a stalled agent": [(host, "agent")], "a lost quorum": [(other, "server") for other in self.avoid(host)]}
        for title, daemons in stalls.items():
            before = processes(self.watch.programs)
            for daemon in daemons:
                self.cluster.daemons[daemon].send_signal(SIGSTOP)
            time.sleep(HICCUP_S)
            for daemon in daemons:
                self.cluster.daemons[daemon].send_signal(SIGCONT)
            self.expect_unchanged(title, copies)
            after = processes(self.watch.programs)
            self.note(all(before[name] & after[name] for name in before), f"{title} has stopped one of {before}: {after}")
        self.cluster.shut_down(host)
        time.sleep(HICCUP_S)
        self.cluster.switch_on(host)
        self.expect_unchanged("a reboot", copies)

    def expect_unchanged(self, title: str, copies: list[dict]) -> None:
        self.settle()
        self.note(copies == [project.copies() for project in self.projects], f"{title} has moved one of {copies}")
        for project in self.projects:
            self.note(not (lost := self.lost_writes(project)), f"{title} has lost {lost}")
        print(f"{time.strftime('%X')} checked the projects after {title}")

    def play_round(self, seed: int) -> None:
        chance, (fault, backups) = random.Random(seed), (ROUNDS + WITH_DEFAULT_TIMES)[seed % 15]
        self.set_times(limit_of(seed))
        self.settle()
        host = chance.choice(self.projects).host()
        hit, others = [project for project in self.projects if project.host() == host], self.avoid(host)
        names = " and ".join(project.name for project in hit)
        print(f"{time.strftime('%X')} round {seed}: {fault.__name__} of host-{host} with {names}; backups {backups.name}")
        time.sleep(chance.uniform(0, self.limit_s * 0.4))
        earlier_notices = len(self.receiver.notices)
        with contextlib.ExitStack() as outage, contextlib.ExitStack() as absence:
            if backups is Backups.ARE_RUNNING:
                self.bucket.await_uploads(host, chance.randint(1, 3))
            elif backups is Backups.ARE_TOO_OLD:
                outage.enter_context(self.bucket.failing(Outage.UNAVAILABLE, HOSTS))
                time.sleep(self.limit_s + 2 * HEARTBEAT_S)
                wait_for("a warning", partial(self.expect_problem, self.notes, "would not fail over", "maxBackupAge"))
            elif backups is Backups.FAIL_AT_THE_RESTORE:
                outage.enter_context(self.bucket.failing(Outage.UNAVAILABLE, others))
            began = time.monotonic()
            absence.enter_context(fault(self, host))
            cut = time.monotonic()
            if backups is Backups.FAIL_AT_THE_RESTORE:
                time.sleep(self.limit_s + STALL_S)
            outage.close()
            waiting = [project for project in hit if self.keeps_waiting(project, cut, others)]
            self.note(backups is not Backups.ARE_TOO_OLD or waiting == hit, "a backup beyond the limit was restored")
            self.failovers += len(hit) - len(waiting)
            for project in hit:
                failures = ["stuck"] if backups is Backups.FAIL_AT_THE_RESTORE else []
                states = ["stuck"] if project in waiting else ["waiting", *failures, "recovered"]
                print("  messages:", wait_for("messages", partial(self.expect_messages, project, states, earlier_notices)))
            is_removed = bool(waiting) and fault is power_loss
            if is_removed:
                self.cluster.wharf("backup", "recover-host", f"host-{host}", "--yes")
                absence.pop_all()
                self.rejoin(host)
            healed = time.monotonic()
        self.settle()
        for project in self.projects:
            lost = self.lost_writes(project)
            if project not in hit or (project in waiting and not is_removed) or fault is death_in_reboot:
                self.note(not lost, f"{project.name} should have lost nothing, but lacks {lost}")
                continue
            resumed = project.first_write(cut, others)
            # Only the old writer can have answered the others.
            new = [write for write in lost if write.sent > resumed.answered or (write.sent > cut and write.host != host)]
            self.note(not new, f"{project.name} has lost writes from after its failover: {new}")
            before_s = max([0, *(began - write.answered for write in lost)])
            after_s = max([0, *(write.sent - cut for write in lost)])
            gap_s = resumed.answered - cut - self.limit_s
            loss = f"{len(lost)} writes, from {before_s:.0f} s before the fault to {after_s:.0f} s after it"
            print(f"  {project.name} has lost {loss}, and resumed {gap_s:.0f} s after the waiting time")
            if project not in waiting:
                self.note(before_s <= self.limit_s + HEARTBEAT_S and after_s <= self.limit_s + HEARTBEAT_S, f"lost {loss}")
                self.note(-HEARTBEAT_S <= gap_s and resumed.answered < healed, f"{project.name} has not waited")
            if project is self.notes and lost and not is_removed:
                self.fetch_upload(host, lost[-1].key)

    def expect_problem(self, project: Project, *words: str) -> str:
        problems = [it["problem"] for it in self.cluster.problems() if it["metadata"].get("namespace") == project.name]
        found = [problem for problem in problems if all(word in problem for word in words)]
        expect(found, problems)
        return found[0]

    def expect_messages(self, project: Project, states: list[str], earlier: int) -> list[str]:
        """Returns the states of a project of which the receiver has heard after some notices."""
        begun = [notice for notice in self.receiver.notices[earlier:] if notice["event"] == "problem.began"]
        kinds = [notice["problem"]["kind"] for notice in begun if notice["subject"] == f"project {project.name}"]
        heard = [kind.removeprefix("failover-") for kind in kinds]
        expect(set(states) <= set(heard) and heard[-1] == states[-1], f"{states} are not all among {begun}")
        return heard

    def keeps_waiting(self, project: Project, cut: float, others: list[int]) -> bool:
        """Waits until a project accepts writes again, or until `wharf status` says that its backup is too old."""

        def outcome() -> str | None:
            with contextlib.suppress(Failure):
                project.first_write(cut, others)
                return None
            return self.expect_problem(project, "keeps waiting", "maxBackupAge", "wharf backup recover-host")

        time.sleep(max(0, cut + self.limit_s - time.monotonic()))
        if problem := wait_for(f"the failover of {project.name}", outcome, self.patience_s):
            volumes = json.loads(self.cluster.wharf("volume", "ls", "-n", project.name, "-o", "json").stdout)
            oldest = min(datetime.fromisoformat(volume["backedUpAt"]).timestamp() for volume in volumes)
            age_s = time.time() - oldest - (time.monotonic() - cut)
            print(f"  {project.name} waits with a backup of {age_s:.0f} s before the fault: {problem}")
            self.note(age_s > self.limit_s - HEARTBEAT_S, f"{project.name} waits although its backup is recent")
        return problem is not None

    def rejoin(self, host: int) -> None:
        run(HOST, "boot", host)
        run(HOST, "on", host, "rm", "-r", "/var/lib/wharf/server")
        self.cluster.join(host, "server")
        self.cluster.join(host, "agent", "--again")

    def fetch_upload(self, host: int, key: str) -> None:
        """Takes a lost upload from the copy of the host that has returned."""
        volume = json.loads(self.cluster.wharf("volume", "describe", "notes/uploads", "-o", "json").stdout)
        copy = [copy["id"] for copy in volume["earlierCopies"] if copy["node"] == f"host-{host}"][-1]
        file = self.cluster.folder / "fetched" / f"{key}.txt"
        result = self.cluster.wharf("volume", "cp", "notes/uploads", file.name, file.parent, "--copy", copy, check=False)
        self.note(file.exists() and file.read_text() == key, f"{file.name} was not fetched: {result}")
        print(f"  asked copy {copy} for {file.name}")

    def print_state(self) -> None:
        for command in ["status", "get replicas -A", "volume ls -A", "backup status", "events -A --timeline --since 10m"]:
            print(self.cluster.wharf(*command.split(), check=False).stdout)
        self.cluster.print_logs()


def limit_of(seed: int) -> int:
    if seed % 15 >= len(ROUNDS):
        return DEFAULT_S
    # The seconds around each loss of power count as age.
    return MEDIUM_S if ROUNDS[seed % 15][0] is brief_return else SHORT_S


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=15, help="default: 15")
    parser.add_argument("--first", type=int, default=0, help="the seed of the first round")
    parser.add_argument("--data", type=int, default=100, metavar="MEGABYTES", help="a further upload; default: 100")
    parser.add_argument("--small", action="store_true", help="without WordPress")
    parser.add_argument("--hiccups", action="store_true", help="end with a stalled agent, a lost quorum and a reboot")
    arguments = enter_private_host(parser)
    cluster = Cluster(arguments.wharf, HOSTS[:1])
    trial = Trial(cluster, [Notes(cluster)] if arguments.small else [Notes(cluster), Blog(cluster)], arguments.data)
    try:
        trial.open(limit_of(arguments.first), arguments.data)
        for seed in range(arguments.first, arguments.first + arguments.rounds):
            trial.play_round(seed)
        if arguments.hiccups:
            trial.set_times(DEFAULT_S)
            trial.play_hiccups()
        expect(trial.failovers or not arguments.rounds, "no project has failed over by itself")
        expect(not trial.faults, "\n".join(trial.faults))
    except Failure as failure:
        trial.print_state()
        sys.exit(f"FAILED: {failure}")
    print(f"{arguments.rounds} rounds, {trial.failovers} failovers without a person")
