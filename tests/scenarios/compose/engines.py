"""A generated project under Docker Compose and under wharf. Each has its own checkout."""

import argparse
import hashlib
import itertools
import json
import os
import random
import shlex
import socketserver
import subprocess
import tarfile
import threading
from collections import defaultdict
from pathlib import Path

from scenarios.compose.generated import (
    DELETE_FOLDER,
    EDIT_FOLDER,
    FROM_LAPTOP,
    REPLACE_FOLDER,
    REPORTS,
    SCRIPT,
    File,
    FolderAction,
    Mount,
    Place,
    Project,
    Step,
)
from scenarios.harness.cluster import (
    HOST,
    PATIENCE_S,
    REPOSITORY,
    Cluster,
    expect,
    path_on,
    program,
    run,
    wait_for,
)
from scenarios.harness.registry import REGISTRY

DOCKER_HOST = 4
CHECKOUT_NUMBERS = itertools.count(1)


def add_reference_option(parser: argparse.ArgumentParser) -> None:
    """Adds `--reference`, the program of Docker Compose."""
    prepared = REPOSITORY / "target/compose/bin/docker-compose"
    reference = os.environ.get("DOCKER_COMPOSE", str(prepared) if prepared.exists() else "docker-compose")
    parser.add_argument("--reference", type=program, default=reference, help="default: $DOCKER_COMPOSE, or %(default)s")


class DockerDaemon:
    """The engine on a running host, to which all clients are directed. Its data is in memory, for speed."""

    def __init__(self, folder: Path, host: int):
        self.folder, self.host = folder, host
        os.environ["DOCKER_HOST"] = f"unix://{folder}/docker.sock"
        self.start()

    def start(self) -> None:
        address = os.environ["DOCKER_HOST"]
        options = [f"--host={address}", "--data-root=/run/docker-data", "--bridge=none", "--iptables=false"]
        options.append(f"--insecure-registry={REGISTRY}")
        with open(self.folder / "docker.log", "a") as log:
            self.process = subprocess.Popen([HOST, "on", str(self.host), "dockerd", *options], stdout=log, stderr=log)
        wait_for("dockerd", lambda: run("docker", "version"))

    def reboot(self) -> None:
        """Stops the daemon with all its containers, and starts it again."""
        self.process.terminate()
        self.process.wait(PATIENCE_S)
        self.start()


def start_docker(folder: Path) -> DockerDaemon:
    """Boots a fourth host with an engine."""
    run(HOST, "boot", DOCKER_HOST)
    return DockerDaemon(folder, DOCKER_HOST)


class Reports(socketserver.ThreadingTCPServer):
    """Collects the version and the listing of each run of a script, by engine and project."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self):
        super().__init__(REPORTS, socketserver.BaseRequestHandler)
        self.runs: dict[tuple[str, str], list[tuple[int, str]]] = defaultdict(list)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request, client_address) -> None:
        with request.makefile() as lines:
            project, version = lines.readline().split()
            listing = "".join(iter(lambda: lines.readline() or "end\n", "end\n"))
        engine = "docker" if client_address[0] == f"10.77.0.1{DOCKER_HOST}" else "wharf"
        self.runs[engine, project].append((int(version), listing))


def read_archive(path: Path) -> dict[str, str]:
    """Returns the owner, mode and digest of each regular file in a tar archive."""
    with tarfile.open(path) as tar:
        contents = ((entry, tar.extractfile(entry).read()) for entry in tar if entry.isfile())
        return {it.name: f"{it.uid}:{it.gid} {it.mode:o} {hashlib.sha256(data).hexdigest()}" for it, data in contents}


class Checkout:
    """The files of a project for one engine. `additions` are further keys of each service.

    `path` is the folder as its commands see it, and `folder` leads there from this process.
    """

    def __init__(self, project: Project, host: int, additions: dict, place: Place = Place.LAPTOP):
        self.project, self.host, self.additions, self.place = project, host, additions, place
        self.renew()

    def write_absolute_files(self) -> None:
        self.write({path: file for path, file in self.project.files.items() if path.startswith("/")})

    def renew(self) -> None:
        name = f"checkout-{next(CHECKOUT_NUMBERS)}/{self.project.name}"
        if self.place is Place.LAPTOP:
            self.path = self.folder = Path(os.environ["TMPDIR"], name)
        else:
            self.path = Path("/opt", name)
            self.folder = path_on(self.host, str(self.path))
        self.folder.mkdir(parents=True)
        for mount in self.project.mounts:
            if mount.tracked and not mount.is_file():
                self.create_folder(self.folder / mount.source)
        self.write({path: file for path, file in self.project.files.items() if path.startswith(".")})
        if self.project.uses_git:
            self.git("init")
            self.git("remote", "add", "origin", f"https://git.test/{self.project.name}")
            ignored = [mount.source[1:] for mount in self.project.mounts if self.project.is_ignored(mount.source)]
            (self.folder / ".gitignore").write_text("".join(f"{path}\n" for path in ignored))

    def run(self, *command: str | Path, **options) -> subprocess.CompletedProcess[str]:
        if self.place is Place.LAPTOP:
            return run(*command, cwd=self.path, **options)
        return run(HOST, "on", self.host, "env", "--chdir", self.path, *command, **options)

    def git(self, *words: str) -> None:
        self.run("git", "-c", "user.name=Test", "-c", "user.email=test@git.test", *words)

    def create_folder(self, path: Path) -> None:
        path.mkdir(parents=True, exist_ok=True)
        # Git refuses a checkout of another user.
        if path != self.folder:
            os.chown(path, self.project.user, self.project.user)

    def write(self, files: dict[str, File | None]) -> None:
        for name, file in files.items():
            path = path_on(self.host, name) if name.startswith("/") else self.folder / name
            if file is None:
                path.unlink(missing_ok=True)
                continue
            self.create_folder(path.parent)
            path.write_text(file.content)
            os.chown(path, file.owner, file.owner)
            path.chmod(file.mode)

    def update(self, step: Step) -> None:
        if step.kind == "checkout":
            self.renew()
        self.write(step.files)
        (self.folder / "image").mkdir(exist_ok=True)
        (self.folder / "image/Dockerfile").write_text(self.project.dockerfile())
        (self.folder / "compose.yaml").write_text(self.project.compose_file(self.additions))
        if self.project.uses_git:
            self.git("add", "--all")
            self.git("commit", "--allow-empty", "--message", step.kind)

    def change_folder(self, kind: str, action: FolderAction) -> None:
        if kind in (REPLACE_FOLDER, DELETE_FOLDER):
            self.run("rm", "-rf", action.mount.source)
        self.write({**action.files})

    def archive(self, mount: Mount) -> dict[str, str]:
        """Runs tar on a source, and returns the files in the archive."""
        self.run("tar", "--ignore-failed-read", "-cf", "../saved.tar", mount.source)
        return read_archive(self.folder.parent / "saved.tar")

    def spoil_folders(self) -> None:
        """Edits, replaces or deletes each relative source."""
        chance = random.Random(self.project.compose_file({}))
        for mount in filter(Mount.is_relative, self.project.mounts):
            kind = chance.choice([EDIT_FOLDER, REPLACE_FOLDER, DELETE_FOLDER])
            path = mount.source if mount.is_file() else f"{mount.source}/a.txt"
            files = {} if kind == DELETE_FOLDER else {path: File("laptop\n", 0, 0o644)}
            self.change_folder(kind, FolderAction(mount, 0, files))


class Docker:
    def __init__(self, project: Project, program: Path, log: list[str]):
        self.project, self.program, self.log = project, program, log
        self.checkout = Checkout(project, DOCKER_HOST, {"network_mode": "host"})
        self.checkout.write_absolute_files()

    def compose(self, words: list[str], text: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command line with this text as its input."""
        result = run(self.program, *words, cwd=self.checkout.folder, input=text, check=False)
        errors = result.stderr if result.returncode else ""
        self.log.append(f"$ docker-compose {shlex.join(words)}: exit code {result.returncode}\n{errors}".strip())
        return result

    def replicas(self) -> dict[str, list[str]]:
        """Returns the running containers of each service in order. Fails while the script runs."""
        label = f"label=com.docker.compose.project={self.project.name}"
        names = sorted(run("docker", "ps", "--filter", label, "--format", "{{.Names}}").stdout.split())
        expect(not any(SCRIPT in name for name in names), names)
        return {service: [name for name in names if f"-{service}-" in name] for service in self.project.servers}

    def shell(self, replica: str, script: str) -> str:
        return run("docker", "exec", replica, "sh", "-c", script).stdout


class Wharf:
    def __init__(self, project: Project, cluster: Cluster, log: list[str]):
        self.project, self.cluster, self.log = project, cluster, log
        self.checkout = Checkout(project, project.host_with_content, {}, project.place)
        self.checkout.write_absolute_files()
        # The checkout in which the commands of the current step run.
        self.current = self.checkout

    def update(self, step: Step) -> None:
        self.checkout.update(step)
        self.current = self.checkout
        if step.kind == FROM_LAPTOP:
            # The laptop's folders must have no effect, so Docker's stay as they are.
            self.current = Checkout(self.project, self.checkout.host, {})
            self.current.update(step)
            self.current.spoil_folders()

    def compose(self, words: list[str], text: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command line with this text as its input."""
        if self.current.place is Place.LAPTOP:
            result = self.cluster.wharf("compose", *words, cwd=self.current.path, input=text, check=False)
        else:
            result = self.current.run(self.cluster.program, "compose", *words, input=text, check=False)
        lines = [line for line in (result.stdout + result.stderr).splitlines() if " up to date, " not in line]
        self.log.append("\n".join([f"$ wharf compose {shlex.join(words)}: exit code {result.returncode}", *lines]))
        return result

    def replicas(self) -> dict[str, list[str]]:
        """Returns the running replicas of each service in order. Fails while the script starts or runs."""
        running = {service: [] for service in self.project.servers}
        for replica in sorted(self.cluster.get("replicas", self.project.name), key=lambda replica: replica["slot"]):
            service, name = replica["service"].split("/")[1], replica["metadata"]["name"]
            if service == SCRIPT:
                has_ended = replica["state"] in ("completed", "failed", "removed", "stopped")
                expect(has_ended, f"{name} is {replica['state']} on {replica['node']}: {replica['message']}")
            elif replica["state"] == replica["desired"] == "running":
                running[service].append(name)
        return running

    def backup(self, *words: str) -> None:
        result = self.cluster.wharf("backup", *words, "-n", self.project.name)
        self.log.append(f"$ wharf backup {shlex.join(words)}\n{result.stdout}{result.stderr}".strip())

    def back_up_volumes(self) -> dict[str, list[str]]:
        """Returns the ids of the new backups, each with its volumes."""

        def read(verb: str) -> list[dict]:
            return json.loads(self.cluster.wharf("backup", verb, "-n", self.project.name, "-o", "json").stdout)

        if all(volume["state"] == "excluded" for volume in read("status")):
            return {}
        earlier = read("ls")
        self.backup("now")
        return {backup["id"]: backup["content"] for backup in read("ls") if backup not in earlier}

    def services_on(self, host: int) -> set[str]:
        replicas = self.cluster.get("replicas", self.project.name)
        return {replica["service"].split("/")[1] for replica in replicas if replica["node"] == f"host-{host}"}

    def shell(self, replica: str, script: str) -> str:
        return self.cluster.wharf("exec", f"{self.project.name}/{replica}", "--", "sh", "-c", script).stdout
