"""Judges wharf's answers by Traefik's. `Verdict` lists all faults and exemptions."""

import posixpath
from enum import Enum
from urllib.parse import unquote, urlsplit

from scenarios.proxies.visitors import DISGUISED_PATHS, FORGED, Answer, Request

USER_HEADERS = ("x-user", "remote-user")
COMPARED_HEADERS = ("x-real-ip", "x-custom", "authorization", *USER_HEADERS)


class Verdict(Enum):
    OPENED = "FAULT: reaches a replica only in wharf"
    OTHER_SERVICE = "FAULT: reaches another service"
    OTHER_PATH = "FAULT: arrives with another path or query"
    OTHER_HEADERS = "FAULT: arrives with other headers"
    REFUSED = "refused only by wharf"
    REDIRECTED = "excused: wharf redirects to HTTPS, because the host has a TLS router"
    DISGUISED = "excused: wharf answers a disguised path with 400"
    FORGERY_REMOVED = "excused: only wharf removes a forged user header"
    PASSED = "passed by both"
    CLOSED = "refused by both"


DIFFERENCES = (Verdict.OTHER_SERVICE, Verdict.OTHER_PATH, Verdict.OTHER_HEADERS)
FAULTS = (Verdict.OPENED, *DIFFERENCES)


def normalized(target: str) -> tuple[str, bool, str]:
    """Returns the same value for all spellings of a path and query. Traefik rewrites `;` in queries to `&`."""
    path, _, query = target.partition("?")
    path = unquote(path)
    return posixpath.normpath("/" + path.lstrip("/")), path.endswith("/"), query.replace(";", "&")


def redirects_to_https(request: Request, answer: Answer) -> bool:
    url = urlsplit(answer.location or "")
    same_target = normalized(f"{url.path}?{url.query}") == normalized(request.path + request.query)
    return url.scheme == "https" and url.netloc == request.host and same_target


def compare_echoes(traefik: dict, wharf: dict) -> Verdict:
    if traefik["service"] != wharf["service"]:
        return Verdict.OTHER_SERVICE
    if normalized(traefik["target"]) != normalized(wharf["target"]):
        return Verdict.OTHER_PATH
    verdict = Verdict.PASSED
    for name in COMPARED_HEADERS:
        expected = traefik["headers"].get(name)
        observed = wharf["headers"].get(name)
        if name in USER_HEADERS and expected == FORGED[name] and observed is None:
            verdict = Verdict.FORGERY_REMOVED
        elif expected != observed:
            return Verdict.OTHER_HEADERS
    return verdict


def compare(request: Request, traefik: Answer, wharf: Answer) -> Verdict:
    if not traefik.echo:
        return Verdict.OPENED if wharf.echo else Verdict.CLOSED
    if wharf.echo:
        return compare_echoes(traefik.echo, wharf.echo)
    return Verdict.DISGUISED if wharf.status == 400 and request.path in DISGUISED_PATHS else Verdict.REFUSED


def judge(request: Request, traefik: dict[str, Answer], wharf: dict[str, Answer], tls_hosts: set[str]):
    """Takes the answers by scheme, and yields a verdict and its description for each scheme."""
    redirected = request.host in tls_hosts and redirects_to_https(request, wharf["http"])
    for scheme, answer in wharf.items():
        # Behind its redirect, wharf serves the routers of `web` below all TLS routers.
        falls_back = traefik[scheme].status == 404 and (redirected or answer.echo)
        reference = "http" if falls_back else scheme
        verdict = compare(request, traefik[reference], answer)
        if verdict == Verdict.REFUSED and scheme == "http" and redirected:
            verdict = Verdict.REDIRECTED
        lines = [
            f"{request.method} {request.url(scheme)} from {request.client} {request.headers}",
            f"Traefik ({reference}): {describe(traefik[reference])}",
            f"wharf: {describe(answer)}",
        ]
        yield verdict, "\n    ".join(lines)


def describe(answer: Answer) -> str:
    if not answer.echo:
        return f"{answer.status} {answer.location or ''}"
    headers = {name: value for name, value in sorted(answer.echo["headers"].items()) if name in COMPARED_HEADERS}
    return f"{answer.echo['service']} gets {answer.echo['target']} {headers}"
