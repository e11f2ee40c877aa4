"""Random sites, described by Traefik's labels. Start reading at `Site`."""

import re
from random import Random
from typing import NamedTuple

from scenarios.proxies.one_host import PORT

SERVICES = ("red", "green", "blue")
RANGES = ("192.168.7.0/24", "192.168.0.0/16", "198.51.100.7", "198.51.100.0/24")
# The password of each user is NAME-secret.
HASHES = {
    "ada": "$2y$04$wqO5M2UymOwIFi/FHtbRsetY3TE3EpjcUKWCnhX.d..jQNyhmye4a",
    "bob": "$apr1$aHC1ZQOV$YATpxharJjt0f4Huz98Pf0",
    "eve": "{SHA}Kzug5zIiQ3NWioakduUxNzyVkco=",
}
PATH_MATCHERS = (
    *[f"PathPrefix(`{path}`)" for path in ("/admin", "/admin", "/admin/", "/api", "/api/", "/api/v1", "/public", "/")],
    *[f"Path(`{path}`)" for path in ("/admin", "/admin/", "/admin.php", "/api/v1", "/")],
    *[f"PathRegexp(`{pattern}`)" for pattern in (r"\.php$", "^/api/v[0-9]+", "(?i)^/admin", "/(admin|public)(/|$)")],
)
OTHER_MATCHERS = (
    *("Method(`GET`)", "Method(`POST`)", "Header(`X-Mode`, `beta`)", "HeaderRegexp(`X-Mode`, `^(beta|test)`)"),
    *("Query(`debug`, `1`)", "Query(`debug`)", "QueryRegexp(`debug`, `^[0-9]+$`)"),
    *("ClientIP(`192.168.7.0/24`)", "ClientIP(`198.51.100.7`)"),
)
REWRITES = (
    *[{"stripprefix.prefixes": prefixes} for prefixes in ("/api", "/admin", "/api/", "/api/v1,/api,/public")],
    *[{"addprefix.prefix": prefix} for prefix in ("/admin", "/public")],
    {"replacepath.path": "/index.php"},
    {"replacepathregex.regex": "^/api/(.*)", "replacepathregex.replacement": "/$1"},
    {"replacepathregex.regex": "^/(admin|public)", "replacepathregex.replacement": "/${1}2"},
)
REDIRECTS = (
    {"redirectregex.regex": r"^https?://www\.(.+)", "redirectregex.replacement": "https://${1}"},
    {"redirectregex.regex": "^(https?://[^/]+)/admin$", "redirectregex.replacement": "${1}/admin/"},
    {"redirectregex.regex": r"^(.*)\.php", "redirectregex.replacement": "${1}", "redirectregex.permanent": "true"},
)
WEB = {"entrypoints": "web"}
WEBSECURE = {"entrypoints": "websecure", "tls": "true"}


def labels_of(kind: str, name: str, options: dict[str, str]) -> dict[str, str]:
    return {f"traefik.http.{kind}.{name}.{key}": value for key, value in options.items()}


def condition(chance: Random, depth: int = 2) -> str:
    form = chance.choices(["matcher", "!", "&&", "||"], [6, 1, 1, 1])[0] if depth else "matcher"
    if form == "matcher":
        return chance.choice(PATH_MATCHERS if chance.random() < 0.7 else OTHER_MATCHERS)
    left = condition(chance, depth - 1)
    if form == "!":
        return left[1:] if left.startswith("!") else f"!{left}"
    return f"({left} {form} {condition(chance, depth - 1)})"


class Router(NamedTuple):
    # Empty if the rule names no host. It then applies to all sites of the deploy.
    hosts: list[str]
    priority: int
    tls: bool
    container: str
    # Those of the router and of its middlewares.
    labels: dict[str, str]

    def covers(self, host: str) -> bool:
        return not self.hosts or host in self.hosts

    def ties_with(self, other: "Router") -> bool:
        return self.priority == other.priority and (not self.hosts or any(map(other.covers, self.hosts)))


class Site:
    """One or two hosts with two to five routers, whose priorities differ from those of all overlapping routers."""

    def __init__(self, name: str, neighbours: list[Router]):
        self.name = name
        self.chance = Random(name)
        self.hosts = [f"{name}.test", f"www.{name}.test"][: self.chance.randint(1, 2)]
        self.tls_share = self.chance.choice([0, 0.6, 0.6, 1, 1])
        self.routers: list[Router] = []
        count = self.chance.randint(2, 5)
        while len(self.routers) < count:
            router = self.router(f"{name}-r{len(self.routers)}")
            if not any(map(router.ties_with, neighbours + self.routers)):
                self.routers.append(router)

    def rule(self) -> tuple[list[str], str]:
        """Returns the hosts that a new rule can match, and the rule. The first one names all hosts of the site."""
        chance = self.chance
        if not self.routers:
            rule = " || ".join(f"Host(`{host}`)" for host in self.hosts)
            return self.hosts, rule if chance.random() < 0.8 else f"({rule}) && {condition(chance)}"
        host = chance.choice(self.hosts)
        domain = re.escape(self.hosts[0])
        alternatives = " || ".join(f"Host(`{host}`)" for host in self.hosts)
        forms = [
            (12, [host], f"Host(`{host}`) && "),
            (4, self.hosts, f"({alternatives}) && "),
            (2, self.hosts, f"Host(`{self.hosts[0]}`) && {condition(chance, 0)} || Host(`{self.hosts[-1]}`) && "),
            (1, [self.hosts[0], f"www.{self.hosts[0]}"], rf"HostRegexp(`^(www\.)?{domain}$`) && "),
            (1, [f"www.{self.hosts[0]}", f"any.{self.hosts[0]}"], rf"HostRegexp(`^[a-z]+\.{domain}$`) && "),
            (1, [], ""),
        ]
        _, hosts, start = chance.choices(forms, [form[0] for form in forms])[0]
        return hosts, start + condition(chance, 2 if hosts else 0)

    def router(self, name: str) -> Router:
        chance = self.chance
        hosts, rule = self.rule()
        tls = chance.random() < self.tls_share
        options = {"rule": rule} | (WEBSECURE if tls else WEB)
        if chance.random() < (0.25 if hosts else 0.7):
            options["priority"] = str(chance.randint(1, 150))
        if chance.random() < 0.2:
            options["service"] = chance.choice([*SERVICES, "noop@internal"])
        middlewares = {f"{name}-m{index}": settings for index, settings in enumerate(self.middlewares())}
        if not tls and self.tls_share and chance.random() < 0.5:
            middlewares[f"{name}-https"] = {"redirectscheme.scheme": "https"}
        names = [middleware + chance.choice(["", "", "@docker"]) for middleware in middlewares]
        if names and chance.random() < 0.2:
            middlewares[f"{name}-chain"] = {"chain.middlewares": ",".join(names[:2])}
            names[:2] = [f"{name}-chain"]
        if names:
            options["middlewares"] = ",".join(names)
        labels = labels_of("routers", name, options)
        for middleware, settings in middlewares.items():
            labels |= labels_of("middlewares", middleware, settings)
        return Router(hosts, int(options.get("priority", len(rule))), tls, chance.choice(SERVICES), labels)

    def middlewares(self) -> list[dict[str, str]]:
        chance = self.chance
        chosen = [
            {"ipallowlist.sourcerange": ", ".join(chance.sample(RANGES, chance.randint(1, 2)))}
            for _ in range(chance.choices([0, 1, 2], [15, 4, 1])[0])
        ]
        for share, settings in [
            (0.35 if self.routers else 0.15, self.authentication()),
            (0.25, chance.choice(REWRITES)),
            (0.08, chance.choice(REWRITES)),
            (0.08, chance.choice(REDIRECTS)),
            (0.2, {"headers.customrequestheaders.X-Custom": chance.choice(["one", "two", ""])}),
        ]:
            if chance.random() < share:
                chosen.append(settings)
        chance.shuffle(chosen)
        return chosen

    def authentication(self) -> dict[str, str]:
        chance = self.chance
        users = ",".join(f"{user}:{HASHES[user]}" for user in chance.sample(list(HASHES), chance.randint(1, 3)))
        forms = [
            ({"basicauth.users": users}, {"basicauth.headerField": "X-User", "basicauth.removeHeader": "true"}),
            ({"forwardauth.address": f"http://auth:{PORT}/check"}, {"forwardauth.authResponseHeaders": "Remote-User"}),
        ]
        required, optional = chance.choice(forms)
        return required | {key: value for key, value in optional.items() if chance.random() < 0.6}
