"""The two projects of `volume-failover`, their visitors, and a watch on their processes."""

import contextlib
import http.client
import itertools
import json
import re
import subprocess
import time
import xmlrpc.client
from abc import ABC, abstractmethod
from pathlib import Path
from threading import Thread
from typing import NamedTuple

from scenarios.compose import wordpress
from scenarios.harness.cluster import (
    HOSTS,
    REPOSITORY,
    Cluster,
    Failure,
    expect,
    wait_for,
)
from scenarios.harness.images import write_image

PAUSE_S = 3


class Write(NamedTuple):
    """An acknowledged request for a row and its upload, through the published port of a host."""

    key: str
    host: int
    sent: float
    answered: float


def request(host: int, port: int, method: str, path: str, body: str | None = None) -> bytes:
    try:
        with contextlib.closing(http.client.HTTPConnection(f"10.77.0.1{host}", port, timeout=5)) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            expect(response.status == 200, f"status {response.status}")
            return response.read()
    except (OSError, http.client.HTTPException) as error:
        raise Failure(repr(error)) from error


class Project(ABC):
    name: str
    port: int
    # The names of the processes that write to its volumes.
    programs: tuple[str, ...]
    # The image and the mounts of each service. `web` depends on the other one.
    services: dict[str, dict]

    def __init__(self, cluster: Cluster):
        self.cluster, self.folder = cluster, cluster.folder / self.name
        self.folder.mkdir()
        # Without those that a failover was allowed to lose.
        self.writes: list[Write] = []

    @abstractmethod
    def load_images(self) -> None: ...

    @abstractmethod
    def store(self, host: int, key: str) -> None: ...

    @abstractmethod
    def stored(self) -> tuple[set[str], set[str]]:
        """Returns the keys of the rows, and those whose other parts exist. Fails if the database is damaged."""

    def deploy(self, failover: bool | dict, **options) -> subprocess.CompletedProcess[str]:
        common = {"restart": "always", "environment": {"DB_PASSWORD": wordpress.PASSWORD}}
        services = {name: service | common for name, service in self.services.items()}
        services["web"] |= {"ports": [f"{self.port}:80"], "depends_on": list(services.keys() - {"web"})}
        volumes = {mount.split(":")[0]: {} for service in services.values() for mount in service["volumes"]}
        project = {"x-wharf": {"failover": failover}, "services": services, "volumes": volumes}
        (self.folder / "compose.yaml").write_text(json.dumps(project, indent=1))
        return self.cluster.wharf("up", "-d", cwd=self.folder, **options)

    def open(self) -> None:
        """Starts a visitor for each host, so that both sides of a partition get writes."""
        for host in HOSTS:
            Thread(target=self.visit, args=[host], daemon=True).start()

    def visit(self, host: int) -> None:
        for count in itertools.count():
            key, sent = f"key{host}n{count}", time.monotonic()
            with contextlib.suppress(Failure):
                self.store(host, key)
                self.writes.append(Write(key, host, sent, time.monotonic()))
            time.sleep(PAUSE_S + (host - 2) / 10)

    def first_write(self, since: float, hosts: list[int]) -> Write:
        writes = [write for write in self.writes if write.sent > since and write.host in hosts]
        expect(writes, f"{self.name} has accepted no write through the hosts {hosts}")
        return writes[0]

    def sh(self, service: str, script: str) -> str:
        return self.cluster.wharf("exec", f"{self.name}/{service}", "--", "sh", "-ec", script).stdout

    def copies(self) -> dict[str, tuple[int, str]]:
        """Returns the host and the folder of each volume."""
        volumes = json.loads(self.cluster.wharf("volume", "ls", "-n", self.name, "-o", "json").stdout)
        return {volume["name"]: (int(volume["node"][-1]), volume["directory"]) for volume in volumes}

    def host(self) -> int:
        hosts = {host for host, _ in self.copies().values()}
        expect(len(hosts) == 1, f"the volumes of {self.name} are on the hosts {hosts}")
        return hosts.pop()


class Notes(Project):
    name, port, programs = "notes", 8081, ("python3", "redis-server")

    def __init__(self, cluster: Cluster):
        super().__init__(cluster)
        redis = "redis-server --dir /data --appendonly yes --appendfsync always --protected-mode no"
        self.services = {
            "web": {"image": "notes:1", "stop_signal": "SIGKILL", "volumes": ["data:/data", "uploads:/uploads"]},
            "redis": {"image": "notes:1", "command": redis, "volumes": ["queue:/data"]},
        }

    def load_images(self) -> None:
        layer = REPOSITORY / "target/redis/root.tar"
        expect(layer.exists(), f"{layer} is missing; run `tests/prepare redis`")
        program = (REPOSITORY / "tests/fixtures/programs/notes.py").read_text()
        config = {"Cmd": ["python3", "-c", program], "Env": ["PATH=/usr/bin"]}
        self.cluster.wharf("image", "load", write_image(self.cluster.folder / "image.tar", "notes:1", layer, config))

    def store(self, host: int, key: str) -> None:
        request(host, self.port, "POST", f"/{key}")

    def stored(self) -> tuple[set[str], set[str]]:
        found = json.loads(request(self.cluster.hosts[0], self.port, "GET", "/"))
        expect(found["integrity"] == ["ok"], found["integrity"])
        return set(found["rows"]), set(found["uploads"]) & set(found["entries"])


class Blog(Project):
    name, port, programs = "blog", 8082, ("apache2", "mariadbd")

    def __init__(self, cluster: Cluster):
        super().__init__(cluster)
        self.services = {
            name: {"image": f"{image}:1", "volumes": [f"{name}:{path}"]} for name, (image, path) in wordpress.SERVICES.items()
        }

    def load_images(self) -> None:
        for archive in wordpress.write_images(self.cluster.folder):
            self.cluster.wharf("image", "load", archive)

    def open(self) -> None:
        wordpress.Site(self.port).run_installer()
        super().open()

    def store(self, host: int, key: str) -> None:
        upload = {"name": f"{key}.txt", "type": "text/plain", "bits": key.encode()}
        call = xmlrpc.client.dumps((1, "admin", wordpress.PASSWORD, upload), "wp.uploadFile")
        answer = request(host, self.port, "POST", "/xmlrpc.php", call)
        # WordPress also answers without a fault if it could not insert the row. The id is then 0.
        expect(re.search(rb"<name>attachment_id</name><value><string>[1-9]", answer), answer)

    def stored(self) -> tuple[set[str], set[str]]:
        query = "mariadb -N wordpress -e"
        checks = self.sh("db", f"""{query} "CHECK TABLE $({query} 'SHOW TABLES' | paste -sd,) EXTENDED" """)
        expect({line.split("\t")[-1] for line in checks.splitlines()} == {"OK"}, checks)
        rows = self.sh("db", f"""{query} "SELECT post_title FROM wp_posts WHERE post_type = 'attachment'" """)
        uploads = self.sh("web", "grep -rh ^key /var/www/html/wp-content/uploads")
        return {title.removesuffix(".txt") for title in rows.split()}, set(uploads.split())


def processes(programs: tuple[str, ...]) -> dict[str, set[tuple[int, str]]]:
    """Returns the hosts and the ids of each program's processes, as the kernel knows them."""
    found: dict[str, set[tuple[int, str]]] = {program: set() for program in programs}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            program = (process / "comm").read_text().strip()
            if program in found and (host := re.search(r"/host-(\d)", (process / "cgroup").read_text())):
                found[program].add((int(host[1]), process.name))
    return found


class Watch(Thread):
    """Records the programs that run on two hosts at once, whether or not a visitor reaches them."""

    def __init__(self, projects: list[Project]):
        super().__init__(daemon=True)
        self.programs = tuple(program for project in projects for program in project.programs)
        self.doubles: set[str] = set()
        wait_for("all programs", lambda: expect(all((found := processes(self.programs)).values()), found))
        self.start()

    def run(self) -> None:
        while True:
            for program, found in processes(self.programs).items():
                if len(hosts := {host for host, _ in found}) > 1:
                    self.doubles.add(f"{program} on the hosts {hosts}")
            time.sleep(0.5)
