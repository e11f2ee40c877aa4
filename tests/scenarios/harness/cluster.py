"""Hosts of `tests/host` with a wharf cluster. Everything ends with the private host around them."""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
HOST = REPOSITORY / "tests/host"
HOSTS = (1, 2, 3)
ROLES = ("server", "agent")
PATIENCE_S = 180


class Failure(Exception):
    """A command or a condition did not have the expected result."""


def run(*command, check=True, **options) -> subprocess.CompletedProcess[str]:
    words = [str(word) for word in command]
    options |= {"capture_output": True, "text": True, "timeout": 3 * PATIENCE_S}
    if "input" not in options:
        options["stdin"] = subprocess.DEVNULL
    try:
        result = subprocess.run(words, check=False, **options)
    except subprocess.TimeoutExpired as error:
        raise Failure(f"{error}\n{error.stdout}\n{error.stderr}") from error
    if check and result.returncode != 0:
        raise Failure(f"{' '.join(words)}: exit code {result.returncode}\n{result.stdout}{result.stderr}")
    return result


def expect(condition: object, observed: object) -> None:
    if not condition:
        raise Failure(observed)


def wait_for(what: str, attempt: Callable, patience_s: int = PATIENCE_S, longest_pause_s: float = 2):
    """Repeats the attempt until it raises no failure, and returns its result."""
    began = time.monotonic()
    while True:
        try:
            return attempt()
        except Failure as failure:
            waited = time.monotonic() - began
            expect(waited < patience_s, f"waited {patience_s} s for {what}: {failure}")
            time.sleep(min(0.2 + waited / 4, longest_pause_s))


def program(name: str) -> Path:
    if not (path := shutil.which(name)):
        raise argparse.ArgumentTypeError(f"{name} is not installed")
    return Path(path).absolute()


def enter_private_host(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Restarts the script in a private host unless it is in one, and returns its arguments, with `--wharf`."""
    default = os.environ.get("WHARF_BIN", "wharf")
    parser.add_argument("--wharf", type=program, default=default, help="default: $WHARF_BIN, or wharf")
    arguments = parser.parse_args()
    if "PRIVATE_HOST" not in os.environ:
        script = REPOSITORY / "tests/private-host"
        os.execv(script, [script, sys.executable, *sys.orig_argv[1:]])
    # The user's settings could name another cluster or engine.
    for name in [name for name in os.environ if name.startswith(("WHARF_", "DOCKER_", "COMPOSE_", "XDG_"))]:
        del os.environ[name]
    os.environ["HOME"] = os.environ["TMPDIR"]
    os.umask(0o022)
    sys.stdout.reconfigure(line_buffering=True)
    return arguments


def path_on(host: int, path: str) -> Path:
    return Path(f"/run/hosts/{host}/root{path}")


def address_of(host: int) -> str:
    return f"10.77.0.{10 + host}"


def server_on(host: int) -> str:
    return f"{address_of(host)}:7400"


class Cluster:
    """Each host has a server and an agent. The CLI runs outside of them, as on a workstation."""

    def __init__(self, wharf: Path, hosts: Sequence[int] = HOSTS):
        self.folder = Path(os.environ["TMPDIR"])
        # All hosts can read the copy, and no build replaces it.
        self.program = self.folder / "wharf"
        if not self.program.exists():
            shutil.copy(wharf, self.program)
        self.hosts = list(hosts)
        self.daemons: dict[tuple[int, str], subprocess.Popen] = {}
        for host in hosts:
            run(HOST, "boot", host)
        run(HOST, "on", hosts[0], self.program, "cluster", "init", "--advertise", server_on(hosts[0]))
        self.start(hosts[0], "server")
        wait_for("the first server", lambda: self.wharf("get", "nodes"))
        for host, role in [(host, role) for role in ROLES for host in hosts][1:]:
            self.join(host, role)
        wait_for("the cluster", self.expect_complete)

    def join(self, host: int, role: str, *options: str) -> None:
        token = self.wharf("cluster", "token", "create", "--role", role).stdout.strip()
        run(HOST, "on", host, self.program, "join", *options, "--token", token, server_on(self.hosts[0]))
        self.start(host, role)

    def add(self, host: int) -> None:
        run(HOST, "boot", host)
        self.hosts.append(host)
        for role in ROLES:
            self.join(host, role)
        wait_for("the cluster", self.expect_complete)

    def wharf(self, *words, host: int | None = None, **options) -> subprocess.CompletedProcess[str]:
        socket = str(path_on(host or self.hosts[0], "/run/wharf/wharf.sock"))
        return run(self.program, *words, env=os.environ | {"WHARF_SOCKET": socket}, **options)

    def get(self, kind: str, namespace: str) -> list[dict]:
        return json.loads(self.wharf("get", kind, "-n", namespace, "-o", "json").stdout)

    def problems(self, host: int | None = None) -> list[dict]:
        result = self.wharf("status", "-o", "json", host=host, check=False)
        expect(result.returncode in (0, 12, 13), f"wharf status: exit code {result.returncode}\n{result.stderr}")
        return json.loads(result.stdout)

    def leader(self, host: int | None = None) -> int:
        leader = json.loads(self.wharf("cluster", "status", "-o", "json", host=host).stdout)["leader"]
        expect(leader, "no leader")
        return int(leader.removeprefix("host-"))

    def events(self, host: int | None = None) -> list[str]:
        """Returns the timeline, the oldest event first."""
        events = self.wharf("events", "-A", "--timeline", "--since", "24h", "-o", "json", host=host)
        return [event["what"] for event in json.loads(events.stdout)]

    def start(self, host: int, role: str, *variables: str) -> None:
        with open(self.folder / f"{role}-{host}.log", "a") as log:
            command = [HOST, "on", str(host), "env", *variables, self.program, role]
            self.daemons[host, role] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def expect_complete(self) -> None:
        for words, cell in [(["cluster", "members"], "voter"), (["get", "nodes"], "ready")]:
            table = self.wharf(*words).stdout
            expect(sum(cell in row.split() for row in table.splitlines()) == len(self.hosts), table)

    def drain(self, host: int) -> None:
        """Empties a node, and opens it again. The deadline stops the services whose data is there."""
        self.wharf("node", "drain", f"host-{host}", "--deadline", "5s", "--wait", "--timeout", f"{PATIENCE_S}s")
        self.wharf("node", "uncordon", f"host-{host}")

    def reboot(self, host: int) -> None:
        self.shut_down(host)
        self.switch_on(host)
        wait_for("the cluster", self.expect_complete)

    def shut_down(self, host: int) -> None:
        """Stops the containers and daemons as the systemd units do, and switches the host off."""
        for role, request in [("agent", signal.SIGPWR), ("server", signal.SIGTERM)]:
            self.daemons[host, role].send_signal(request)
            self.daemons[host, role].wait(PATIENCE_S)
        self.switch_off(host)

    def cut_power(self, host: int) -> None:
        """Syncs the disk, ends all processes at once, and boots again."""
        self.switch_off(host)
        self.switch_on(host)
        wait_for("the cluster", self.expect_complete)

    def switch_off(self, host: int) -> None:
        run(HOST, "on", host, "sync", "--file-system", "/")
        run(HOST, "off", host)
        for role in ROLES:
            self.daemons[host, role].wait()

    def switch_on(self, host: int) -> None:
        run(HOST, "boot", host)
        for role in ROLES:
            self.start(host, role)

    def expect_idle_backups(self) -> None:
        """Fails while a backup or a restore waits, runs or has failed."""
        subjects = json.loads(self.wharf("backup", "status", "-o", "json").stdout)
        expect(all(subject["state"] in ("ok", "no backup", "excluded") for subject in subjects), subjects)

    def print_logs(self) -> None:
        for log in sorted(self.folder.glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-8:], sep="\n")
