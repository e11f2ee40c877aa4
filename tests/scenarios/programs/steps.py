"""The steps of the life of a program. Each acts on all its programs, and states what they must then have logged."""

import json
import signal
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from scenarios.harness.cluster import HOST, PATIENCE_S, Cluster, expect, run, wait_for
from scenarios.programs import pipelines
from scenarios.programs.program import Entrance, Event, Program
from scenarios.programs.subjects import Gap, Subject, each

FIRST_HOST, SECOND_HOST = 1, 2
# Beside more starts on two processors, a program can be too slow to stop within its grace period.
RESTARTS_AT_ONCE = 5
RESTART = (Event.STOP, Event.START)
# A backup has the files of a running program.
RESTORE = (*RESTART, Event.RECOVERY)


class Step(NamedTuple):
    name: str
    act: Callable[[Sequence[Subject]], None]
    events: Sequence[Event]
    gap: Gap
    applies_to: Callable[[Program], bool] = lambda _: True


def for_each(action: Callable[[Subject], None]) -> Callable[[Sequence[Subject]], None]:
    return partial(each, action=action)


def in_turns(action: Callable[[Subject], None]) -> Callable[[Sequence[Subject]], None]:
    """Like `for_each`, for an action that restarts a program. Its turn lasts until it answers again."""

    def take_turn(subject: Subject) -> None:
        action(subject)
        subject.await_answers()

    return partial(each, action=take_turn, at_once=RESTARTS_AT_ONCE)


def start(subject: Subject) -> None:
    subject.project.up()


def deploy(subject: Subject) -> None:
    subject.project.extend("environment", {"RELEASE": "2"})
    subject.project.up()


def restart(subject: Subject) -> None:
    subject.project.compose("restart")


def reload(subject: Subject) -> None:
    subject.project.compose("kill", "--signal", subject.program.reload_signal)


def stop_and_start(subject: Subject) -> None:
    subject.project.compose("stop")
    subject.project.compose("start")


def interrupt_exec(subject: Subject) -> None:
    command = pipelines.Exec(subject.project)
    command.await_start()
    command.interrupt()
    command.await_end()


def restart_agent(cluster: Cluster, request: signal.Signals, subjects: Sequence[Subject]) -> None:
    commands = {subject: pipelines.Exec(subject.project) for subject in subjects}
    each(subjects, lambda subject: commands[subject].await_start())
    agent = cluster.daemons[FIRST_HOST, "agent"]
    agent.send_signal(request)
    agent.wait(PATIENCE_S)
    cluster.start(FIRST_HOST, "agent")
    each(subjects, lambda subject: wait_for("the new agent", partial(subject.project.shell, "true")))
    each(subjects, lambda subject: commands[subject].await_end())


def move(cluster: Cluster, subjects: Sequence[Subject]) -> None:
    """Drains the first host to a new one. Clients keep calling the first."""
    run(HOST, "boot", SECOND_HOST)
    cluster.join(SECOND_HOST, "agent")

    def expect_both_nodes() -> None:
        nodes = json.loads(cluster.wharf("get", "nodes", "-o", "json").stdout)
        expect([node["state"] for node in nodes] == ["ready"] * 2, nodes)

    def expect_moved(subject: Subject) -> None:
        nodes = [replica["node"] for replica in subject.project.replicas()]
        expect(nodes == [f"host-{SECOND_HOST}"], f"it runs on {nodes}")

    wait_for("the second node", expect_both_nodes)
    cluster.wharf("node", "drain", f"host-{FIRST_HOST}", "--move-volumes", "--wait", "--timeout", f"{2 * PATIENCE_S}s")
    each(subjects, expect_moved)


def back_up_and_restore(cluster: Cluster, subjects: Sequence[Subject]) -> None:
    destination = cluster.folder / "backups"
    destination.mkdir()
    cluster.wharf("backup", "setup", destination)
    each(subjects, return_to_backup)


def return_to_backup(subject: Subject) -> None:
    project, client = subject.project, subject.client
    backup_began = time.time()
    project.wharf("backup", "now")
    backup_ended = time.time()
    subject.judge([], Gap.NONE)
    newer = client.acknowledged(after=backup_ended)
    project.wharf("backup", "restore", *project.document["volumes"], "--yes")
    restored = time.time()
    client.await_answers()
    if subject.program.read:
        subject.excused |= {write.item for write in client.writes if write.ended > backup_began and write.began < restored}
        kept = newer & subject.stored_items()
        expect(not kept, f"the restore has kept {sorted(kept)}, which are newer than the backup")


def sleep_and_wake(subjects: Sequence[Subject]) -> None:
    each(subjects, fall_asleep)
    in_turns(lambda subject: subject.client.resume())(subjects)


def fall_asleep(subject: Subject) -> None:
    def expect_asleep() -> None:
        table = subject.project.wharf("get", "replicas")
        expect("asleep" in table, table)

    subject.project.extend("x-wharf", {"sleepAfter": "10s"})
    subject.project.up()
    subject.client.pause()
    wait_for("its sleep", expect_asleep)


def add_check(subject: Subject) -> None:
    subject.project.extend("x-wharf", {"sleepAfter": None})
    subject.project.extend("healthcheck", pipelines.healthcheck(subject.program.port))
    subject.project.up()


def time_out_checks(subject: Subject) -> None:
    pipelines.let_checks_time_out(subject.project)


FIRST_START = Step("first start", for_each(start), [Event.INITIALIZATION, Event.START], Gap.OUTAGE)
RELOAD = Step("reload", for_each(reload), [Event.RELOAD], Gap.NONE, lambda program: program.reload_signal is not None)
STOP = Step("stop and start", in_turns(stop_and_start), RESTART, Gap.OUTAGE)


def steps_under_docker() -> list[Step]:
    """Returns the steps that Docker has too, and after which it still has the log."""
    return [FIRST_START, Step("restart", in_turns(restart), RESTART, Gap.OUTAGE), RELOAD, STOP]


def steps_under_wharf(cluster: Cluster) -> list[Step]:
    """The health check comes last, because the official images have none."""
    return [
        FIRST_START,
        Step("deploy", in_turns(deploy), RESTART, Gap.PLANNED),
        Step("restart", in_turns(restart), RESTART, Gap.PLANNED),
        RELOAD,
        STOP,
        Step("interrupted exec", for_each(interrupt_exec), [], Gap.NONE),
        Step("restart of the agent during an exec", partial(restart_agent, cluster, signal.SIGTERM), [], Gap.NONE),
        Step("crash of the agent during an exec", partial(restart_agent, cluster, signal.SIGKILL), [], Gap.NONE),
        Step("move", partial(move, cluster), RESTART, Gap.PLANNED),
        Step("backup and restore", partial(back_up_and_restore, cluster), RESTORE, Gap.PLANNED, Program.has_volume),
        # A worker sleeps only with a site.
        Step("sleep and wake", sleep_and_wake, RESTART, Gap.WAKE, lambda program: program.entrance is not Entrance.QUEUE),
        Step("deploy of a check", in_turns(add_check), RESTART, Gap.PLANNED),
        Step("checks that time out", for_each(time_out_checks), [], Gap.NONE),
    ]
