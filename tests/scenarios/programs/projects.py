"""The Compose project of one program, under wharf or under Docker."""

import itertools
import json
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from scenarios.compose.engines import DOCKER_HOST
from scenarios.harness.cluster import Cluster, address_of, run
from scenarios.programs.clients import BROKER
from scenarios.programs.images import image_of
from scenarios.programs.program import Entrance, Event, Program

# Each reading of a log repeats this much of the previous one, for lines that were still on their way.
LOG_OVERLAP_S = 30
DOCKER_RANGE = "172.30.0.0/16"
DOCKER_NUMBERS = itertools.count(1)


class Project(ABC):
    """The project and its only service are named after the program. Clients call `host` and `port`."""

    def __init__(self, program: Program, folder: Path, host: str, port: int | None):
        self.program, self.name, self.host, self.port = program, program.name, host, port
        self.folder = folder / "projects" / program.name
        self.folder.mkdir(parents=True)
        self.service = {"image": image_of(program), "restart": "unless-stopped"} | program.service
        self.document: dict = {"services": {self.name: self.service}}
        if program.entrance is Entrance.QUEUE:
            self.extend("environment", {"BROKER": BROKER})
        if program.has_volume():
            volumes = {f"data{index}": path for index, path in enumerate(program.image["Volumes"])}
            self.service["volumes"] = [f"{name}:{path}" for name, path in volumes.items()]
            self.document["volumes"] = {name: {} for name in volumes}

    @abstractmethod
    def compose(self, *words: str) -> str: ...

    @abstractmethod
    def log(self) -> list[str]:
        """Returns the lines of all containers so far, each with its time."""

    def visible(self, events: Sequence[Event]) -> Sequence[Event]:
        """Returns the events that the program gets to see."""
        return events

    def extend(self, key: str, values: dict) -> None:
        self.service[key] = self.service.get(key, {}) | values

    def publish_port(self) -> None:
        self.service["ports"] = [*self.service.get("ports", []), f"0.0.0.0:{self.port}:{self.program.port}"]

    def up(self) -> None:
        (self.folder / "compose.yaml").write_text(json.dumps(self.document))
        self.compose("up", "-d", "--wait")

    def shell(self, script: str) -> str:
        return self.compose("exec", "-T", "--user", "root", self.name, "sh", "-c", script)


class WharfProject(Project):
    def __init__(self, program: Program, cluster: Cluster):
        port = 80 if program.entrance is Entrance.ROUTE else program.port
        super().__init__(program, cluster.folder, address_of(cluster.hosts[0]), port)
        self.cluster = cluster
        self.lines: Counter[str] = Counter()
        self.last_reading = time.monotonic()
        if program.entrance is Entrance.ROUTE:
            self.extend("x-wharf", {"routes": [{"host": f"{self.name}.test", "port": program.port, "tls": "none"}]})
        elif program.entrance is Entrance.PORT:
            self.publish_port()
        if program.backup_command:
            self.extend("x-wharf", {"backup": {"command": program.backup_command}})

    def compose(self, *words: str) -> str:
        return self.cluster.wharf("compose", *words, cwd=self.folder).stdout

    def wharf(self, *words: str) -> str:
        return self.cluster.wharf(*words, "-n", self.name).stdout

    def log(self) -> list[str]:
        now = time.monotonic()
        since = f"{now - self.last_reading + LOG_OVERLAP_S:.0f}s"
        entries = map(json.loads, self.wharf("logs", self.name, "--since", since, "-o", "json").splitlines())
        self.lines |= Counter(f"{entry['at']} {entry['text']}" for entry in entries)
        self.last_reading = now
        return list(self.lines.elements())

    def replicas(self) -> list[dict]:
        """Returns the replicas that have not been told to stop."""
        return [replica for replica in self.cluster.get("replicas", self.name) if replica["desired"] == "running"]


class DockerProject(Project):
    """A published port takes the place of a route."""

    def __init__(self, program: Program, folder: Path, reference: Path):
        number = next(DOCKER_NUMBERS)
        port = 8100 + number if program.entrance is Entrance.ROUTE else program.port
        super().__init__(program, folder, address_of(DOCKER_HOST), port)
        self.reference = reference
        self.document["networks"] = {"default": {"ipam": {"config": [{"subnet": f"172.30.{number}.0/24"}]}}}
        if port:
            self.publish_port()

    def compose(self, *words: str) -> str:
        return run(self.reference, "--progress=quiet", *words, cwd=self.folder).stdout

    def log(self) -> list[str]:
        return self.compose("logs", "--timestamps", "--no-log-prefix").splitlines()

    def visible(self, events: Sequence[Event]) -> Sequence[Event]:
        return [event for event in events if event is not Event.STOP or not self.program.is_behind_shell]
