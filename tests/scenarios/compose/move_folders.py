"""Moves WordPress and MariaDB, with their data in ./web and ./db, from Docker to wharf on the same host.

Both engines then follow the page "Backups" of WordPress's Advanced Administration Handbook: a backup has a dump and then the
files, and a restore takes the files and then the dump. Needs root and `tests/prepare oracle wordpress`.
"""

import argparse
import json
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from scenarios.compose.engines import DockerDaemon, add_reference_option, read_archive
from scenarios.compose.wordpress import PASSWORD, SERVICES, Site, fetch, write_images
from scenarios.harness.cluster import (
    HOST,
    Cluster,
    enter_private_host,
    expect,
    path_on,
    run,
    wait_for,
)

PROJECT = "/srv/blog"
PORT = 8080
BACK_UP = """mkdir ../$1
    $COMPOSE exec -T db mariadb-dump --add-drop-table --skip-comments --skip-extended-insert wordpress >../$1/blog.sql
    tar -cf ../$1/files.tar web"""
RESTORE_FILES = "$COMPOSE down; rm -r web db; tar -xf ../$1/files.tar; $COMPOSE up -d"
LIST_TABLES = f"$COMPOSE exec -T db mariadb -h 127.0.0.1 -u wordpress -p{PASSWORD} wordpress -e 'SHOW TABLES'"
RESTORE_DATABASE = "$COMPOSE exec -T db mariadb wordpress <../$1/blog.sql"


@dataclass
class Backup:
    name: str
    # The files of the archive with their owners, modes and digests, and the lines of the dump.
    entries: set[str]
    published: dict[str, str]

    def expect_same(self, other: "Backup") -> None:
        differences = [entry[:200] for entry in sorted(self.entries ^ other.entries)]
        expect(not differences, f"the backups {self.name} and {other.name} differ: {differences[:20]}")
        print(f"the backups {self.name} and {other.name} have the same {len(self.entries)} files and lines")


@dataclass
class Operator:
    """Runs scripts in the project's folder. Only the command in `$COMPOSE` depends on the engine."""

    compose: str
    site: Site

    def shell(self, script: str, argument: str = "", **options) -> subprocess.CompletedProcess[str]:
        command = ["env", "--chdir", PROJECT, "sh", "-ec", script, "sh", argument]
        return run(HOST, "on", 1, *command, env=os.environ | {"COMPOSE": self.compose}, **options)

    def wait_for_tables(self) -> list[str]:
        return wait_for("the database", lambda: self.shell(LIST_TABLES)).stdout.split()

    def back_up(self, name: str) -> Backup:
        self.shell(BACK_UP, name)
        folder = path_on(1, PROJECT).parent / name
        files = {f"{path} {state}" for path, state in read_archive(folder / "files.tar").items()}
        return Backup(name, files | set((folder / "blog.sql").read_text().splitlines()), dict(self.site.published))

    def restore(self, backup: Backup, name: str) -> Backup:
        """Restores a backup, and checks that later content is gone. Returns a new backup from before the first visit."""
        self.shell(RESTORE_FILES, backup.name)
        tables = self.wait_for_tables()
        expect(not tables, f"the database has outlived its folder: {tables}")
        self.shell(RESTORE_DATABASE, backup.name)
        later = self.site.published.keys() - backup.published.keys()
        self.site.published = dict(backup.published)
        result = self.back_up(name)
        self.site.check()
        for url in later:
            expect(fetch(url)[0] == 404, f"{url} has outlived the restore of {backup.name}")
        return result


def write_project(folder: Path) -> None:
    services = {
        name: {
            "image": f"{image}:1",
            "restart": "always",
            "environment": {"DB_PASSWORD": PASSWORD},
            "volumes": [f"./{name}:{path}"],
        }
        for name, (image, path) in SERVICES.items()
    }
    services["web"] |= {"ports": [f"{PORT}:80"], "depends_on": ["db"]}
    folder.mkdir()
    (folder / "compose.yaml").write_text(f"services: {json.dumps(services)}\n")


def move(cluster: Cluster, docker: Operator, wharf: Operator) -> Backup:
    """Moves the project, and returns the last backup under Docker."""
    wharf.shell("echo 'x-wharf: {folders: host}' >>compose.yaml")
    early = wharf.shell("$COMPOSE up -d", check=False)
    error = early.stderr.partition("error")[2]
    names_cause = "Docker" in error and any(f"/{name}" in error for name in SERVICES)
    expect(early.returncode and names_cause, f"`up` did not refuse Docker's folders:\n{early.stdout}{early.stderr}")
    services = json.loads(cluster.wharf("get", "services", "-A", "-o", "json").stdout)
    expect(not services, f"the refused `up` has deployed {services}")
    print(f"beside Docker, wharf refuses:\n{early.stderr}")
    docker.site.check()
    last = docker.back_up("before-move")
    docker.shell("$COMPOSE down")
    print(wharf.shell("$COMPOSE up -d 2>&1").stdout)
    wharf.wait_for_tables()
    return last


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_reference_option(parser)
    arguments = enter_private_host(parser)
    cluster = Cluster(arguments.wharf)
    DockerDaemon(cluster.folder, 1)
    for archive in write_images(cluster.folder):
        run("docker", "load", "--input", archive)
        cluster.wharf("image", "load", archive)
    site = Site(PORT)
    # The host can read only the copy.
    docker = Operator(shutil.copy(arguments.reference, cluster.folder), site)
    wharf = Operator(f"{cluster.program} compose", site)

    write_project(path_on(1, PROJECT))
    docker.shell("$COMPOSE up -d")
    site.run_installer()
    site.publish("the first day")
    first = docker.back_up("first")
    site.publish("the second day")
    under_docker = docker.restore(first, "restored-by-docker")
    under_docker.expect_same(first)
    site.publish("the moving day")

    move(cluster, docker, wharf).expect_same(wharf.back_up("after-move"))
    site.check()
    site.publish("the day after the move")
    latest = wharf.back_up("latest")
    wharf.restore(first, "restored-by-wharf").expect_same(under_docker)
    # A stale archive would lack the latest upload.
    wharf.restore(latest, "latest-restored").expect_same(latest)
