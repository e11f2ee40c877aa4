"""A Compose application of gunicorn and PostgreSQL, with a client and a webhook receiver outside of the cluster."""

import gzip
import itertools
import json
import shutil
import socket
import ssl
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import NamedTuple

from scenarios.harness.cluster import HOSTS, REPOSITORY, Cluster, expect, wait_for
from scenarios.harness.images import write_image

# The port of the route, and the published port.
PORTS = (443, 8080)
ENTRANCES = [(host, port) for port in PORTS for host in HOSTS]
REQUEST_INTERVAL_S = 0.5
TIMEOUT_S = 4
COMPOSE = """
services:
  db:
    image: packages:1
    restart: unless-stopped
    command: /start
    stop_signal: SIGINT
    environment: {{POSTGRES_PASSWORD: test}}
    volumes: ["data:/var/lib/postgresql/data", "./start:/start:ro"]
  web:
    image: packages:1
    restart: unless-stopped
    command: gunicorn --bind 0.0.0.0:8000 --threads 16 --chdir /app visits
    environment:
      PGPASSWORD: test
      VERSION: "{version}"
      ERROR_SHARE: "{error_share}"
      DELAY_S: "{delay_s}"
      NEEDS_DB: "{needs_db}"
    healthcheck: {healthcheck}
    volumes: ["./visits.py:/app/visits.py:ro"]
    ports: ["8080:8000"]
    depends_on: [db]
    deploy: {{replicas: 2}}
    x-wharf:
      routes: [host: shop.test]
{worker}
volumes:
  data:
"""
WORKER = """  worker: {{image: "packages:1", restart: unless-stopped, stop_signal: SIGKILL, command: [sh, -c, "{}"]}}"""
ASK_HEALTH = r"exec 3<>/dev/tcp/127.0.0.1/8000 && printf 'GET /health HTTP/1.0\r\n\r\n' >&3 && grep -q ' 200 ' <&3"
HEALTHCHECK = {"test": ["CMD", "bash", "-c", ASK_HEALTH], "interval": "3s", "timeout": "2s", "start_period": "30s"}


class Release(NamedTuple):
    """The variable parts of the application."""

    error_share: float = 0
    delay_s: float = 0
    needs_db: bool = False
    has_healthcheck: bool = False
    # The script of a further service.
    worker: str | None = None


class Shop:
    def __init__(self, cluster: Cluster, usual: Release):
        self.cluster, self.usual, self.version = cluster, usual, 0
        self.folder = cluster.folder / "shop"
        self.folder.mkdir()
        shutil.copy(REPOSITORY / "tests/fixtures/applications/postgres/entrypoint", self.folder / "start")
        shutil.copy(REPOSITORY / "tests/fixtures/programs/visits.py", self.folder)
        packages, layer = REPOSITORY / "target/applications/small.tar.gz", cluster.folder / "layer.tar"
        expect(packages.exists(), f"{packages} is missing; run `tests/prepare applications`")
        layer.write_bytes(gzip.decompress(packages.read_bytes()))
        config = {"Env": ["PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin"]}
        cluster.wharf("image", "load", write_image(cluster.folder / "image.tar", "packages:1", layer, config))
        self.deploy()
        self.sql("CREATE USER shop PASSWORD 'test'; CREATE TABLE visits (page bytea); GRANT ALL ON visits TO shop")
        self.client = Client(cluster)

    def deploy(self, check: bool = True, **changes) -> int:
        """Deploys a new version with these changes of the usual release, and returns the exit code."""
        self.version += 1
        release = self.usual._replace(**changes)
        texts = {
            "needs_db": "yes" if release.needs_db else "",
            "healthcheck": json.dumps(HEALTHCHECK if release.has_healthcheck else {"disable": True}),
            "worker": WORKER.format(release.worker) if release.worker else "",
        }
        (self.folder / "compose.yaml").write_text(COMPOSE.format(version=self.version, **release._asdict() | texts))
        return self.cluster.wharf("apply", "--wait", "-f", "compose.yaml", cwd=self.folder, check=check).returncode

    def move_database(self, host: int) -> None:
        if host not in self.hosts("db"):
            self.cluster.wharf("volume", "move", "data", f"host-{host}", "-n", "shop", "--wait")

    def sql(self, statement: str) -> None:
        command = ["exec", "shop/db", "--", "psql", "-U", "postgres", "-c", statement]
        wait_for("the database", lambda: self.cluster.wharf(*command))

    def hosts(self, service: str) -> set[int]:
        return set(self.placements(service))

    def placements(self, service: str) -> list[int]:
        """Returns the host of each running replica."""
        found = json.loads(self.cluster.wharf("get", "services", service, "-n", "shop", "-o", "json").stdout)
        return [int(it["node"][-1]) for it in found["status"]["replicas"] if it["state"] == "running"]


class Answer(NamedTuple):
    sent: float
    entrance: tuple[int, int]
    error: str | None


class Client:
    """Calls the entrances in turn until the script ends. A slow answer does not delay the next request."""

    def __init__(self, cluster: Cluster):
        self.tls = ssl.create_default_context(cadata=cluster.wharf("proxy", "ca").stdout)
        self.answers: list[Answer] = []
        self.timeout_s, self.is_paused = TIMEOUT_S, False
        Thread(target=self.keep_calling, daemon=True).start()

    def keep_calling(self) -> None:
        for entrance in itertools.cycle(ENTRANCES):
            if not self.is_paused:
                Thread(target=self.call, args=entrance, daemon=True).start()
            time.sleep(REQUEST_INTERVAL_S)

    def call(self, host: int, port: int) -> None:
        sent = time.monotonic()
        try:
            plain = socket.create_connection((f"10.77.0.1{host}", port), self.timeout_s)
            with self.tls.wrap_socket(plain, server_hostname="shop.test") if port == 443 else plain as stream:
                stream.sendall(b"GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n\r\n")
                status = stream.makefile().readline().strip()
            error = None if " 200 " in status else status or "no answer"
        except OSError as failure:
            error = str(failure)
        self.answers.append(Answer(sent, (host, port), error))

    def since(self, start: float) -> list[Answer]:
        return sorted(answer for answer in self.answers if answer.sent >= start)

    def has_worked(self, seconds: float, start: float, ports: tuple[int, ...] = PORTS) -> bool:
        """Whether all recent requests have succeeded, for that long after `start`. Open ones can still time out."""
        first = time.monotonic() - seconds - self.timeout_s
        answers = [answer for answer in self.since(first) if answer.entrance[1] in ports]
        return first >= start and bool(answers) and not any(answer.error for answer in answers)

    def describe_failures(self, start: float) -> str:
        answers = self.since(start)
        if not (failed := [answer for answer in answers if answer.error]):
            return "client failed for 0 s"
        seconds = failed[-1].sent - failed[0].sent + REQUEST_INTERVAL_S
        places = " ".join(sorted({"{}:{}".format(*answer.entrance) for answer in failed}))
        return f"client failed for {seconds:.0f} s ({len(failed)}/{len(answers)} at {places})"

    def has_failed(self, seconds: float, start: float) -> bool:
        """Whether an entrance began to fail that long ago, still does, and has failed four of five requests."""
        first = time.monotonic() - seconds
        for entrance in ENTRANCES:
            answers = [answer for answer in self.since(start) if answer.entrance == entrance]
            failed = [bool(answer.error) for answer in answers if answer.sent >= first]
            earlier = [answer for answer in answers if answer.sent < first]
            if earlier and earlier[-1].error and answers[-1].error and sum(failed) >= 0.8 * len(failed):
                return True
        return False


class Receiver(ThreadingHTTPServer):
    """A webhook on the router of the hosts. It is registered with the cluster, and collects the notices."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            data = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["data"]
            if self.headers["webhook-id"] not in self.server.titles:
                self.server.titles[self.headers["webhook-id"]] = data["title"]
                self.server.notices += data["notices"]
            self.send_response_only(204)
            self.end_headers()

    def __init__(self, cluster: Cluster, name: str):
        super().__init__(("10.77.0.1", 0), self.Handler)
        self.notices: list[dict] = []
        # By the id of the message, which can arrive twice.
        self.titles: dict[str, str] = {}
        Thread(target=self.serve_forever, daemon=True).start()
        address = cluster.folder / "receiver"
        address.write_text(f"http://10.77.0.1:{self.server_port}/")
        cluster.wharf("notify", "add", name, "--address-file", address)

    def open_problems(self) -> set[str]:
        """Returns the ids of the problems whose beginning has arrived, but not their end."""
        latest = {notice["problem"]["id"]: notice["event"] for notice in self.notices if notice["problem"]}
        begun = {problem for problem, event in latest.items() if event == "problem.began"}
        return {problem for problem in begun if not problem.startswith("cluster-was-down/")}
