"""A generated project under Docker Compose and under wharf. Each has its own checkout."""

import os
import socketserver
import subprocess
import threading
from collections import defaultdict
from pathlib import Path

from cluster import HOST, PATIENCE_S, Cluster, expect, path_on, run, wait_for
from generated import REPORTS, SCRIPT, File, Project, Step

DOCKER_HOST = 4
WAIT = ["--wait", "--timeout", f"{PATIENCE_S}s"]


def start_docker(folder: Path) -> None:
    """Starts an engine on a fourth host, and directs all clients to it. Its data is in memory, for speed."""
    address = os.environ["DOCKER_HOST"] = f"unix://{folder}/docker.sock"
    run(HOST, "boot", DOCKER_HOST)
    options = [f"--host={address}", "--data-root=/run/docker-data", "--bridge=none", "--iptables=false"]
    with open(folder / "docker.log", "w") as log:
        subprocess.Popen([HOST, "on", str(DOCKER_HOST), "dockerd", *options], stdout=log, stderr=log)
    wait_for("dockerd", lambda: run("docker", "version"))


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


class Checkout:
    """The files of a project for one engine. `additions` are further keys of each service."""

    def __init__(self, project: Project, host: int, additions: dict):
        self.project, self.host, self.additions, self.number = project, host, additions, 0
        self.renew()
        self.write({path: file for path, file in project.files.items() if path.startswith("/")})

    def renew(self) -> None:
        self.number += 1
        self.folder = Path(os.environ["TMPDIR"], f"checkout-{self.host}-{self.number}", self.project.name)
        self.folder.mkdir(parents=True)
        for mount in self.project.mounts:
            if mount.tracked and mount.files != ("",):
                self.create_folder(self.folder / mount.source)
        self.write({path: file for path, file in self.project.files.items() if path.startswith(".")})

    def create_folder(self, path: Path) -> None:
        path.mkdir(parents=True, exist_ok=True)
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
        (self.folder / "compose.yaml").write_text(self.project.compose_file(self.additions))


class Docker:
    def __init__(self, project: Project, program: Path, log: list[str]):
        self.project, self.program, self.log = project, program, log
        self.checkout = Checkout(project, DOCKER_HOST, {"network_mode": "host"})

    def compose(self, verb: str, *words: str) -> str:
        options = ["--no-deps"] if verb in ("restart", "scale", "run") else []
        command = [self.program, "--progress", "quiet", verb, *options, *words]
        result = run(*command, cwd=self.checkout.folder, check=not self.project.is_blocked())
        self.log.append(f"$ docker-compose {verb}: exit code {result.returncode}\n{result.stderr}")
        return result.stdout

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
        self.checkout = Checkout(project, project.host_with_content, {})

    def compose(self, verb: str, *words: str) -> subprocess.CompletedProcess[str]:
        command = ["compose", verb, *words, *(WAIT if verb in ("restart", "scale") else WAIT[1:] * (verb == "up"))]
        if verb == "restart" and words == (SCRIPT,) and self.cluster.get("jobs", self.project.name):
            command = ["job", "run", f"{self.project.name}/{SCRIPT}", *WAIT]
        elif verb == "run" and "\n  run " not in self.cluster.wharf("compose", "--help").stdout:
            # The release b0025df5 has no `compose run`.
            _remove, _no_terminal, service, *program = words
            command = ["run", "--from", service, "--", *program]
        result = self.cluster.wharf(*command, cwd=self.checkout.folder, check=False)
        lines = [line for line in (result.stdout + result.stderr).splitlines() if " up to date, " not in line]
        self.log.append("\n".join([f"$ wharf {' '.join(command)}: exit code {result.returncode}", *lines]))
        return result

    def replicas(self) -> dict[str, list[str]]:
        """Returns the running replicas of each service in order. Fails while any starts or stops, or the script runs."""
        running = {service: [] for service in self.project.servers}
        for it in sorted(self.cluster.get("replicas", self.project.name), key=lambda it: it["slot"]):
            service, name = it["service"].split("/")[1], it["metadata"]["name"]
            if it["state"] == it["desired"] == "running" and service in running:
                running[service].append(name)
            elif service == SCRIPT or not self.project.is_blocked():
                has_ended = it["state"] in ("completed", "failed", "removed")
                expect(has_ended, f"{name} is {it['state']} on {it['node']}: {it['message']}")
        return running

    def shell(self, replica: str, script: str) -> str:
        return self.cluster.wharf("exec", f"{self.project.name}/{replica}", "--", "sh", "-c", script).stdout
