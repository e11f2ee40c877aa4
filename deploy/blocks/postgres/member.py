#!/usr/bin/python3
"""Runs one member of a replicated PostgreSQL: etcd, and Patroni, which runs PostgreSQL. Start reading at `serve`.

    member postgres [-c NAME=VALUE...]    runs the member
    member leave                          makes slot 1 the primary and ends failovers, before a return to one server
"""

import os
import pwd
import re
import signal
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Thread
from typing import IO

import database
import etcd
import failover
import group
from repairs import Repair, Repairs

# A running standby stays ready for this long without a primary, which is longer than a failover takes.
FAILOVER_S = 45
# A primary that lacks a standby tries their login this often.
LOGIN_S = 10


def serve(arguments: list[str]) -> None:
    options = database.parse_options(arguments)
    report("starting")
    database.prepare()
    # Only a group that has never run is founded. Each of its two volumes can tell that it has.
    is_founder = group.START != "join" and not etcd.has_data() and not database.belongs_to_group()
    if is_founder:
        database.initialize(arguments)
    become_postgres()
    group.prepare()
    if is_founder:
        database.adopt(arguments)
    report(group.NEW_KEY if group.has_new_key() else "waiting for the etcd of the other members")
    with running(etcd.command([] if is_founder or etcd.has_data() else etcd.join())) as store:
        while not etcd.become_voter():
            pause(store)
        group.accept_key()
        copies = 0
        while True:
            if database.exists():
                database.admit_members(arguments)
                while not failover.publish_settings(arguments):
                    pause(store)
            repairs = Repairs(arguments, copies)
            # Patroni ends first, so that it can hand the role of the primary over.
            with running(failover.command(options), stderr=subprocess.PIPE) as patroni:
                repair = watch(repairs, store, patroni)
                report(repair.value)
                if repair is Repair.GIVE_WAY:
                    give_way(patroni)
            copies = repairs.copies + (repair is Repair.COPY)
            # The primary may have failed while Patroni stopped, and this data may be needed for its successor.
            if repair is Repair.COPY and not database.processes() and database.admits_standbys(repairs.source):
                database.write_durably(database.COPYING, "")
            database.remove_incomplete_copy()


def watch(repairs: Repairs, store: subprocess.Popen, patroni: subprocess.Popen) -> Repair:
    """Reports the role of this member, until a repair needs the end of Patroni."""
    errors = deque(["its log has the reason"], maxlen=1)
    Thread(target=forward_log, args=(patroni.stderr, errors), daemon=True).start()
    ready_until, next_login, requires_standby = 0.0, 0.0, False
    while True:
        status, answer = failover.call("GET", "/primary")
        state, now = failover.state(status, answer), time.monotonic()
        # The password is wrong in a new group, with a new key, and after the import of a dump with all roles.
        if state == "primary" and len(answer.get("replication", [])) < len(group.OTHERS) and now >= next_login:
            next_login = now + LOGIN_S
            if not database.admits_standbys("localhost"):
                database.set_password()
        if state == "standby" and not requires_standby:
            requires_standby = failover.require_standby()
        if state in ("primary", "standby"):
            ready_until = now + FAILOVER_S
        failure = f"{Repair.FAIL.value}: {errors[0]}"
        if state == failover.NO_PRIMARY and now < ready_until:
            report("standby")
        else:
            report(failure if repairs.failed_rounds and answer.get("state") != "running" else state)
        match repairs.due(answer, state, now):
            case None:
                pass
            case Repair.RESTART:
                print(f"member: {Repair.RESTART.value}: {answer['pending_restart_reason']}", flush=True)
                failover.call("POST", "/restart", {"restart_pending": True})
            case Repair.FAIL:
                sys.exit(f"member: {failure}")
            case repair:
                return repair
        pause(store, patroni)


def forward_log(lines: IO[bytes], errors: deque[str]) -> None:
    """Copies the output of Patroni and PostgreSQL, and keeps the errors that can end a server."""
    for line in lines:
        with suppress(OSError):
            os.write(sys.stderr.fileno(), line)
        if found := re.search(rb"(?:FATAL|PANIC):  (?!the database system is)(.*)", line):
            errors.append(found[1].decode(errors="replace"))


def give_way(patroni: subprocess.Popen) -> None:
    """Ends a server that does not react to signals. A working Patroni then releases the role of the primary at once."""
    patroni.terminate()
    database.kill()
    try:
        patroni.wait(10)
    except subprocess.TimeoutExpired:
        os.killpg(patroni.pid, signal.SIGKILL)
    database.kill()


def report(state: str) -> None:
    """Writes the file that the checks in service.yaml read, and logs each change."""
    file, new = group.RUN / "health", group.RUN / "health.new"
    if not file.exists() or file.read_text() != state:
        print(f"member: {state}", flush=True)
        new.write_text(state)
        new.replace(file)


def pause(*programs: subprocess.Popen) -> None:
    time.sleep(1)
    for program in programs:
        if program.poll() is not None:
            sys.exit(f"member: {program.args[0]} has ended with {program.returncode}")


@contextmanager
def running(command: list[str], stderr: int | None = None) -> Iterator[subprocess.Popen]:
    program = subprocess.Popen(command, stderr=stderr, start_new_session=True)
    try:
        yield program
    finally:
        program.terminate()
        program.wait()


def become_postgres() -> None:
    if os.getuid() == 0:
        user = pwd.getpwnam("postgres")
        os.chown(group.RUN / "health", user.pw_uid, user.pw_gid)
        os.initgroups(user.pw_name, user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
        os.environ["HOME"] = user.pw_dir
    os.umask(0o077)
    # It is meant for your own clients, and would replace the password of the members.
    os.environ.pop("PGPASSWORD", None)


def stop(*_: object) -> None:
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    sys.exit(0)


def main() -> None:
    program, arguments = Path(sys.argv[0]).name, sys.argv[1:] or ["postgres"]
    if program in database.COPY_PROGRAMS:
        sys.exit(database.copy(program, sys.argv[1:]))
    if arguments == ["leave"]:
        return failover.leave()
    if arguments[0].startswith("-"):
        arguments.insert(0, "postgres")
    if arguments[0] != "postgres" or not group.SERVICE:
        os.execvp("docker-entrypoint.sh", ["docker-entrypoint.sh", *arguments])
    group.check()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, stop)
    try:
        return serve(arguments[1:])
    except subprocess.CalledProcessError as error:
        sys.exit(f"member: {error}")
    finally:
        database.stop()


if __name__ == "__main__":
    main()
