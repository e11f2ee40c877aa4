"""Runs the recipes for oauth2-proxy with the real program: in one project, and as one login for several projects.

Needs root and `tests/prepare proxies`.
"""

import argparse
import json
import secrets
import ssl
from functools import partial
from typing import NamedTuple
from urllib import request
from urllib.error import HTTPError
from urllib.parse import urlencode

from scenarios.harness.cluster import Failure, enter_private_host, expect, wait_for
from scenarios.proxies.oidc import ISSUER, Provider
from scenarios.proxies.one_host import (
    PORT,
    WHARF_ADDRESS,
    OneHost,
    app_service,
    prepared,
    resolve_names,
    service,
)

SINGLE_HOST = "wiki.single.test"
LOGIN_HOST = "login.example.test"
SHARING_HOSTS = {"wiki": "wiki.example.test", "shop": "shop.example.test"}
TARGET = "/pages/a%20b?tab=2&next=%2Fhome"
USER = "ada@example.test"
IDENTITY = "X-Auth-Request-Email"
FORGERIES = (
    {IDENTITY: "forged", IDENTITY.replace("-", "_"): "forged"},
    {IDENTITY: "forged", "X-Forwarded-Uri": "/oauth2/callback", "X-Forwarded-Host": LOGIN_HOST},
)
FORWARD_AUTH = {"service": "oauth2-proxy", "port": 4180, "headers": [IDENTITY]}
OPTIONS = (
    "--provider=oidc",
    f"--oidc-issuer-url={ISSUER}",
    "--client-id=wharf",
    "--client-secret=test",
    f"--cookie-secret={secrets.token_hex(16)}",
    "--email-domain=example.test",
    "--http-address=0.0.0.0:4180",
    "--upstream=static://202",
    "--reverse-proxy",
    "--set-xauthrequest",
    "--skip-provider-button",
)


class Page(NamedTuple):
    url: str
    status: int
    # The request as app.py got it, if it reached a replica.
    echo: dict | None


class Browser:
    """Keeps cookies, follows redirects, and trusts only the cluster's CA."""

    def __init__(self, cluster: OneHost):
        tls = request.HTTPSHandler(context=ssl.create_default_context(cadata=cluster.wharf("proxy", "ca").stdout))
        self.opener = request.build_opener(request.ProxyHandler({}), request.HTTPCookieProcessor(), tls)

    def open(self, url: str, headers: dict | None = None, form: dict | None = None) -> Page:
        body = urlencode(form).encode() if form else None
        try:
            response = self.opener.open(request.Request(url, body, headers or {}), timeout=60)
        except HTTPError as error:
            response = error
        except OSError as error:
            raise Failure(f"{url}: {error}") from error
        with response:
            return Page(response.url, response.status, json.loads(response.headers.get("X-Echo", "null")))

    def expect_login_form(self, host: str, headers: dict | None = None) -> Page:
        page = self.open(f"https://{host}{TARGET}", headers)
        expect(page.url.startswith(f"{ISSUER}/login?"), f"expected the login form: {page}")
        return page

    def log_in(self, host: str, email: str) -> Page:
        form = wait_for("the login form", partial(self.expect_login_form, host))
        return self.open(form.url, form={"email": email})

    def expect_admitted(self, host: str, headers: dict | None = None) -> None:
        url = f"https://{host}{TARGET}"
        page = self.open(url, headers)
        expect(page.url == url and page.echo, f"expected {url}: {page}")
        expect((page.echo["service"], page.echo["target"]) == (host, TARGET), page)
        # CGI and WSGI do not distinguish `_` from `-`.
        users = [value for name, value in page.echo["headers"].items() if name.replace("_", "-") == IDENTITY.lower()]
        expect(users == [USER], f"expected only the user {USER}: {page}")


def guarded_app(host: str, forward_auth: dict) -> dict:
    return app_service(host) | {"x-wharf": {"routes": [{"host": host, "port": PORT, "forwardAuth": forward_auth}]}}


def deploy_single_project(cluster: OneHost) -> None:
    # Without this route, the provider's callback is guarded too, and starts another login.
    settings = {"routes": [{"host": SINGLE_HOST, "path": "/oauth2", "port": 4180}]}
    proxy = service("/oauth2-proxy", *OPTIONS) | {"x-wharf": settings}
    cluster.compose("single", {"oauth2-proxy": proxy, "web": guarded_app(SINGLE_HOST, FORWARD_AUTH)}, "up", "-d")


def deploy_shared_login(cluster: OneHost) -> None:
    # A host belongs to one namespace, so the callback needs a host of its own.
    options = [
        f"--redirect-url=https://{LOGIN_HOST}/oauth2/callback",
        "--cookie-domain=.example.test",
        "--whitelist-domain=.example.test",
    ]
    settings = {
        "routes": [{"host": LOGIN_HOST, "port": 4180, "public": True}],
        "allowFrom": [{"namespace": project} for project in SHARING_HOSTS],
    }
    proxy = service("/oauth2-proxy", *OPTIONS, *options) | {"x-wharf": settings}
    cluster.compose("login", {"oauth2-proxy": proxy}, "up", "-d")
    for project, host in SHARING_HOSTS.items():
        cluster.compose(project, {"web": guarded_app(host, FORWARD_AUTH | {"namespace": "login"})}, "up", "-d")


def check_login(cluster: OneHost, login_host: str, hosts: list[str]) -> None:
    """Checks that one login at the first host opens all hosts, for that user only and until the logout."""
    user = Browser(cluster)
    page = user.log_in(hosts[0], USER)
    # oauth2-proxy remembers the host only if the proxy's `Host` differs from its `X-Forwarded-Host`.
    expect(page.url == f"https://{hosts[0]}{TARGET}", f"expected the original URL: {page}")
    stranger = Browser(cluster)
    page = stranger.log_in(hosts[0], "eve@elsewhere.test")
    expect(page.status == 403, f"expected 403 for a user of another domain: {page}")
    for host in hosts:
        wait_for("the application", partial(user.expect_admitted, host))
        for headers in FORGERIES:
            user.expect_admitted(host, headers)
            stranger.expect_login_form(host, headers)
        # oauth2-proxy itself answers the first two with 200.
        for path in ("/ping", "/robots.txt", "/oauth2x", "/oauth2/../pages", "/oauth2/..%2Fpages"):
            page = stranger.open(f"https://{host}{path}")
            expect(not page.echo, f"{path} needs no login: {page}")
    user.open(f"https://{login_host}/oauth2/sign_out")
    for host in hosts:
        user.expect_login_form(host)
    print(f"passed: one login for {' and '.join(hosts)}")


def main() -> None:
    arguments = enter_private_host(argparse.ArgumentParser(description=__doc__))
    cluster = OneHost(arguments.wharf, prepared("oauth2-proxy"))
    resolve_names(WHARF_ADDRESS, SINGLE_HOST, LOGIN_HOST, *SHARING_HOSTS.values())
    Provider(cluster.folder, [f"https://{host}/oauth2/callback" for host in (SINGLE_HOST, LOGIN_HOST)])
    try:
        deploy_single_project(cluster)
        check_login(cluster, SINGLE_HOST, [SINGLE_HOST])
        deploy_shared_login(cluster)
        check_login(cluster, LOGIN_HOST, list(SHARING_HOSTS.values()))
    except Failure:
        cluster.print_logs()
        for project in ("single", "login"):
            print(cluster.wharf("logs", f"{project}/oauth2-proxy", "--tail", 20, check=False).stdout)
        raise
