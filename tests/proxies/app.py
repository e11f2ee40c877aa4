"""The replicas behind both proxies: `app.py NAME [ADDRESS]`. The one named `auth` answers forward authentication."""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PORT = 8080


class Echo(BaseHTTPRequestHandler):
    """Describes the request in the header `X-Echo`, so that HEAD works too."""

    protocol_version = "HTTP/1.1"

    def decide(self) -> tuple[int, dict[str, str]]:
        headers = {name.lower(): ", ".join(self.headers.get_all(name)) for name in self.headers}
        # `self.path` has its leading slashes merged.
        echo = {"service": sys.argv[1], "target": self.requestline.split()[1], "headers": headers}
        return 200, {"X-Echo": json.dumps(echo)}

    def answer(self) -> None:
        status, headers = self.decide()
        self.send_response_only(status)
        for name, value in (headers | {"Content-Length": "0"}).items():
            self.send_header(name, value)
        self.end_headers()

    do_GET = do_HEAD = do_POST = do_DELETE = answer


class Auth(Echo):
    """Admits everybody to /public, only `boss` to /admin, and also `staff` to the rest."""

    def decide(self) -> tuple[int, dict[str, str]]:
        user = self.headers["X-Token"]
        uri = self.headers["X-Forwarded-Uri"]
        if uri.startswith("/public"):
            return 200, {}
        if user == "boss" or (user == "staff" and not uri.startswith("/admin")):
            return 200, {"Remote-User": user}
        return 403, {}


if __name__ == "__main__":
    address = sys.argv[2] if sys.argv[2:] else ""
    ThreadingHTTPServer((address, PORT), Auth if sys.argv[1] == "auth" else Echo).serve_forever()
