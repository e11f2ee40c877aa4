"""A client outside of the cluster that calls the route at all running hosts."""

import http.client
import itertools
import re
import socket
import ssl
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event
from typing import NamedTuple

from scenarios.fleet.hosts import Fleet
from scenarios.harness.cluster import address_of, expect

SITE = "web.test"
REQUESTS_PER_S = 50
TIMEOUT_S = 10


class Answer(NamedTuple):
    sent: float
    seconds: float
    host: int
    # Exactly one of these is set.
    version: int | None
    error: str | None


class Client:
    """Each request has a new TLS connection, and none is repeated."""

    def __init__(self, fleet: Fleet):
        self.fleet = fleet
        self.tls = ssl.create_default_context(cadata=fleet.wharf("proxy", "ca").stdout)

    def call(self, host: int) -> Answer:
        sent, version, error = time.monotonic(), None, None
        try:
            plain = socket.create_connection((address_of(host), 443), TIMEOUT_S)
            with self.tls.wrap_socket(plain, server_hostname=SITE) as stream, http.client.HTTPResponse(stream) as response:
                stream.sendall(f"GET / HTTP/1.1\r\nHost: {SITE}\r\nConnection: close\r\n\r\n".encode())
                response.begin()
                greeting = re.search(rb"version (\d+),", response.read())
            if response.status == 200 and greeting:
                version = int(greeting[1])
            else:
                error = f"status {response.status}"
        except (OSError, http.client.HTTPException) as failure:
            error = repr(failure)
        return Answer(sent, time.monotonic() - sent, host, version, error)

    def expect_version(self, version: int) -> None:
        """Fails unless each running host answers with this version."""
        for host in self.fleet.nodes:
            answer = self.call(host)
            expect(answer.version == version, answer)

    @contextmanager
    def calling(self) -> Iterator[list[Answer]]:
        """Calls the running hosts in turn. A slow answer does not delay the next request.

        The list is filled at the end, in the order of the requests. It omits the hosts that are off by then.
        """

        def keep_calling() -> None:
            began = time.monotonic()
            for count in itertools.count():
                if done.wait(began + count / REQUESTS_PER_S - time.monotonic()):
                    return
                nodes = self.fleet.nodes
                calls.append(pool.submit(self.call, nodes[count % len(nodes)]))

        answers: list[Answer] = []
        calls: list[Future[Answer]] = []
        done = Event()
        with ThreadPoolExecutor(REQUESTS_PER_S * TIMEOUT_S) as pool:
            caller = pool.submit(keep_calling)
            try:
                yield answers
            finally:
                done.set()
                caller.result()
        answers += [call.result() for call in calls if call.result().host in self.fleet.nodes]


def describe(answers: list[Answer]) -> str:
    errors = Counter(answer.error for answer in answers if answer.error)
    slowest = max(answer.seconds for answer in answers)
    kinds = "".join(f"; {count} x {error}" for error, count in errors.most_common())
    return f"{errors.total()} of {len(answers)} failed, the slowest took {slowest:.1f} s{kinds}"
