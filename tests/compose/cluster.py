"""Three hosts of `tests/host` with a wharf cluster. Everything ends with the private host around them."""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
HOST = REPOSITORY / "tests/host"
HOSTS = (1, 2, 3)
FIRST_SERVER = "10.77.0.11:7400"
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


def wait_for(what: str, attempt: Callable):
    """Repeats the attempt until it raises no failure, and returns its result."""
    began = time.monotonic()
    while True:
        try:
            return attempt()
        except Failure as failure:
            waited = time.monotonic() - began
            expect(waited < PATIENCE_S, f"waited {PATIENCE_S} s for {what}: {failure}")
            time.sleep(min(0.2 + waited / 4, 2))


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
        os.execv(script, [script, sys.executable, "-B", *sys.argv])
    # The user's settings could name another cluster or engine.
    for name in [name for name in os.environ if name.startswith(("WHARF_", "DOCKER_", "COMPOSE_", "XDG_"))]:
        del os.environ[name]
    os.environ["HOME"] = os.environ["TMPDIR"]
    os.umask(0o022)
    sys.stdout.reconfigure(line_buffering=True)
    return arguments


def path_on(host: int, path: str) -> Path:
    return Path(f"/run/hosts/{host}/root{path}")


class Cluster:
    """Each host has a server and an agent. The CLI runs outside of them, as on a workstation."""

    def __init__(self, wharf: Path):
        self.folder = Path(os.environ["TMPDIR"])
        # All hosts can read the copy, and no build replaces it.
        self.program = shutil.copy(wharf, self.folder / "wharf")
        self.daemons: dict[tuple[int, str], subprocess.Popen] = {}
        for host in HOSTS:
            run(HOST, "boot", host)
        run(HOST, "on", 1, self.program, "cluster", "init", "--advertise", FIRST_SERVER)
        self.start(1, "server")
        wait_for("the first server", lambda: self.wharf("get", "nodes"))
        for host, role in [(host, role) for role in ("server", "agent") for host in HOSTS][1:]:
            token = self.wharf("cluster", "token", "create", "--role", role).stdout.strip()
            run(HOST, "on", host, self.program, "join", "--token", token, FIRST_SERVER)
            self.start(host, role)
        wait_for("the cluster", self.expect_complete)

    def wharf(self, *words, host: int = 1, **options) -> subprocess.CompletedProcess[str]:
        socket = str(path_on(host, "/run/wharf/wharf.sock"))
        return run(self.program, *words, env=os.environ | {"WHARF_SOCKET": socket}, **options)

    def get(self, kind: str, namespace: str) -> list[dict]:
        return json.loads(self.wharf("get", kind, "-n", namespace, "-o", "json").stdout)

    def problems(self, host: int = 1) -> list[dict]:
        result = self.wharf("status", "-o", "json", host=host, check=False)
        expect(result.returncode in (0, 12, 13), f"wharf status: exit code {result.returncode}\n{result.stderr}")
        return json.loads(result.stdout)

    def start(self, host: int, role: str, *variables: str) -> None:
        with open(self.folder / f"{role}-{host}.log", "a") as log:
            command = [HOST, "on", str(host), "env", *variables, self.program, role]
            self.daemons[host, role] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def expect_complete(self) -> None:
        for words, cell in [(["cluster", "members"], "voter"), (["get", "nodes"], "ready")]:
            table = self.wharf(*words).stdout
            expect(sum(cell in row.split() for row in table.splitlines()) == len(HOSTS), table)

    def drain(self, host: int) -> None:
        """Empties a node, and opens it again. The deadline stops the services whose data is there."""
        self.wharf("node", "drain", f"host-{host}", "--deadline", "5s", "--wait", "--timeout", f"{PATIENCE_S}s")
        self.wharf("node", "uncordon", f"host-{host}")

    def reboot(self, host: int) -> None:
        """Stops the containers and daemons as the systemd units do, and boots again."""
        for role, request in [("agent", signal.SIGPWR), ("server", signal.SIGTERM)]:
            self.daemons[host, role].send_signal(request)
            self.daemons[host, role].wait(PATIENCE_S)
        self.cut_power(host)

    def cut_power(self, host: int) -> None:
        """Syncs the disk, ends all processes at once, and boots again."""
        run(HOST, "on", host, "sync", "--file-system", "/")
        run(HOST, "off", host)
        run(HOST, "boot", host)
        for role in ("server", "agent"):
            self.daemons[host, role].wait()
            self.start(host, role)
        wait_for("the cluster", self.expect_complete)

    def print_logs(self) -> None:
        for log in sorted(self.folder.glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-8:], sep="\n")
