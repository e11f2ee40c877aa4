"""A Compose project of `fixtures/programs/pool.go` under wharf and under Docker, and its outside clients."""

import itertools
import json
import os
import shutil
import time
from abc import ABC, abstractmethod
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from enum import Enum
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from statistics import fmean
from threading import Event
from typing import NamedTuple

from scenarios.compose.engines import DOCKER_HOST
from scenarios.harness.cluster import (
    HOST,
    HOSTS,
    REPOSITORY,
    Cluster,
    expect,
    run,
    wait_for,
)
from scenarios.harness.images import write_image

IMAGE = "pool:1"
NEXT_IMAGE = "pool:2"
TIMEOUT_S = 30
EXPORT_TIMEOUT_S = 100
CHECK_INTERVAL_S = 5
HEALTHCHECK = {"test": ["CMD", "pool", "check"], "interval": f"{CHECK_INTERVAL_S}s", "timeout": "3s", "start_period": "20s"}
# Docker needs a port for each replica.
FREE_PORTS = itertools.count(8080, 10)
# Docker's own ranges suffice for only 30 projects.
FREE_SUBNETS = (f"172.30.{number}.0/24" for number in itertools.count())


class Entrance(Enum):
    ROUTE = "a route"
    PORT = "only a published port"


class Load(NamedTuple):
    """Clients do not wait for each other, so both twins get the same requests at the same times."""

    per_second: float = 2
    # Further requests at the beginning. If `per_second` is the capacity of the service, its queue keeps this length.
    burst: int = 0
    hosts: tuple[int, ...] = HOSTS


class Outcome(NamedTuple):
    requests: int
    errors: Counter[str]
    # A failed request counts as TIMEOUT_S.
    mean_wait_s: float
    jobs: int

    def __str__(self) -> str:
        return f"{self.errors.total()}/{self.requests} failed, wait {self.mean_wait_s:.1f} s, {self.jobs} jobs"


def load_images(cluster: Cluster) -> None:
    root, layer = cluster.folder / "pool", cluster.folder / "pool.tar"
    (root / "tmp").mkdir(parents=True)
    source = REPOSITORY / "tests/fixtures/programs/pool.go"
    run("go", "build", "-ldflags=-s", "-o", root / "bin/pool", source, env=os.environ | {"CGO_ENABLED": "0"})
    shutil.copy("/bin/busybox", root / "bin/sh")
    (root / "bin/rm").symlink_to("sh")
    run("tar", "-C", root, "-cf", layer, ".")
    for name in (IMAGE, NEXT_IMAGE):
        archive = write_image(cluster.folder / "image.tar", name, layer, {"Env": ["PATH=/bin", f"IMAGE={name}"]})
        cluster.wharf("image", "load", archive)
        run("docker", "import", "--change", "ENV PATH=/bin", "--change", f"ENV IMAGE={name}", layer, name)


class Twin(ABC):
    """Clients call the service `web`, and the service `worker` runs the jobs. `host` has the absolute paths."""

    def __init__(self, folder: Path, services: dict[str, dict], host: int):
        self.folder, self.name, self.host = folder, folder.name, host
        self.services = {name: {"image": IMAGE, "restart": "unless-stopped", "healthcheck": HEALTHCHECK} | keys for name, keys in services.items()}
        self.waits_s: list[float] = []
        self.errors: list[str] = []
        self.exports = 0

    @abstractmethod
    def compose(self, *words, check: bool = True) -> str: ...

    @abstractmethod
    def project(self) -> dict: ...

    @abstractmethod
    def address(self, host: int) -> tuple[str, int]:
        """Returns the entrance of the clients that wharf serves at this host."""

    def on_host(self, script: str) -> None:
        run(HOST, "on", self.host, "sh", "-ec", script)

    def run_script(self, service: str, script: str) -> None:
        self.compose("exec", "-T", "--index=1", service, "sh", "-c", script)

    def up(self, *options: str, check: bool = True) -> None:
        self.folder.mkdir(exist_ok=True)
        (self.folder / "compose.yaml").write_text(json.dumps(self.project() | {"volumes": {"data": {}}}))
        self.compose("up", "-d", *options, check=check)

    def deploy(self) -> None:
        self.up("--wait")
        wait_for(self.name, lambda: expect(not any(errors := [self.request(host) for host in HOSTS]), errors))

    def request(self, host: int, path: str = "/", timeout_s: int = TIMEOUT_S) -> str | None:
        """Returns the error, if any."""
        try:
            with closing(HTTPConnection(*self.address(host), timeout=timeout_s)) as connection:
                connection.request("GET", path, headers={"Host": f"{self.name}.test"})
                status = connection.getresponse().status
        except (OSError, HTTPException) as error:
            return f"{type(error).__name__} at host-{host}"
        return None if status == 200 else f"{status} at host-{host}"

    def export(self) -> None:
        self.exports += self.request(HOSTS[0], "/export", EXPORT_TIMEOUT_S) is None

    def measure(self, host: int) -> None:
        sent = time.monotonic()
        if error := self.request(host):
            self.errors.append(error)
        self.waits_s.append(TIMEOUT_S if error else time.monotonic() - sent)

    def visit(self, load: Load, end: Event) -> None:
        """Calls the hosts in turn until `end`, and waits for the last answers."""
        began = time.monotonic()
        with ThreadPoolExecutor(load.burst + int(load.per_second * TIMEOUT_S) + 1) as clients:
            for number, host in enumerate(itertools.cycle(load.hosts), -load.burst):
                if end.wait(began + number / load.per_second - time.monotonic()):
                    break
                clients.submit(self.measure, host)

    def outcome(self) -> Outcome:
        log = self.compose("logs", "worker") if "worker" in self.services else ""
        jobs = log.count("job finished") + self.exports
        return Outcome(len(self.waits_s), Counter(self.errors), fmean(self.waits_s), jobs)


class WharfTwin(Twin):
    def __init__(self, cluster: Cluster, name: str, services: dict[str, dict], entrance: Entrance):
        super().__init__(cluster.folder / name, services, HOSTS[0])
        self.cluster, self.entrance = cluster, entrance
        self.port = 80 if entrance is Entrance.ROUTE else next(FREE_PORTS)

    def compose(self, *words, check: bool = True) -> str:
        return self.cluster.wharf("compose", *words, cwd=self.folder, check=check).stdout

    def project(self) -> dict:
        web = self.services["web"]
        if self.entrance is Entrance.ROUTE:
            routes = [{"host": f"{self.name}.test", "port": 8000, "tls": "none"}]
            entrance = {"x-wharf": web.get("x-wharf", {}) | {"routes": routes}}
        else:
            entrance = {"ports": [f"{self.port}:8000"]}
        return {"services": self.services | {"web": web | entrance}}

    def address(self, host: int) -> tuple[str, int]:
        return f"10.77.0.1{host}", self.port


class DockerTwin(Twin):
    """All replicas are on one host, which no fault of the cluster reaches."""

    def __init__(self, program: Path, folder: Path, services: dict[str, dict]):
        super().__init__(folder, services, DOCKER_HOST)
        self.program, self.subnet = program, next(FREE_SUBNETS)
        for service in self.services.values():
            service["deploy"] = {"replicas": service["deploy"].get("replicas", len(HOSTS))}
        first = next(FREE_PORTS)
        self.ports = range(first, first + self.services["web"]["deploy"]["replicas"])
        self.turns = itertools.cycle(self.ports)

    def compose(self, *words, check: bool = True) -> str:
        return run(self.program, *words, cwd=self.folder, check=check).stdout

    def project(self) -> dict:
        web = self.services["web"] | {"ports": [f"10.77.0.1{DOCKER_HOST}:{self.ports[0]}-{self.ports[-1]}:8000"]}
        network = {"ipam": {"config": [{"subnet": self.subnet}]}}
        return {"services": self.services | {"web": web}, "networks": {"default": network}}

    def address(self, host: int) -> tuple[str, int]:
        return f"10.77.0.1{DOCKER_HOST}", next(self.turns)
