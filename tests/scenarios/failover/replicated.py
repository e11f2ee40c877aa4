"""The tutorial's project on the way through the guide "Survive the loss of a host", and its clients.

The zone is example.test, whose certificates need no CA. `postgres:17` is the stand-in of `tests/prepare postgres`, on
which the real Dockerfile of the block builds.
"""

import http.client
import itertools
import os
import random
import re
import shutil
import socket
import ssl
import time
from collections import Counter
from pathlib import Path
from threading import Thread

from scenarios.harness import internet
from scenarios.harness.cluster import (
    HOSTS,
    REPOSITORY,
    Cluster,
    expect,
    path_on,
    run,
    wait_for,
)
from scenarios.harness.images import write_image

ZONE = "example.test"
SITE = f"shop.{ZONE}"
TTL_S = 30
TIMEOUT_S = 5
TUTORIAL = (REPOSITORY / "deploy/start/tutorial.md").read_text()
GUIDE = (REPOSITORY / "deploy/guides/survive-the-loss-of-a-host.md").read_text()
# The differences between a reader's cluster and that of the test.
EDITS = {"example.com": ZONE, "--ttl 30s": "--ttl 30s --addresses private", "recover-host": "recover-host --yes"}
DOCKERFILE = """FROM packages:1
COPY orders.py /
STOPSIGNAL SIGKILL
CMD ["python3", "/orders.py"]
"""
TABLE = "CREATE TABLE orders (key text PRIMARY KEY);"


def blocks(text: str) -> list[tuple[str, str]]:
    """Returns the language and the content of each block of a page."""
    for old, new in EDITS.items():
        text = text.replace(old, new)
    return re.findall(r"```(\w+)\n(.*?)```", text, re.DOTALL)


def provide_images(folder: Path) -> Path:
    """Gives the builder `packages:1` and `postgres:17`, and returns the archive of the latter."""
    packages, layer = REPOSITORY / "target/postgres/root.tar", folder / "layer.tar"
    expect(packages.exists(), f"{packages} is missing; run `tests/prepare postgres`")
    shutil.copy(packages, layer)
    scripts = REPOSITORY / "tests/fixtures/applications/official"
    run("tar", "-rf", layer, "-C", scripts, "--transform=s,^,./usr/local/bin/,", *os.listdir(scripts))
    (folder / "storage.conf").write_text(f'[storage]\ndriver="overlay"\ngraphroot="{folder}/built"\nrunroot="/run/built"\n')
    os.environ.update(CONTAINERS_STORAGE_CONF=str(folder / "storage.conf"), BUILDAH_ISOLATION="chroot")
    data = "/var/lib/postgresql/data"
    plain = {"Env": ["PATH=/usr/local/bin:/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin", "LANG=C.UTF-8"]}
    official = {"Env": [*plain["Env"], "PG_MAJOR=17", f"PGDATA={data}"], "Volumes": {data: {}}, "StopSignal": "SIGINT"}
    official |= {"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["postgres"], "ExposedPorts": {"5432/tcp": {}}}
    for name, config in [("packages:1", plain), ("postgres:17", official)]:
        archive = write_image(folder / "image.tar", name, layer, config)
        run("skopeo", "copy", f"docker-archive:{archive}", f"containers-storage:docker.io/library/{name}")
    return archive


class Project:
    def __init__(self, cluster: Cluster):
        self.cluster, self.folder = cluster, cluster.folder / "shop"
        self.folder.mkdir()
        self.postgres_image = provide_images(cluster.folder)
        shutil.copy(REPOSITORY / "tests/fixtures/programs/orders.py", self.folder)
        # The password needs no escapes in the tutorial's URL, but in many other places.
        files = {"Dockerfile": DOCKERFILE, ".env": "DB_PASSWORD='a$b\"c;d*'\n", "compose.yaml": blocks(TUTORIAL)[0][1]}
        for name, text in files.items():
            (self.folder / name).write_text(text)
        os.chdir(cluster.folder)
        Path("tsig.txt").write_text(internet.TSIG_KEY)
        internet.start_name_server(internet.PRIMARY, "acl: signed")
        internet.update(ZONE, *(f"add {SITE}. {TTL_S} A 10.77.0.1{host}" for host in HOSTS))

    def sh(self, script: str, **options) -> str:
        """Runs commands in the project's folder, with the first server that has power."""
        host = next(host for host in self.cluster.hosts if path_on(host, "/").exists())
        variables = {"WHARF_SOCKET": str(path_on(host, "/run/wharf/wharf.sock"))}
        variables["PATH"] = f"{self.cluster.folder}:{os.environ['PATH']}"
        script = f"exec 2>&1\n{script}"
        return run("bash", "-ec", script, cwd=self.folder, env=os.environ | variables, **options).stdout

    def follow(self, heading: str, fill: tuple[str, str] = ("", ""), before_deploy: str = "") -> str:
        """Runs a section of the guide. `fill` replaces a value that a reader would choose."""
        output = ""
        for language, text in blocks(GUIDE.split(f"\n## {heading}\n")[1].split("\n## ")[0]):
            if language == "yaml":
                self.edit(r"  db:\n(   .*\n)*", text.removeprefix("services:\n"))
                self.sh(before_deploy)
            else:
                output += self.sh(text.replace(*fill))
        return output

    def edit(self, pattern: str, text: str) -> None:
        file = self.folder / "compose.yaml"
        file.write_text(re.sub(f"(?m)^{pattern}", lambda _: text, file.read_text()))

    def release(self, name: object) -> None:
        """Changes both services."""
        self.edit(r"    environment:\n(      RELEASE.*\n)?", f"    environment:\n      RELEASE: '{name}'\n")

    def sql(self, statement: str, member: str = "db") -> str:
        return self.sh(f"wharf exec -i shop/{member} -- psql -U postgres -qAt -v ON_ERROR_STOP=1", input=statement).strip()

    def members(self) -> list[dict]:
        replicas = self.cluster.get("replicas", "shop")
        return [it for it in replicas if it["service"] == "shop/db" and it["state"] == "running"]

    def primary(self) -> dict:
        primaries = [member for member in self.members() if member.get("primary")]
        expect(len(primaries) == 1, f"primaries: {primaries}")
        return primaries[0]

    def standby(self) -> dict:
        return next(member for member in self.members() if not member.get("primary"))

    def expect_members(self) -> None:
        """Fails unless wharf has three ready members, and PostgreSQL has two standbys that could take over."""
        roles = sorted((member["ready"], member["primary"]) for member in self.members())
        expect(roles == [(True, False), (True, False), (True, True)], f"ready and primary: {roles}")
        standbys = self.sql("SELECT application_name FROM pg_stat_replication WHERE sync_state = 'quorum'")
        expect(len(standbys.split()) == 2, f"standbys: {standbys}")

    def expect_health(self) -> None:
        self.expect_members()
        self.sh("wharf status")
        addresses = sorted(internet.look_up(SITE))
        expect(addresses == sorted(f"10.77.0.1{host}" for host in self.cluster.hosts), f"DNS has {addresses}")

    def expect_rows(self, keys: set[str]) -> None:
        """Fails unless the primary has all keys at once, and each standby soon."""

        def check(member: str) -> None:
            lost = keys - set(self.sql("TABLE orders", member).split())
            expect(not lost, f"{member} lacks {len(lost)} of {len(keys)} acknowledged commits: {sorted(lost)[:9]}")

        check("db")
        for member in self.members():
            wait_for("the standby", lambda slot=member["slot"]: check(f"db.{slot}"))

    def print_state(self) -> None:
        print(self.sh("wharf ps -o wide; wharf status || :; wharf events --since 5m; wharf logs db --since 5m", check=False))
        self.cluster.print_logs()


class Visitor(Thread):
    """Orders twice a second. It keeps one address for the whole TTL, and tries no other, whatever fails."""

    def __init__(self, number: int, tls: ssl.SSLContext):
        super().__init__(daemon=True)
        self.number, self.tls = number, tls
        # The time and the key of each acknowledged commit.
        self.commits: list[tuple[float, str]] = []
        self.errors: list[tuple[float, str]] = []
        self.address = self.resolve()
        self.start()

    def run(self) -> None:
        # The first answer has been in a cache for some time.
        expires = time.monotonic() + random.Random(self.number).uniform(0, TTL_S)
        for count in itertools.count():
            if time.monotonic() >= expires:
                self.address, expires = self.resolve(), time.monotonic() + TTL_S
            key = f"{self.number}-{count}"
            if error := self.order(self.address, key):
                self.errors.append((time.monotonic(), f"{self.address}: {error}"))
            else:
                self.commits.append((time.monotonic(), key))
            time.sleep(0.5)

    def resolve(self) -> str:
        """Together, the visitors use all addresses."""
        addresses = sorted(internet.look_up(SITE))
        return addresses[self.number % len(addresses)]

    def order(self, address: str, key: str) -> str | None:
        try:
            with self.tls.wrap_socket(socket.create_connection((address, 443), TIMEOUT_S), server_hostname=SITE) as stream:
                stream.sendall(f"POST /{key} HTTP/1.1\r\nHost: {SITE}\r\nContent-Length: 0\r\n\r\n".encode())
                response = http.client.HTTPResponse(stream)
                response.begin()
                return None if response.status == 204 else f"{response.status} {response.reason}"
        except (OSError, http.client.HTTPException) as error:
            return str(error) or repr(error)


class Visitors:
    def __init__(self, cluster: Cluster):
        tls = ssl.create_default_context(cadata=cluster.wharf("proxy", "ca").stdout)
        self.all = [Visitor(number, tls) for number in range(len(HOSTS))]
        self.wait_until_served()

    def wait_until_served(self, seconds: float = 3) -> None:
        """Waits until each visitor has had only successes for that long, all of them after this call."""
        began = time.monotonic()

        def check(visitor: Visitor) -> None:
            since = max([began, *(at for at, _ in visitor.errors[-1:])])
            times = [at for at, _ in visitor.commits if at > since]
            expect(times and times[-1] - times[0] >= seconds, f"visitor {visitor.number}: {visitor.errors[-3:]}")

        wait_for("commits without a person's help", lambda: [check(visitor) for visitor in self.all])

    def expect_on_all_hosts(self) -> None:
        addresses = {visitor.address for visitor in self.all}
        expect(len(addresses) == len(HOSTS), f"the visitors use only {addresses}")

    def keys(self, since: float = 0) -> set[str]:
        return {key for visitor in self.all for at, key in list(visitor.commits) if at >= since}

    def longest_gap(self, since: float) -> float:
        """Returns the longest time in which one of the visitors had no commit."""
        series = ([since, *(at for at, _ in visitor.commits if at > since), time.monotonic()] for visitor in self.all)
        return max(later - earlier for times in series for earlier, later in itertools.pairwise(times))

    def errors(self, since: float) -> Counter[str]:
        return Counter(error for visitor in self.all for at, error in list(visitor.errors) if at > since)
