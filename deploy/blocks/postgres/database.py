"""The data directory of this member. It keeps the place and the layout that the official image gives it."""

import os
import re
import shutil
import socket
import struct
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import group
import psutil

FOLDER = Path(os.environ["PGDATA"])
PORT = os.environ.get("PGPORT", "5432")
SOCKETS = "/var/run/postgresql"
# The members have a role and a database of this name, so yours can be renamed, and their passwords changed.
ROLE = "wharf_member"
PASSWORD = group.secret("password").hex()
RULES = f"local all,replication {ROLE} trust\nhost all,replication {ROLE} all scram-sha-256\n"
# Patroni runs these through `copy`.
COPY_PROGRAMS = ("pg_basebackup", "pg_rewind")
COPYING = group.STATE / "copying"
# The id of the group that has this data. Standbys get the file with their copy.
GROUP_FILE = FOLDER / "wharf_group"
ALPINE_USER = 70
# The message SSLRequest of PostgreSQL's protocol, which is answered without a login.
GREETING = struct.pack("!ii", 8, 80877103)


def exists() -> bool:
    return (FOLDER / "PG_VERSION").exists()


def belongs_to_group() -> bool:
    return GROUP_FILE.exists() and GROUP_FILE.read_text() == group.ID


def parse_options(arguments: list[str]) -> dict[str, str]:
    """Returns the settings in the arguments of `postgres`."""
    options = {}
    words = iter(arguments)
    for word in words:
        found = re.fullmatch(r"(?:-c|--) *([\w.-]+)=(.*)", word + next(words, "") if word == "-c" else word, re.DOTALL)
        if not found:
            sys.exit(f"member: cannot pass `{word}` to PostgreSQL; write each option as `-c NAME=VALUE`")
        options[found[1].lower().replace("-", "_")] = found[2]
    if options.get("port", PORT) != PORT:
        sys.exit("member: set the port with the variable PGPORT instead of `-c port`")
    return options


def prepare() -> None:
    """Removes what a loss of power has left, and refuses data that this member must not run."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    remove_incomplete_copy()
    if exists():
        check_data()
    elif os.getuid() == 0:
        shutil.chown(FOLDER, "postgres", "postgres")
    if os.getuid() in (0, FOLDER.stat().st_uid):
        FOLDER.chmod(0o700)
    # The process ids in these files can belong to etcd now.
    for lock in [FOLDER / "postmaster.pid", *Path(SOCKETS).glob(".s.PGSQL.*.lock")]:
        lock.unlink(missing_ok=True)


def remove_incomplete_copy() -> None:
    if COPYING.exists():
        print("member: removing an incomplete copy of the primary's data", flush=True)
        subprocess.run(["find", FOLDER, "-mindepth", "1", "-delete"], check=True)
        subprocess.run(["sync", "--file-system", FOLDER], check=True)
        COPYING.unlink()


def check_data() -> None:
    guide = '"Upgrade to a new major version" in the guide "Survive the loss of a host"'
    version, major = (FOLDER / "PG_VERSION").read_text().strip(), os.environ["PG_MAJOR"]
    if version != major:
        sys.exit(
            f"member: {FOLDER} has data of PostgreSQL {version}, not {major}; set BASE to postgres:{version}, "
            f"or follow {guide}"
        )
    if (FOLDER / "PG_VERSION").stat().st_uid == ALPINE_USER != os.getuid():
        sys.exit(
            f"member: {FOLDER} has data of an Alpine image, which sorts text differently, so its indexes would give "
            f"wrong results here; move it with a dump, as in {guide}"
        )
    if group.START == "join" and not belongs_to_group():
        sys.exit(f"member: {FOLDER} has data that is not from this group; `wharf volume empty` sets it aside")


def initialize(arguments: list[str]) -> None:
    """Lets the official image create the database and run the scripts in /docker-entrypoint-initdb.d, if there is none."""
    if group.START == "restored" and not exists():
        sys.exit(f"member: the restored volume has no database in {FOLDER}; restore another backup")
    subprocess.run(["docker-ensure-initdb.sh", "postgres", *arguments], check=True)


def adopt(arguments: list[str]) -> None:
    """Gives the data of a single server, or of a backup, the role and the database of the members."""

    def run(statement: str) -> str:
        command = ["postgres", "--single", *arguments, "-c", "exit_on_error=on", "template1"]
        return subprocess.run(command, input=statement, stdout=subprocess.PIPE, text=True, check=True).stdout

    # The backup can be that of a standby.
    (FOLDER / "standby.signal").unlink(missing_ok=True)
    if ROLE not in run("SELECT rolname FROM pg_roles"):
        run(f"CREATE ROLE {ROLE} LOGIN SUPERUSER REPLICATION")
    if ROLE not in run("SELECT datname FROM pg_database"):
        # As an owner, the role survives the import of a dump that drops all roles.
        run(f"CREATE DATABASE {ROLE} OWNER {ROLE} TEMPLATE template0")
    # The image and your scripts change files such as postgresql.conf without a sync.
    subprocess.run(["sync", "--file-system", FOLDER], check=True)


def admit_members(arguments: list[str]) -> None:
    """Lets the members log in, and marks the data as theirs."""
    rules = Path(setting("hba_file", arguments))
    if RULES not in (text := rules.read_text()):
        try:
            write_durably(rules, RULES + text)
        except OSError as error:
            sys.exit(f"member: cannot change {rules}: {error.strerror}; put these lines at its top:\n{RULES}")
    if not belongs_to_group():
        write_durably(GROUP_FILE, group.ID)


def setting(name: str, arguments: list[str]) -> str:
    """Returns the value that a single server would have, from its files and its arguments."""
    return subprocess.check_output(["postgres", "-C", name, *arguments], text=True).strip()


def admits_standbys(host: str) -> bool:
    """Whether a server accepts the login with which standbys copy and follow it."""
    login = f"host={host} port={PORT} user={ROLE} replication=true connect_timeout=2"
    command = ["timeout", "5", "psql", "--no-psqlrc", login, "--command", "IDENTIFY_SYSTEM"]
    variables = os.environ | {"PGPASSWORD": PASSWORD}
    return subprocess.run(command, env=variables, capture_output=True, check=False).returncode == 0


def set_password() -> None:
    """Sets the password of the members on the primary."""
    options = "-c synchronous_commit=local -c password_encryption=scram-sha-256"
    login = f"host={SOCKETS} port={PORT} user={ROLE} dbname={ROLE} options='{options}'"
    # Without a terminal, psql reads the password twice from its input. It sends only a hash, so no log can have it.
    command = ["setsid", "--wait", "timeout", "5", "psql", "--no-psqlrc", login, "--command", r"\password"]
    subprocess.run(command, input=f"{PASSWORD}\n" * 2, text=True, capture_output=True, check=False)


def hangs() -> bool:
    """Whether the postmaster listens, but does not answer. Patroni misses that, because it keeps its connection."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(3)
        try:
            connection.connect(f"{SOCKETS}/.s.PGSQL.{PORT}")
            connection.sendall(GREETING)
            connection.recv(1)
        except OSError as error:
            return isinstance(error, TimeoutError | BlockingIOError)
    return False


def processes() -> list[psutil.Process]:
    return [it for it in psutil.process_iter(["name", "cmdline"]) if it.info["name"] == "postgres" and it.info["cmdline"]]


def is_in_use() -> bool:
    return COPYING.exists() or bool(processes())


def replayed_file() -> str | None:
    """Returns the file of the log that a starting server replays or waits for."""
    titles = "\n".join(" ".join(it.info["cmdline"]) for it in processes())
    found = re.search(r"startup .*\b([0-9A-F]{24})", titles)
    return found and found[1]


def kill() -> None:
    for process in processes():
        with suppress(psutil.NoSuchProcess):
            process.kill()


def copy(program: str, arguments: list[str]) -> int:
    """Runs a program that overwrites the data. If it is interrupted, the next start removes the remains."""
    if arguments == ["--help"]:
        os.execvp(program, [program, *arguments])
    write_durably(COPYING, "")
    code = subprocess.call([program, *arguments])
    COPYING.unlink()
    subprocess.run(["sync", COPYING.parent], check=True)
    return code


def stop() -> None:
    """Stops a server that Patroni has left running, as it does after `member leave`."""
    if (FOLDER / "postmaster.pid").exists():
        subprocess.run(["pg_ctl", "stop", "--mode", "fast"], check=False)
    # Patroni starts each server as a standby. If the group is never founded, a single server returns to this data.
    if group.START == "first":
        (FOLDER / "standby.signal").unlink(missing_ok=True)


def write_durably(path: Path, text: str) -> None:
    new = path.with_name(f"{path.name}.new")
    new.write_text(text)
    subprocess.run(["sync", new], check=True)
    new.replace(path)
    subprocess.run(["sync", path.parent], check=True)
