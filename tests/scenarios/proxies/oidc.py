"""An OpenID Connect provider with the authorization code flow. It signs with openssl."""

import json
import secrets
import subprocess
import time
from base64 import urlsafe_b64encode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from urllib.parse import parse_qsl, urlencode, urlsplit

from scenarios.harness.cluster import run
from scenarios.proxies.one_host import ROUTER_ADDRESS

PORT = 9000
ISSUER = f"http://{ROUTER_ADDRESS}:{PORT}"
DISCOVERY = {
    "issuer": ISSUER,
    "authorization_endpoint": f"{ISSUER}/login",
    "token_endpoint": f"{ISSUER}/token",
    "jwks_uri": f"{ISSUER}/keys",
    "id_token_signing_alg_values_supported": ["RS256"],
}


def encode(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        pages = {"/.well-known/openid-configuration": DISCOVERY, "/keys": self.server.keys, "/login": "Post `email`."}
        page = pages.get(urlsplit(self.path).path)
        self.answer(200 if page else 404, page)

    def do_POST(self) -> None:
        url = urlsplit(self.path)
        form = dict(parse_qsl(url.query) + parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        if form["redirect_uri"] not in self.server.callbacks:
            self.answer(400, {"error": f"{form['redirect_uri']} is not registered"})
        elif url.path == "/login":
            code = secrets.token_hex()
            self.server.logins[code] = form
            self.answer(302, None, Location=f"{form['redirect_uri']}?{urlencode({'code': code, 'state': form['state']})}")
        elif login := self.server.logins.pop(form["code"], None):
            token = self.server.id_token(login)
            self.answer(200, {"access_token": "unused", "token_type": "Bearer", "expires_in": 3600, "id_token": token})
        else:
            self.answer(400, {"error": "invalid_grant"})

    def answer(self, status: int, document: object, **headers: str) -> None:
        self.send_response_only(status)
        for name, value in (headers | {"Content-Type": "application/json"}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())


class Provider(ThreadingHTTPServer):
    """Keeps no sessions, so that each visit ends at the login form."""

    def __init__(self, folder: Path, callbacks: list[str]):
        super().__init__((ROUTER_ADDRESS, PORT), Handler)
        self.callbacks = callbacks
        self.logins: dict[str, dict[str, str]] = {}
        self.key = folder / "oidc.key"
        run("openssl", "genrsa", "-out", self.key, 2048)
        modulus = run("openssl", "rsa", "-in", self.key, "-noout", "-modulus").stdout.partition("=")[2]
        self.keys = {"keys": [{"kty": "RSA", "alg": "RS256", "n": encode(bytes.fromhex(modulus)), "e": "AQAB"}]}
        Thread(target=self.serve_forever, daemon=True).start()

    def id_token(self, login: dict[str, str]) -> str:
        claims = {"iss": ISSUER, "aud": login["client_id"], "exp": int(time.time()) + 3600}
        claims |= {"sub": login["email"], "email": login["email"], "email_verified": True}
        text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
        signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", self.key], input=text.encode())
        return f"{text}.{encode(signature)}"
