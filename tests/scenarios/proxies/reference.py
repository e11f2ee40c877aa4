"""A real Traefik, with its replicas and a mock of Docker's API."""

import json
import socket
import subprocess
import sys
from functools import partial
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from queue import Queue
from socketserver import ThreadingUnixStreamServer
from threading import Thread

from scenarios.harness.cluster import expect, wait_for
from scenarios.proxies.one_host import (
    APP,
    PORT,
    ROUTER_ADDRESS,
    prepared,
    resolve_names,
)
from scenarios.proxies.sites import SERVICES

ADDRESSES = {name: f"127.0.1.{index}" for index, name in enumerate([*SERVICES, "auth"], 1)}
API_VERSION = "1.44"


def expect_listening(address: str) -> None:
    with socket.socket() as stream:
        expect(stream.connect_ex((address, PORT)) == 0, f"nothing listens on {address}:{PORT}")


class DockerApi(BaseHTTPRequestHandler):
    def do_HEAD(self) -> None:
        self.send_response_only(200)
        self.send_header("Api-Version", API_VERSION)
        self.send_header("Content-Type", "application/json")
        self.end_headers()

    def do_GET(self) -> None:
        self.do_HEAD()
        match self.path.partition("?")[0].split("/"):
            case [*_, "version"]:
                self.write({"Version": "25.0.0", "ApiVersion": API_VERSION})
            case [*_, "containers", "json"]:
                self.write([{"Id": name} for name in self.server.labels])
            case [*_, "containers", name, "json"]:
                self.write(self.container(name))
            case [*_, "events"]:
                while True:
                    self.write(self.server.events.get())

    def container(self, name: str) -> dict:
        return {
            "Id": name,
            "Name": f"/{name}",
            "State": {"Running": True, "Status": "running"},
            "Config": {"Labels": self.server.labels[name]},
            "HostConfig": {"NetworkMode": "default"},
            "NetworkSettings": {"Networks": {"default": {"IPAddress": ADDRESSES[name]}}},
        }

    def write(self, document: object) -> None:
        self.wfile.write(json.dumps(document).encode() + b"\n")


class Traefik(ThreadingUnixStreamServer):
    daemon_threads = True

    def __init__(self, folder: Path):
        super().__init__(str(folder / "mock.sock"), DockerApi)
        self.labels: dict[str, dict[str, str]] = {}
        self.events: Queue[dict] = Queue()
        self.log = folder / "traefik.log"
        Thread(target=self.serve_forever, daemon=True).start()
        resolve_names(ADDRESSES["auth"], "auth")
        for name, address in ADDRESSES.items():
            subprocess.Popen([sys.executable, APP, name, address])
            wait_for(f"the replica {name}", partial(expect_listening, address))
        options = [
            "--global.checkNewVersion=false",
            "--global.sendAnonymousUsage=false",
            f"--entryPoints.web.address={ROUTER_ADDRESS}:80",
            f"--entryPoints.websecure.address={ROUTER_ADDRESS}:443",
            f"--providers.docker.endpoint=unix://{self.server_address}",
            "--providers.providersThrottleDuration=10ms",
            "--log.noColor",
        ]
        with self.log.open("w") as log:
            subprocess.Popen([prepared("traefik"), *options], cwd=folder, env={}, stdout=log, stderr=log)

    def announce(self, labels: dict[str, dict[str, str]]) -> None:
        """Replaces the labels of all containers. Traefik follows a moment later."""
        self.labels = labels
        self.events.put({"Type": "container", "Action": "start"})

    def expect_no_errors(self) -> None:
        """Traefik only logs an invalid router, and would be no reference without it."""
        log = self.log.read_text()
        expect(" ERR " not in log, log)
