"""A Compose project of `fixtures/programs/pool.go`, with or without checks and repairs, and its outside clients."""

import itertools
import json
import os
import shutil
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from enum import Enum
from http.client import HTTPConnection, HTTPException
from statistics import fmean
from threading import Event
from typing import NamedTuple

from scenarios.harness.cluster import HOSTS, REPOSITORY, Cluster, expect, run, wait_for
from scenarios.harness.images import write_image

IMAGE = "pool:1"
TIMEOUT_S = 30
CHECK_INTERVAL_S = 5
HEALTHCHECK = {"test": ["CMD", "pool", "check"], "interval": f"{CHECK_INTERVAL_S}s", "timeout": "3s", "start_period": "20s"}
NO_REPAIRS = {"restart": "never", "avoid": False, "spread": False}
FREE_PORTS = itertools.count(8080)


class Settings(Enum):
    DEFAULTS = "defaults"
    # Without checks and repairs.
    BARE = "bare"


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


def load_image(cluster: Cluster) -> None:
    root, layer = cluster.folder / "pool", cluster.folder / "pool.tar"
    (root / "tmp").mkdir(parents=True)
    source = REPOSITORY / "tests/fixtures/programs/pool.go"
    run("go", "build", "-ldflags=-s", "-o", root / "bin/pool", source, env=os.environ | {"CGO_ENABLED": "0"})
    shutil.copy("/bin/busybox", root / "bin/sh")
    (root / "bin/rm").symlink_to("sh")
    run("tar", "-C", root, "-cf", layer, ".")
    cluster.wharf("image", "load", write_image(cluster.folder / "image.tar", IMAGE, layer, {"Env": ["PATH=/bin"]}))


class Twin:
    """Clients call the service `web`, and the service `worker` runs the jobs."""

    def __init__(self, cluster: Cluster, name: str, settings: Settings, services: dict[str, dict], entrance: Entrance):
        self.cluster, self.settings, self.services, self.entrance = cluster, settings, services, entrance
        self.name = f"{name}-{settings.value}"
        self.folder = cluster.folder / self.name
        self.port = 80 if entrance is Entrance.ROUTE else next(FREE_PORTS)
        self.waits_s: list[float] = []
        self.errors: list[str] = []

    def wharf(self, *words) -> str:
        return self.cluster.wharf(*words, cwd=self.folder).stdout

    def compose_service(self, name: str) -> dict:
        service = {"image": IMAGE, "restart": "unless-stopped", "x-wharf": {}} | self.services[name]
        if self.settings is Settings.DEFAULTS:
            service.setdefault("healthcheck", HEALTHCHECK)
        else:
            service |= {"healthcheck": {"disable": True}, "x-wharf": {"repairs": NO_REPAIRS}}
        if name == "web" and self.entrance is Entrance.ROUTE:
            service["x-wharf"]["routes"] = [{"host": f"{self.name}.test", "port": 8000, "tls": "none"}]
        elif name == "web":
            service["ports"] = [f"{self.port}:8000"]
        return service

    def deploy(self) -> None:
        self.folder.mkdir()
        project = {"services": {name: self.compose_service(name) for name in self.services}, "volumes": {"data": {}}}
        (self.folder / "compose.yaml").write_text(json.dumps(project))
        self.wharf("up", "-d", "--wait")
        wait_for(self.name, lambda: expect(not any(errors := [self.request(host) for host in HOSTS]), errors))

    def request(self, host: int) -> str | None:
        """Returns the error, if any."""
        try:
            with closing(HTTPConnection(f"10.77.0.1{host}", self.port, timeout=TIMEOUT_S)) as connection:
                connection.request("GET", "/", headers={"Host": f"{self.name}.test"})
                status = connection.getresponse().status
        except (OSError, HTTPException) as error:
            return f"{type(error).__name__} at host-{host}"
        return None if status == 200 else f"{status} at host-{host}"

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
        log = self.wharf("logs", "worker", "--since", "1h") if "worker" in self.services else ""
        return Outcome(len(self.waits_s), Counter(self.errors), fmean(self.waits_s), log.count("job finished"))
