#!/usr/bin/python3
"""Runs one member of a replicated PostgreSQL: etcd, and Patroni, which runs PostgreSQL. Start reading at `serve`.

    member postgres [-c NAME=VALUE...]    runs the member
    member leave                          makes slot 1 the primary and ends failovers, before a return to one server
"""

import os
import pwd
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import database
import etcd
import failover
import group

# A running standby stays ready for this long without a primary, which is longer than a failover takes.
FAILOVER_S = 45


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
        if database.exists():
            database.admit_members(arguments)
            while not failover.publish_settings(arguments):
                pause(store)
        # Patroni ends first, so that it can hand the role of the primary over.
        with running(failover.command(options)) as patroni:
            watch(store, patroni)


def watch(*programs: subprocess.Popen) -> None:
    """Reports the role of this member, until a program ends."""
    ready_until = 0.0
    # These steps follow once when the member first has the role. They are repeated if they fail.
    first_steps = {"primary": database.set_password, "standby": failover.require_standby}
    while True:
        state = failover.state()
        if state in first_steps and first_steps[state]():
            del first_steps[state]
        if state in ("primary", "standby"):
            ready_until = time.monotonic() + FAILOVER_S
        elif state == failover.NO_PRIMARY and time.monotonic() < ready_until:
            state = "standby"
        report(state)
        pause(*programs)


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
def running(command: list[str]) -> Iterator[subprocess.Popen]:
    program = subprocess.Popen(command, start_new_session=True)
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
