"""Deploys bad releases of a gunicorn site with a Celery worker, Redis and PostgreSQL, without options.

Each must end with the old site serving, also beside uploads, and beside databases that the release has upgraded. Only a
site that has changed its own database is stuck, and one command must bring it back. Needs root and
`tests/prepare programs`.
"""

import argparse
import json
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from scenarios.harness.cluster import (
    Cluster,
    address_of,
    enter_private_host,
    expect,
    run,
    wait_for,
)
from scenarios.harness.registry import REGISTRY, start_registry
from scenarios.programs.images import PREPARED, publish_images
from scenarios.programs.program import Program
from scenarios.programs.table import FILES, PASSWORD, PROGRAMS

FLAWS = ["crash", "errors", "worker"]
TAKEN_BACK, STUCK = 3, 4
UPLOADS = 6_000


def images() -> list[Program]:
    """Returns several versions of each image, which differ by a variable."""
    known = {program.name: program for program in PROGRAMS}
    shop = replace(known["gunicorn"], name="shop", port=None, image={"WorkingDir": f"{FILES}/shop"})
    return [
        replace(
            program,
            name=f"{program.name}-{version}",
            image=program.image | {"Env": [*program.image.get("Env", []), f"VERSION={version}"]},
        )
        for program in (shop, known["redis"], known["postgres"])
        for version in range(1, len(FLAWS) + 2)
    ]


class Shop:
    def __init__(self, cluster: Cluster, name: str):
        self.cluster, self.name, self.folder = cluster, name, cluster.folder / name
        self.folder.mkdir()
        route = {"host": f"{name}.test", "port": 8000, "tls": "none"}
        self.services: dict[str, dict] = {
            "web": {"command": "gunicorn --bind=:8000 --preload shop_site", "x-wharf": {"routes": [route]}},
            "worker": {"command": "python3 -m celery --app=shop_jobs worker --concurrency=1"},
            "cache": {"image": f"{REGISTRY}/programs:redis-1"},
        }

    def deploy(self, version: int, flaw: str = "") -> tuple[int, str]:
        for name in ("web", "worker"):
            self.services[name] |= {"image": f"{REGISTRY}/programs:shop-{version}", "depends_on": ["cache"]}
            self.services[name].setdefault("environment", {})["FLAW"] = flaw
        services = {name: {"restart": "always"} | service for name, service in self.services.items()}
        mounts = [mount for service in services.values() for mount in service.get("volumes", [])]
        volumes: dict[str, dict] = {mount.split(":")[0]: {} for mount in mounts}
        (self.folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": volumes}))
        began = time.monotonic()
        result = self.cluster.wharf("up", "-d", cwd=self.folder, check=False)
        output = result.stdout + result.stderr
        print(f"{self.name}, {flaw or 'good'}: exit code {result.returncode} after {time.monotonic() - began:.0f} s\n{output}")
        return result.returncode, output

    def expect_result(self, code: int, version: int, flaw: str = "") -> str:
        found, output = self.deploy(version, flaw)
        expect(found == code, f"{self.name}, {flaw}: exit code {found} in place of {code}")
        return output

    def expect_first_version(self) -> None:
        url, header = f"http://{address_of(self.cluster.hosts[0])}/", f"Host: {self.name}.test"
        page = run("curl", "--silent", "--show-error", "--fail-with-body", "--header", header, url).stdout
        expect(page == "version 1", f"{self.name} answers {page}")

    def shell(self, service: str, script: str) -> str:
        return self.cluster.wharf("exec", "-n", self.name, service, "--", "sh", "-c", script).stdout.strip()


def takes_back_each_flaw(shop: Shop) -> None:
    for flaw in FLAWS:
        shop.expect_result(TAKEN_BACK, 2, flaw)
        shop.expect_first_version()


def plain(shop: Shop) -> None:
    shop.expect_result(0, 1)
    takes_back_each_flaw(shop)


def uploads(shop: Shop) -> None:
    shop.services["web"]["volumes"] = ["storage:/storage"]
    shop.expect_result(0, 1)
    shop.shell("web", f"cd /storage; for number in $(seq {UPLOADS}); do echo picture >$number.jpg; done")
    takes_back_each_flaw(shop)


def upgrades(shop: Shop) -> None:
    database = {"environment": {"POSTGRES_PASSWORD": PASSWORD}, "volumes": ["db:/var/lib/postgresql/data"]}
    shop.services["db"] = database | {"image": f"{REGISTRY}/programs:postgres-1"}
    shop.expect_result(0, 1)
    shop.shell("cache", "redis-cli set item kept")
    for version, flaw in enumerate(FLAWS, 2):
        shop.services["db"]["image"] = f"{REGISTRY}/programs:postgres-{version}"
        shop.services["cache"]["image"] = f"{REGISTRY}/programs:redis-{version}"
        output = shop.expect_result(TAKEN_BACK, 2, flaw)
        shop.expect_first_version()
        expect(f"{shop.name}/web runs revision" not in output, "the bad release has replaced the site")
        for service in ("db", "cache"):
            expect(f"{shop.name}/{service} keeps revision" in output, f"the result does not say that {service} stays")
            expect(shop.shell(service, "echo $VERSION") == str(version), f"{service} has lost its new image")
        expect(shop.shell("cache", "redis-cli get item") == "kept", "the cache has lost its item")
        shop.shell("db", "psql --username postgres --command 'SELECT 1'")


def migrates(shop: Shop) -> None:
    shop.services["web"] |= {"volumes": ["storage:/storage"], "environment": {"DATABASE": "/storage/shop.sqlite3"}}
    shop.expect_result(0, 1)
    for version, flaw in enumerate(["crash", "errors"], 2):
        output = shop.expect_result(STUCK, version, flaw)
        expect(f"{shop.name}/worker runs revision 1" in output, "the result does not name the revisions")
        critical = [found["problem"] for found in shop.cluster.problems() if found["severity"] == "critical"]
        parts = [part.split() for text in critical if shop.name in text for part in text.split("`")]
        commands = [words for words in parts if "--downgrade" in words]
        expect(commands, f"no critical problem names the way back: {critical}")
        shop.cluster.wharf(*commands[0][1:])
        wait_for("the old site", shop.expect_first_version)


def main() -> int:
    arguments = enter_private_host(argparse.ArgumentParser(description=__doc__))
    if not PREPARED.exists():
        sys.exit(f"{PREPARED} is missing; run `tests/prepare programs`")
    folder = Path(os.environ["TMPDIR"])
    os.environ.update(WHARF_REGISTRIES=REGISTRY, WHARF_REGISTRY_HTTP=REGISTRY)
    cluster = Cluster(arguments.wharf, hosts=[1])
    start_registry(folder)
    publish_images(folder, images())
    stories: list[Callable[[Shop], None]] = [plain, uploads, upgrades, migrates]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda story: story(Shop(cluster, story.__name__)), stories))
    return 0
