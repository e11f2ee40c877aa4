"""Takes PostgreSQL, RabbitMQ and three members of etcd through the commands of Compose, and through reboots of three hosts.

The project is in tests/fixtures/applications/backends. After each step, the clients of these programs read all earlier data, and
write more. Needs root and `tests/prepare backends`.
"""

import argparse
import os
import shutil
import sys
import time
from functools import partial
from pathlib import Path

from scenarios.harness.cluster import (
    HOSTS,
    REPOSITORY,
    Cluster,
    Failure,
    enter_private_host,
    expect,
    wait_for,
)
from scenarios.harness.registry import REGISTRY, publish, start_registry

FILES = REPOSITORY / "tests/fixtures/applications/backends"
LAYER = REPOSITORY / "target/backends/root.tar"
MEMBERS = ("etcd1", "etcd2", "etcd3")
PATH = "PATH=/usr/lib/postgresql/15/bin:/usr/lib/rabbitmq/bin:/usr/sbin:/usr/bin"
IMAGES = {
    "postgres:15": {
        "Cmd": ["sh", "-c", (FILES / "postgres.sh").read_text()],
        "Env": [PATH, "PGDATA=/var/lib/postgresql/data"],
        "ExposedPorts": {"5432/tcp": {}},
        "Volumes": {"/var/lib/postgresql/data": {}},
        "StopSignal": "SIGINT",
    },
    "rabbitmq:3": {
        "Cmd": ["sh", "-c", (FILES / "rabbitmq.sh").read_text()],
        "Env": [PATH, "HOME=/var/lib/rabbitmq", "LANG=C.UTF-8", "RABBITMQ_LOGS=-"],
        "ExposedPorts": {"5672/tcp": {}},
        "Volumes": {"/var/lib/rabbitmq": {}},
    },
    "etcd:3": {"Cmd": ["etcd"], "Env": [PATH], "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}}},
}
CUSTOMERS = "SELECT count(*), md5(string_agg(name, '' ORDER BY id)) FROM customers"


def isolate_builders(folder: Path) -> None:
    """Gives Podman and Buildah a store of their own."""
    settings = folder / "storage.conf"
    settings.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{folder}/store"\nrunroot = "{folder}/store-run"\n')
    os.environ.update(CONTAINERS_STORAGE_CONF=str(settings), BUILDAH_ISOLATION="chroot")


class Project:
    def __init__(self, cluster: Cluster):
        self.cluster = cluster
        self.folder = shutil.copytree(FILES, cluster.folder / "backends")
        shutil.copy("/bin/busybox", self.folder / "app")
        (self.folder / ".env").write_text(f"REGISTRY={REGISTRY}\n")
        # The names of the steps so far. Each is a row, a message and a key.
        self.items: list[str] = []
        self.databases = ["db"]

    def compose(self, *words: str, text: str = "") -> str:
        return self.cluster.wharf("compose", *words, cwd=self.folder, input=text).stdout

    def step(self, *words: str) -> None:
        began = time.monotonic()
        self.compose(*words)
        print(f"{time.strftime('%X')} `{' '.join(words)}` took {time.monotonic() - began:.0f} s")

    def publish(self, release: int) -> None:
        """Moves the tags in the registry to images of this release, and changes the source of `app`."""
        for name, config in IMAGES.items():
            released = config | {"Env": [*config["Env"], f"RELEASE={release}"]}
            publish(name, LAYER, released)
        (self.folder / "app/release").write_text(f"{release}\n")

    def expect_release(self, release: int) -> None:
        seen = {name: self.compose("exec", name, "printenv", "RELEASE") for name in ("db", "copy", "broker", *MEMBERS)}
        seen["app"] = self.compose("exec", "app", "/busybox", "cat", "/release")
        expect(set(seen.values()) == {f"{release}\n"}, f"expected the release {release}: {seen}")

    def query(self, database: str, statement: str) -> str:
        """Runs a statement from the container of `db`, over the network."""
        client = ["psql", "-h", database, "-U", "postgres", "-qAt", "-c", statement]
        return self.compose("exec", "-T", "-e", "PGPASSWORD=only-for-this-test", "db", *client)

    def broker(self, *command: str) -> str:
        return self.compose("exec", "-T", "broker", *command)

    def etcdctl(self, member: str, *words: str) -> str:
        return self.compose("exec", "-T", member, "etcdctl", *words)

    def wait_until_all_answer(self) -> None:
        for database in ("db", "copy"):
            wait_for(database, partial(self.query, database, "SELECT 1"))
        wait_for("the broker", partial(self.broker, "amqp-declare-queue", "--durable", "--queue", "other"))
        wait_for("all members of etcd", partial(self.etcdctl, MEMBERS[0], "endpoint", "health", "--cluster"))

    def check(self, title: str) -> None:
        """Checks that all earlier items are there, and adds one."""
        began = time.monotonic()
        self.wait_until_all_answer()
        waited = time.monotonic() - began
        seen = {name: self.query(name, "SELECT item FROM orders ORDER BY item") for name in self.databases}
        seen |= {member: self.etcdctl(member, "get", "--prefix", "item", "--print-value-only") for member in MEMBERS}
        if self.items:
            # Each item has a queue, since a client removes the message that it reads.
            queues = self.broker("rabbitmqctl", "list_queues", "--silent", "name", "messages").splitlines()
            seen["broker"] = "\n".join(sorted(row.split()[0] for row in queues if row.split()[1] == "1"))
        for name, listing in seen.items():
            expect(listing.split() == self.items, f"after {title}, {name} has {listing.split()} of {self.items}")
        self.add_item()
        print(f"{time.strftime('%X')} intact after {title}; all answered within {waited:.0f} s")

    def add_item(self) -> None:
        item = f"item{len(self.items):02}"
        for database in self.databases:
            self.query(database, f"INSERT INTO orders VALUES (1, '{item}')")
        self.etcdctl(MEMBERS[len(self.items) % len(MEMBERS)], "put", item, item)
        self.broker("amqp-declare-queue", "--durable", "--queue", item)
        self.broker("amqp-publish", "--persistent", "--routing-key", item, "--body", item)
        self.items.append(item)

    def dump_and_import(self) -> None:
        dump = self.compose("exec", "db", "pg_dump", "-U", "postgres")
        self.compose("exec", "copy", "psql", "-U", "postgres", "--set", "ON_ERROR_STOP=1", text=dump)
        original, imported = (self.query(database, CUSTOMERS) for database in ("db", "copy"))
        expect(original.startswith("20000|") and imported == original, f"{original} became {imported}")
        self.databases.append("copy")

    def consume_messages(self) -> None:
        bodies = [self.broker("amqp-get", "--queue", item) for item in self.items]
        expect(bodies == self.items, f"the broker has delivered {bodies}")


def deploy(project: Project, release: int) -> None:
    project.publish(release)
    project.step("pull")
    project.step("build")
    if release > 1:
        project.expect_release(release - 1)
    project.step("up", "-d", "--wait")
    project.expect_release(release)
    project.check(f"the deploy of release {release}")


def exercise(project: Project) -> None:
    deploy(project, 1)
    ended = [replica for replica in project.cluster.get("replicas", "backends") if replica["restarts"]]
    expect(not ended, f"programs have failed at their first start: {ended}")
    deploy(project, 2)
    project.dump_and_import()
    project.check("a dump and its import")
    project.step("restart", "db", "copy", "broker", *MEMBERS)
    project.check("restart")
    project.step("stop")
    running = project.compose("ps", "--services", "--status", "running").split()
    expect(not running, f"these services run after `stop`: {running}")
    project.step("start")
    project.check("stop and start")
    for host in HOSTS:
        project.cluster.reboot(host)
        project.check(f"a reboot of host-{host}")
    project.consume_messages()


def main() -> int:
    arguments = enter_private_host(argparse.ArgumentParser(description=__doc__))
    if not LAYER.exists():
        sys.exit(f"{LAYER} is missing; run `tests/prepare backends`")
    os.environ.update(WHARF_REGISTRIES=REGISTRY, WHARF_REGISTRY_HTTP=REGISTRY)
    cluster = Cluster(arguments.wharf)
    start_registry(cluster.folder)
    isolate_builders(cluster.folder)
    project = Project(cluster)
    try:
        exercise(project)
    except Failure:
        cluster.print_logs()
        for words in (["ps"], ["logs", "--tail", "15"]):
            print(cluster.wharf(*words, "-n", "backends", cwd=project.folder, check=False).stdout)
        raise
    return 0
