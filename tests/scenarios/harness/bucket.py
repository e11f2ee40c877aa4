"""A bucket of MinIO on the private host, behind a proxy that can fail and checks signed headers as Amazon does."""

import contextlib
import http.client
import http.server
import os
import re
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from enum import Enum
from pathlib import Path

from scenarios.harness.cluster import PATIENCE_S, REPOSITORY, expect, run, wait_for

MINIO = "127.0.0.1:9000"
PROXY = ("192.0.2.2", 9001)
URL = f"http://{PROXY[0]}:{PROXY[1]}/backups"


class Outage(Enum):
    """The methods that fail, with the status and the error code of S3."""

    READ_ONLY = ("PUT", "POST", "DELETE"), 403, "AccessDenied"
    UNAVAILABLE = ("PUT", "POST", "DELETE", "GET", "HEAD"), 503, "ServiceUnavailable"


class Bucket(http.server.ThreadingHTTPServer):
    """Puts its credentials into the environment."""

    request_queue_size = 128

    def __init__(self, folder: Path):
        super().__init__(PROXY, Forwarder)
        # The keys are the addresses of clients.
        self.outages: dict[str, Outage] = {}
        self.uploads: Counter[str] = Counter()
        self.upload_begun = threading.Condition()
        user, password = "test-user", "test-password"
        os.environ.pop("AWS_SESSION_TOKEN", None)
        os.environ.update(AWS_ACCESS_KEY_ID=user, AWS_SECRET_ACCESS_KEY=password)
        settings = {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        (folder / "minio/backups").mkdir(parents=True)
        command = [REPOSITORY / "target/backups/bin/minio", "server", "--quiet", "--address", MINIO, folder / "minio"]
        with open(folder / "minio.log", "w") as log:
            subprocess.Popen(command, env=os.environ | settings, stdout=log, stderr=log)
        wait_for("MinIO", lambda: run("curl", "-fsS", "--noproxy", "*", f"http://{MINIO}/minio/health/cluster"))
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @contextlib.contextmanager
    def failing(self, outage: Outage, hosts: Iterable[int]) -> Iterator[None]:
        self.outages = {f"10.77.0.1{host}": outage for host in hosts}
        try:
            yield
        finally:
            self.outages = {}

    def await_uploads(self, host: int, count: int) -> None:
        """Returns as soon as a host has begun that many further uploads."""
        address = f"10.77.0.1{host}"
        with self.upload_begun:
            wanted = self.uploads[address] + count
            has_begun = self.upload_begun.wait_for(lambda: self.uploads[address] >= wanted, PATIENCE_S)
        expect(has_begun, f"host-{host} uploads nothing")

    def handle_error(self, request, client_address) -> None:
        """Ignores the connections of hosts that have lost power."""
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


class Forwarder(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Bucket

    def answer(self, body: bytes) -> tuple[int, dict[str, str], bytes]:
        if signed := re.search("SignedHeaders=([^, ]*)", self.headers.get("authorization", "")):
            unsigned = {name.lower() for name in self.headers} - {"x-amz-content-sha256", *signed[1].split(";")}
            if any(name in ("host", "content-md5") or name.startswith("x-amz-") for name in unsigned):
                return 403, {}, b"<Error><Code>AccessDenied</Code><Message>A header is not signed</Message></Error>"
        if outage := self.server.outages.get(self.client_address[0]):
            methods, status, code = outage.value
            if self.command in methods:
                return status, {}, f"<Error><Code>{code}</Code><Message>{outage.name}</Message></Error>".encode()
        with contextlib.closing(http.client.HTTPConnection(MINIO)) as minio:
            minio.request(self.command, self.path, body or None, dict(self.headers))
            response = minio.getresponse()
            return response.status, {name.lower(): value for name, value in response.getheaders()}, response.read()

    def forward(self) -> None:
        status, headers, content = self.answer(self.rfile.read(int(self.headers.get("content-length", 0))))
        headers.pop("transfer-encoding", None)
        headers.setdefault("content-length", str(len(content)))
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)

    def do_PUT(self) -> None:
        with self.server.upload_begun:
            self.server.uploads[self.client_address[0]] += 1
            self.server.upload_begun.notify_all()
        self.forward()

    do_GET = do_HEAD = do_POST = do_DELETE = forward
