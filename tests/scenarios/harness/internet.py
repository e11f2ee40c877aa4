"""The services around a public site, on the private host: two name servers, a CA, and a mock of Cloudflare's API.

The secondary name server gets changes only every 8 seconds, and the CA asks only that one.
"""

import base64
import json
import os
import ssl
import subprocess
import threading
import time
import uuid
from collections.abc import Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from scenarios.harness.cluster import HOSTS, Cluster, run, wait_for
from scenarios.harness.images import write_busybox, write_image

PRIMARY, SECONDARY = "192.0.2.2", "192.0.2.3"
DIRECTORY = f"https://{PRIMARY}:14000/dir"
TSIG_KEY, BINDING_KEY, API_TOKEN = (base64.b64encode(bytes([n]) * 33).decode() for n in (1, 2, 3))
ZONES = ("example.com", "example.net", "example.test", "corp")


def start(name: str, line: str) -> None:
    with open(f"{name}.log", "w") as log:
        subprocess.Popen(line.split(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def start_name_server(address: str, role: str) -> None:
    folder = Path(address).absolute()
    folder.mkdir()
    records = f"""$TTL 5\n@ SOA ns1.example.com. root 1 8 2 9999 5\n@ NS ns1.example.com.\n@ NS ns2.example.com.
ns1 A {PRIMARY}\nns2 A {SECONDARY}\n"""
    for zone in ZONES:
        (folder / f"{zone}.zone").write_text(records)
    (folder / "conf").write_text(
        f"server:\n rundir: {folder}\n listen: {address}\ndatabase:\n storage: {folder}\n"
        f"key:\n - id: wharf\n   algorithm: hmac-sha256\n   secret: {TSIG_KEY}\n"
        f"remote:\n - id: primary\n   address: {PRIMARY}\n   key: wharf\n"
        "acl:\n - id: signed\n   key: wharf\n   action: [update, transfer]\n"
        f"template:\n - id: default\n   storage: {folder}\n   {role}\nzone:\n"
        + "".join(f" - domain: {zone}\n" for zone in ZONES)
    )
    start(f"knot-{address}", f"knotd -c {folder}/conf")
    wait_for("the name server", lambda: run("kdig", "+tcp", f"@{address}", "corp"))


def update(zone: str, *changes: str) -> None:
    script = "\n".join([f"server {PRIMARY}", f"zone {zone}.", *changes, "send", ""])
    subprocess.run(["knsupdate", "-y", f"hmac-sha256:wharf:{TSIG_KEY}"], input=script, text=True, check=True)


def look_up(name: str, kind: str = "A", server: str = PRIMARY) -> list[str]:
    return run("kdig", "+short", f"@{server}", name, kind).stdout.split()


def count_at_ca(text: str) -> int:
    return Path(os.environ["TMPDIR"], "pebble.log").read_text().count(text)


def start_cluster(wharf: Path, hosts: Sequence[int] = HOSTS) -> Cluster:
    """Starts everything, with its files in the current folder. The image shop/web:1 answers `new` at port 8080."""
    run("ip", "address", "add", f"{SECONDARY}/32", "dev", "test0")
    start_name_server(PRIMARY, "acl: signed")
    start_name_server(SECONDARY, "master: primary")
    run("sh", "-c", f"openssl req -x509 -nodes -subj /CN=ca -addext subjectAltName=IP:{PRIMARY} -keyout key -out https.pem")
    pebble = {"listenAddress": f"{PRIMARY}:14000", "managementListenAddress": f"{PRIMARY}:15000"}
    pebble |= {"certificate": "https.pem", "privateKey": "key", "httpPort": 80, "tlsPort": 443}
    pebble |= {"externalAccountBindingRequired": True, "externalAccountMACKeys": {"team": BINDING_KEY}}
    Path("pebble.json").write_text(json.dumps({"pebble": pebble}))
    start("pebble", f"env PEBBLE_VA_NOSLEEP=1 pebble -config pebble.json -dnsserver {SECONDARY}:53")
    os.environ |= {"no_proxy": "*", "NO_PROXY": "*", "CURL_CA_BUNDLE": str(Path("root.pem").absolute())}
    wait_for("the CA", lambda: run("curl", "-f", "--cacert", "https.pem", "-oroot.pem", f"https://{PRIMARY}:15000/roots/0"))
    for name, secret in [("tsig", TSIG_KEY), ("binding", BINDING_KEY), ("token", API_TOKEN)]:
        Path(f"{name}.txt").write_text(f"{secret}\r\n", encoding="utf-8-sig")

    cluster = Cluster(wharf, hosts)
    ca = f"--acme-directory {DIRECTORY} --acme-ca https.pem --acme-eab team --acme-eab-key-file binding.txt"
    wait_for("the newest level", lambda: cluster.wharf("proxy", "configure", *ca.split()))
    write_busybox(Path.cwd())
    command = ["sh", "-c", "echo new >/etc/index.html; exec busybox httpd -f -p 8080 -h /etc"]
    write_image(Path("web.tar"), "shop/web:1", Path("busybox.tar"), {"Cmd": command, "Env": ["PATH=/bin"]})
    cluster.wharf("image", "load", "web.tar")
    return cluster


class Cloudflare(BaseHTTPRequestHandler):
    """The zone bücher.example.net, after https://developers.cloudflare.com/api/. The name servers get its records.

    `server.blocked_until` begins a rate limit, and `server.outages` is the number of error pages to send. As in the
    free plan, the zone has room for 200 records, and more than 1,200 requests in five minutes block all for that long.
    """

    ZONE = "xn--bcher-kva.example.net"
    URL = f"https://{PRIMARY}:8443/client/v4"

    @classmethod
    def start(cls) -> ThreadingHTTPServer:
        server, tls = ThreadingHTTPServer((PRIMARY, 8443), cls), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain("https.pem", "key")
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.records, server.blocked_until, server.outages, server.limited = {}, 0, 0, 0
        server.requests = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return server

    def log_message(self, *_) -> None:
        pass

    def send(self, status: int, text: str) -> None:
        self.send_response(status)
        if status == 429:
            self.send_header("Retry-After", str(int(self.server.blocked_until - time.monotonic()) + 1))
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def refuse(self, status: int, code: int, message: str) -> None:
        self.send(status, json.dumps({"success": False, "errors": [{"code": code, "message": message}], "result": None}))

    def answer(self, result: object, **more) -> None:
        self.send(200, json.dumps({"success": True, "errors": [], "messages": [], "result": result} | more))

    def page(self, objects: list[dict], query: dict) -> None:
        found = [it for it in objects if it["name"] == query.get("name", it["name"])]
        # Zones have their names in Unicode.
        found = [it if "type" in it else it | {"name": it["name"].encode().decode("idna")} for it in found]
        page, size = int(query.get("page", 1)), int(query.get("per_page", 20))
        info = {"page": page, "per_page": size, "total_count": len(found), "total_pages": -(-len(found) // size)}
        self.answer(found[(page - 1) * size : page * size], result_info=info)

    def create(self, new: dict) -> None:
        if any((it["name"], it["content"]) == (new["name"], new["content"]) for it in list(self.server.records.values())):
            return self.refuse(400, 81058, "An identical record already exists.")
        if new["ttl"] < 60 or not new["name"].endswith(f".{self.ZONE}"):
            return self.refuse(400, 1004, "DNS Validation Error")
        if len(self.server.records) >= 200:
            return self.refuse(400, 81045, "Record quota exceeded.")
        new["id"] = uuid.uuid4().hex
        update("example.net", "add {name}. {ttl} {type} {content}".format(**new))
        # Proxied records have the TTL "automatic".
        self.server.records[new["id"]] = new = new | ({"ttl": 1} if new.get("proxied") else {})
        return self.answer(new)

    def do_GET(self) -> None:
        url, records = urlsplit(self.path), self.server.records
        body, query = self.rfile.read(int(self.headers.get("Content-Length", 0))), dict(parse_qsl(url.query))
        time.sleep(0.15)  # The latency of the real API.
        self.server.requests.append(now := time.monotonic())
        if now > self.server.blocked_until and sum(now - it < 300 for it in self.server.requests) > 1_200:
            self.server.blocked_until = now + 300
        match self.command, url.path.removeprefix("/client/v4/").split("/"):
            case _ if self.headers["Authorization"] != f"Bearer {API_TOKEN}":
                self.refuse(403, 9109, "Invalid access token")
            case _ if time.monotonic() < self.server.blocked_until:
                self.server.limited += 1
                self.refuse(429, 971, "Too many requests")
            case _ if self.server.outages:
                self.server.outages -= 1
                self.send(502, "<html>Bad gateway</html>")
            case "GET", ["zones"]:
                self.page([{"id": "z1", "name": self.ZONE, "status": "active"}], query)
            case "GET", ["zones", "z1", "dns_records"]:
                self.page(list(records.values()), query)
            case "POST", ["zones", "z1", "dns_records"]:
                self.create(json.loads(body))
            case "PATCH", ["zones", "z1", "dns_records", key] if key in records:
                records[key] |= json.loads(body)
                self.answer(records[key])
            case "DELETE", ["zones", "z1", "dns_records", key] if key in records:
                update("example.net", "del {name}. {type} {content}".format(**records.pop(key)))
                self.answer({"id": key})
            case _:
                self.refuse(404, 7003, "No route for that URI")

    do_POST = do_PATCH = do_DELETE = do_GET
