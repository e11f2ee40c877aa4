"""Finds the differences between the output of `docker-compose config` and that of `wharf convert`.

It compares what a container gets: its image, command, environment, user, health check, ports and mounts, and the
services that start before it. Each function `check_*` yields triples of a subject, the value of the reference, and that
of wharf.
"""

import base64
import posixpath
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
Checks = Iterator[tuple[str, object, object]]

# The fields that name the source of a mount in a manifest.
SOURCES = ["volume", "hostPath", "config", "secret", "tmpfs", "nfs", "image"]
# The paths of a host that belong to its system. They need not tie a service to a node.
SYSTEM_PATH = re.compile(r"/$|/(boot|dev|etc|lib|proc|run|sys|tmp|usr|var/(run|log|lib/docker))(/|$)")
CONFIG_BYTES = 1 << 20
UNIT_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000}


@dataclass
class Pair:
    """Both forms of a project."""

    config: Json
    documents: list[Json]
    folder: Path

    def document(self, kinds: list[str], name: str) -> Json:
        return next((it for it in self.documents if it["kind"] in kinds and it["metadata"]["name"] == name), None)

    def owner(self, name: str) -> str:
        """Returns the service whose replicas a service is a container of. Jobs share no network."""
        mode = self.config["services"][name].get("network_mode", "")
        if not mode.startswith(("service:", "container:")) or self.document(["Service", "Job"], label(name)):
            return name
        other = mode.split(":")[1]
        named = (key for key, it in self.config["services"].items() if it.get("container_name") == other)
        return self.owner(next(named, other))

    def stored(self, source: Json) -> Json:
        """Returns the content of the config or secret that a mount or a value names: bytes, or bytes by key."""
        kind = "secret" if "secret" in source else "config"
        document = self.document([kind.capitalize()], source[kind]) or {}
        if "value" in document:
            return content(document["value"])
        values = {key: content(value) for key, value in document.get("data", {}).items()}
        return values.get(source["key"]) if "key" in source else values

    def text(self, value: Json) -> str:
        return self.stored(value).decode() if isinstance(value, dict) else value

    def words(self, container: Json, field: str) -> list[str]:
        values = {f"$({name})": self.text(value) for name, value in container.get("commandValues", {}).items()}
        return [re.sub(r"\$\(\w+\)", lambda it: values.get(it[0], it[0]), word) for word in container.get(field, [])]


def differences(config: Json, documents: list[Json], folder: Path) -> list[str]:
    pair = Pair(undoubled(config), documents, folder)
    checks = ((name, check) for name in config["services"] for check in check_service(pair, name))
    found = [f"{name}: {what} is {got!r}, not {wanted!r}" for name, (what, wanted, got) in checks if wanted != got]
    owners = {label(pair.owner(name)) for name in config["services"]}
    workloads = {it["metadata"]["name"] for it in documents if it["kind"] in ("Service", "Job")}
    return found + [f"{name}: only wharf has it" for name in sorted(workloads - owners)]


def undoubled(value: Json) -> Json:
    """The reference doubles each dollar sign, so that its output is a Compose file again."""
    if isinstance(value, dict):
        return {undoubled(key): undoubled(item) for key, item in value.items()}
    if isinstance(value, list):
        return [undoubled(item) for item in value]
    return value.replace("$$", "$") if isinstance(value, str) else value


def content(value: Json) -> bytes:
    return base64.b64decode(value["base64"]) if isinstance(value, dict) else value.encode()


def label(name: str) -> str:
    is_valid = re.fullmatch(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?", name)
    return name if is_valid else "-".join(re.findall("[a-z0-9]+", name.lower()))


def clean(path: str) -> str:
    return posixpath.normpath("/" + path.lstrip("/"))


def check_service(pair: Pair, name: str) -> Checks:
    service, owner = pair.config["services"][name], pair.owner(name)
    document = pair.document(["Service", "Job"], label(owner))
    if document is None:
        yield "the service", "present", "missing"
        return
    spec = document["spec"]
    container = next((it for it in spec.get("sidecars", []) if it["name"] == label(name)), spec)
    yield from check_program(pair, service, container)
    yield from check_user(service, container)
    # A job has no probes.
    if document["kind"] != "Job":
        yield from check_health(pair, service.get("healthcheck", {}), container)
    yield from check_mounts(pair, service, container)
    if name == owner:
        members = {key: it for key, it in pair.config["services"].items() if pair.owner(key) == name}
        yield from check_ports(pair, list(members.values()), document)
        named = {other for it in members.values() for other in it.get("depends_on", {})}
        needed = {pair.owner(other) for other in named & pair.config["services"].keys()}
        yield "dependsOn", sorted(label(other) for other in needed - {name}), sorted(spec.get("dependsOn", []))


def check_program(pair: Pair, service: Json, container: Json) -> Checks:
    builds = [it.get("image") for it in pair.config["services"].values() if "build" in it]
    # A built image is pushed into the cluster, under a name there.
    if service.get("image") not in builds or not container["image"].startswith("wharf.internal/"):
        yield "the image", service.get("image"), container["image"]
    entrypoint, command = service.get("entrypoint"), service.get("command") or []
    if entrypoint is not None and not any(entrypoint):
        entrypoint, command = command, []
    yield "the entrypoint", entrypoint or [], pair.words(container, "command")
    yield "the command", command, pair.words(container, "args")
    wanted = {key: value for key, value in service.get("environment", {}).items() if key and value is not None}
    got = {key: pair.text(value) for key, value in container.get("env", {}).items()}
    for key in sorted(wanted.keys() | got.keys()):
        yield f"the variable {key}", wanted.get(key), got.get(key)


def check_user(service: Json, container: Json) -> Checks:
    # Docker reads a group without a user as root's.
    yield "the user", re.sub("^:", "0:", service.get("user", "").rstrip(":")), str(container.get("user", ""))
    yield "the set of groups", set(map(str, service.get("group_add", []))), set(map(str, container.get("groups", [])))


def milliseconds(duration: str) -> float:
    return sum(float(number) * UNIT_MS[unit] for number, unit in re.findall(r"([\d.]+)(ms|s|m|h)", duration))


def check_health(pair: Pair, wanted: Json, container: Json) -> Checks:
    kind, *words = ["NONE"] if wanted.get("disable") else wanted.get("test") or [None]
    health = container.get("health")
    if kind in (None, "NONE") or not isinstance(health, dict):
        yield "the health check", {None: None, "NONE": "none"}.get(kind, words), health
        return
    probe = health.get("readiness", {})
    command = ["/bin/sh", "-c", " ".join(words)] if kind == "CMD-SHELL" else words
    yield "the health check", command, pair.words(container | probe.get("exec", {}), "command")
    # Docker does not restart an unhealthy container.
    yield "the liveness probe", None, health.get("liveness")
    # Both outputs omit their defaults. wharf checks at least once an hour.
    for key in ("interval", "timeout"):
        span = min(milliseconds(wanted.get(key, "")) or 30_000, UNIT_MS["h"])
        yield f"the {key} of the health check in ms", span, milliseconds(probe.get(key, "1s"))
    yield "the number of retries of the health check", wanted.get("retries") or 3, probe.get("failures", 3)


def check_ports(pair: Pair, members: list[Json], document: Json) -> Checks:
    got = {
        (port["port"] + offset, port.get("protocol", "tcp"), port.get("address"), port["publish"] + offset)
        for port in document["spec"].get("ports", [])
        for offset in range(port.get("count", 1))
        if "publish" in port
    }
    networks = [pair.config["networks"][name] for it in members for name in it.get("networks", {})]
    # Docker publishes nothing without a network that leads outside, and a job of wharf receives no connections.
    can_publish = any(not network.get("internal") for network in networks) and document["kind"] != "Job"
    wanted = set()
    for port in [port for it in members for port in it.get("ports", []) if can_publish]:
        address = None if port.get("host_ip") in ("0.0.0.0", "::") else port.get("host_ip")
        key = (port["target"], port["protocol"], address)
        # Docker chooses a port from a range, or any port if there is none.
        published = int(str(port.get("published") or 0).split("-")[0])
        wanted.add((*key, published or next((it[3] for it in got if it[:3] == key), 0)))
    yield "the list of published ports", sorted(wanted, key=str), sorted(got, key=str)


def volumes_of(pair: Pair, service: Json) -> dict[str, Json]:
    """Returns the entries of `volumes` by their targets, with those of `volumes_from`."""
    volumes = {}
    for name, _, mode in (it.partition(":") for it in service.get("volumes_from", [])):
        inherited = volumes_of(pair, pair.config["services"].get(name, {})).items()
        volumes |= {target: it | ({"read_only": True} if mode == "ro" else {}) for target, it in inherited}
    return volumes | {clean(it["target"]): it for it in service.get("volumes", [])}


def check_mounts(pair: Pair, service: Json, container: Json) -> Checks:
    mounts = container.get("mounts", [])
    got = {mount["target"]: [it for it in mounts if it["target"] == mount["target"]] for mount in mounts}
    wanted = volumes_of(pair, service)
    wanted |= {clean(it.split(":")[0]): {"type": "tmpfs"} for it in service.get("tmpfs", [])}
    for section, folder in [("secrets", "/run/secrets"), ("configs", "/")]:
        for it in service.get(section, []):
            target = clean(posixpath.join(folder, it.get("target", it["source"])))
            wanted[target] = {"type": "defined", **pair.config[section][it["source"]]}
    yield "the list of mounts", sorted(wanted), sorted(got)
    for target in sorted(wanted.keys() & got.keys()):
        kinds, kind = kinds_for(pair, wanted[target]), " + ".join(sorted(map(kind_of, got[target])))
        yield f"the kind of {target}", kind if kind in kinds else " or ".join(kinds), kind
        for what, *values in (it for mount in got[target] for it in check_mount(pair, service, wanted[target], mount)):
            yield f"the {what} of {target}", *values


def kind_of(mount: Json) -> str:
    return next(kind for kind in SOURCES if kind in mount)


def kinds_for(pair: Pair, wanted: Json) -> list[str]:
    """Returns the kinds that a mount may become. `config + volume` stands for two mounts with one target."""
    if wanted["type"] == "bind":
        source = Path(wanted["source"])
        return kinds_for_files(pair, source) if source.is_relative_to(pair.folder.parents[1]) else ["hostPath"]
    if "driver_opts" in pair.config.get("volumes", {}).get(wanted.get("source"), {}):
        return SOURCES
    return ["config", "secret"] if wanted["type"] == "defined" else [wanted["type"]]


def kinds_for_files(pair: Pair, source: Path) -> list[str]:
    """Returns the kinds for a path of the project. It needs a volume if any service can write to a part of it."""
    mounts = [it for service in pair.config["services"].values() for it in service.get("volumes", [])]
    writable = [Path(it["source"]) for it in mounts if it["type"] == "bind" and not it.get("read_only")]
    writable = [it for it in writable if it.is_relative_to(pair.folder.parents[1])]
    sizes = [it.stat().st_size for it in [source, *source.rglob("*")] if it.is_file()]
    kinds = ["image"] if sum(sizes) > CONFIG_BYTES else ["config", "secret"]
    if any(source.is_relative_to(it) or it.is_relative_to(source) for it in writable):
        return [f"{kind} + volume" for kind in kinds] + ([] if sizes else ["volume"])
    return kinds


def check_mount(pair: Pair, service: Json, wanted: Json, got: Json) -> Checks:
    kind = kind_of(got)
    source = wanted.get("source") or wanted.get("file")
    definition = pair.config.get("volumes", {}).get(source, {})
    deploy = service.get("deploy", {})
    is_spread = deploy.get("mode") == "global" or deploy.get("placement", {}).get("max_replicas_per_node") == 1
    if kind == "image":
        return
    if kind in ("config", "secret"):
        if source and Path(source).exists():
            yield "content", True, pair.stored(got) == read(Path(source))
        elif "content" in wanted:
            yield "content", wanted["content"].encode(), pair.stored(got)
        return
    options = got[kind] if isinstance(got[kind], dict) else got
    # Nothing writes to the time zone of a node.
    if source not in ("/etc/localtime", "/etc/timezone") and "driver_opts" not in definition:
        yield "read-only flag", wanted.get("read_only", False), options.get("readOnly", kind == "hostPath")
    if kind == "hostPath" and wanted["type"] == "bind":
        yield "path", clean(source), options["path"]
        if not SYSTEM_PATH.match(clean(source)) and not is_spread:
            is_single = service.get("scale", deploy.get("replicas", 1)) <= 1
            yield "pin", is_single or not wanted.get("read_only"), options.get("pin", False)
    if kind == wanted["type"] == "volume" and not source:
        yield "prefix of the volume", "anon", got["volume"].split("--")[0]
    if kind == "volume" and definition and "driver_opts" not in definition:
        yield "volume", label(definition["name"].removeprefix(pair.config["name"] + "_")), got["volume"]
        yield "subfolder", wanted.get("volume", {}).get("subpath"), got.get("subPath")
        # In a file for Swarm, that depends on the other users of the volume.
        is_stack = any(it.get("driver") == "overlay" for it in pair.config.get("networks", {}).values())
        if not is_stack and not [*pair.folder.glob("*stack*.y*ml"), *pair.folder.glob("*swarm*.y*ml")]:
            yield "shared flag", definition.get("x-wharf", {}).get("shared", not is_spread), got.get("shared", False)


def read(path: Path) -> bytes | dict[str, bytes]:
    if path.is_file():
        return path.read_bytes()
    return {str(file.relative_to(path)): file.read_bytes() for file in path.rglob("*") if file.is_file()}
