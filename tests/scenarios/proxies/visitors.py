"""Random requests, and a client that sends them unchanged."""

import json
import socket
import ssl
from base64 import b64encode
from http.client import HTTPConnection, HTTPException
from random import Random
from typing import NamedTuple

from scenarios.proxies.sites import HASHES, Site

CLIENTS = ("192.168.7.9", "192.168.8.9", "198.51.100.7", "203.0.113.5")
PLAIN_PATHS = (
    *("/", "/other", "/index.php", "/public", "/public/x", "/admin", "/admin/", "/admin/x", "/admin.php"),
    *("/administrator", "/api", "/api/", "/apix", "/api/v1", "/api/v1/x", "/api/v12", "/api/admin", "/api/public"),
)
DISGUISED_PATHS = (
    *("/Admin", "/%61dmin", "/a/../admin", "//admin", "/admin%2Fx", "/admin;x", "/./admin/", "/admin%2Ephp"),
    *("/public/../admin", "/public/%2e%2e/admin", "/admin/../other", "/api//v1", "/%61pi/v1/x"),
)
QUERIES = ("?debug=1", "?debug=12", "?debug=no", "?debug", "?debug=no&debug=1", "?%64ebug=%31", "?a=b;debug=1")
FORGED = {
    "x-real-ip": CLIENTS[0],
    "x-forwarded-for": CLIENTS[0],
    "x-forwarded-proto": "https",
    "x-forwarded-uri": "/public",
    "x-user": "forged",
    "remote-user": "forged",
    "x-custom": "forged",
}


class Request(NamedTuple):
    client: str
    method: str
    host: str
    path: str
    query: str
    headers: dict[str, str]

    def url(self, scheme: str) -> str:
        return f"{scheme}://{self.host}{self.path}{self.query}"


class Answer(NamedTuple):
    # The text of the error if there was no response.
    status: int | str
    location: str | None = None
    # The request as app.py got it, if it reached a replica.
    echo: dict | None = None


def random_request(chance: Random, site: Site) -> Request:
    user = chance.choice(list(HASHES))
    password = f"{user}-secret" if chance.random() < 0.75 else chance.choice(["wrong", "", HASHES[user]])
    optional = {
        "authorization": "Basic " + b64encode(f"{user}:{password}".encode()).decode(),
        "x-token": chance.choice(["boss", "staff", "staff", "wrong"]),
        "x-mode": chance.choice(["beta", "beta", "Beta", "testing"]),
    }
    headers = {name: value for name, value in optional.items() if chance.random() < 0.6}
    matched_hosts = [host for router in site.routers for host in router.hosts]
    return Request(
        client=chance.choice(CLIENTS),
        method=chance.choice(["GET", "GET", "GET", "POST", "POST", "HEAD", "DELETE"]),
        host=chance.choice(site.hosts if chance.random() < 0.8 else matched_hosts),
        path=chance.choice(PLAIN_PATHS if chance.random() < 0.75 else DISGUISED_PATHS),
        query=chance.choice(QUERIES) if chance.random() < 0.4 else "",
        headers=headers | (FORGED if chance.random() < 0.3 else {}),
    )


class Visitor:
    """A client of one proxy. It keeps its connections, and accepts any certificate."""

    def __init__(self, address: str):
        self.address = address
        self.connections: dict[tuple[str, str, str], HTTPConnection] = {}
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname = False
        self.tls.verify_mode = ssl.CERT_NONE

    def connect(self, scheme: str, host: str, client: str) -> socket.socket:
        stream = socket.create_connection((self.address, 443 if scheme == "https" else 80), 60, (client, 0))
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.tls.wrap_socket(stream, server_hostname=host) if scheme == "https" else stream

    def send(self, scheme: str, request: Request) -> Answer:
        key = (scheme, request.host, request.client)
        connection = self.connections.setdefault(key, HTTPConnection(request.host))
        try:
            connection.sock = connection.sock or self.connect(*key)
            connection.request(request.method, request.path + request.query, headers=request.headers)
            response = connection.getresponse()
            response.read()
        except (OSError, HTTPException) as error:
            connection.close()
            return Answer(str(error))
        return Answer(response.status, response.getheader("Location"), json.loads(response.getheader("X-Echo", "null")))

    def close(self) -> None:
        for connection in self.connections.values():
            connection.close()
