"""Checks that WordPress and MariaDB keep a post and an upload through updates, drains and reboots of three hosts.

Three projects run side by side: with named volumes, with absolute paths, and with only the VOLUME of their images. The
exit code is 1 if any of them fails. Needs root and `tests/prepare wordpress`.
"""

import argparse
import json
import sys
import time
import xmlrpc.client
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from scenarios.harness.cluster import (
    REPOSITORY,
    Cluster,
    Failure,
    enter_private_host,
    expect,
    run,
    wait_for,
)
from scenarios.harness.images import write_image

# The image of each service, and the volume that it declares.
SERVICES = {"web": ("wordpress", "/var/www/html"), "db": ("mariadb", "/var/lib/mysql")}
# The source of a service's mount in each project.
VARIANTS = {"named": "{}", "absolute": "/srv/blog/{}", "no-mounts": None}
PASSWORD = "only-for-this-test"


def fetch(url: str, *options: str) -> tuple[int, str]:
    """Returns the status and the body. Fails while the web server or its database is unreachable."""
    output = run("curl", "-sS", "--noproxy", "*", "--max-time", "120", "-w", "%{http_code}", *options, url).stdout
    status, body = int(output[-3:]), output[:-3]
    expect(status < 500, f"{url}: status {status}: {body[-300:]}")
    return status, body


class Site:
    """WordPress on a port of the first host, as its author and its visitors use it."""

    def __init__(self, port: int):
        self.url = f"http://10.77.0.11:{port}"
        # The text that each URL must show.
        self.published: dict[str, str] = {}

    def call(self, method: str, argument: dict | str):
        request = xmlrpc.client.dumps((1, "admin", PASSWORD, argument), method)
        status, body = fetch(f"{self.url}/xmlrpc.php", "-H", "Content-Type: text/xml", "--data-binary", request)
        expect(status == 200 and "<params>" in body, f"{method}: status {status}: {body}")
        return xmlrpc.client.loads(body)[0][0]

    def run_installer(self) -> None:
        installer = f"{self.url}/wp-admin/install.php"
        wait_for("the installer", lambda: fetch(installer))
        form = "weblog_title=Blog&user_name=admin&admin_email=admin@blog.test&blog_public=0"
        _, page = fetch(f"{installer}?step=2", "-d", f"{form}&admin_password={PASSWORD}&admin_password2={PASSWORD}")
        expect("Success!" in page, page[-1000:])

    def publish(self, subject: str) -> None:
        post, upload = f"The post of {subject}", f"The upload of {subject}"
        number = self.call("wp.newPost", {"post_title": "News", "post_content": post, "post_status": "publish"})
        file = self.call("wp.uploadFile", {"name": "upload.txt", "type": "text/plain", "bits": upload.encode()})
        self.published |= {self.call("wp.getPost", number)["link"]: post, file["url"]: upload}

    def check(self) -> None:
        for url, text in self.published.items():
            status, body = wait_for(url, partial(fetch, url, "--connect-timeout", "3"))
            expect(status == 200 and text in body, f"{text} is lost: {url} has the status {status}")


class Blog(Site):
    def __init__(self, cluster: Cluster, name: str, port: int):
        super().__init__(port)
        self.cluster, self.name, self.port = cluster, name, port
        self.folder = cluster.folder / name
        self.folder.mkdir()
        self.version = 0

    def deploy(self) -> None:
        """Deploys a new version of both services."""
        self.version += 1
        source = VARIANTS[self.name]
        services = {
            name: {
                "image": f"{image}:1",
                "restart": "always",
                "environment": {"DB_PASSWORD": PASSWORD, "VERSION": str(self.version)},
                "volumes": [f"{source.format(name)}:{path}"] if source else [],
            }
            for name, (image, path) in SERVICES.items()
        }
        services["web"] |= {"ports": [f"{self.port}:80"], "depends_on": ["db"]}
        volumes = {name: {} for name in SERVICES if self.name == "named"}
        (self.folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": volumes}, indent=1))
        self.cluster.wharf("up", "-d", cwd=self.folder)

    def install(self) -> None:
        self.deploy()
        self.run_installer()
        self.publish(self.name)

    def hosts(self) -> set[int]:
        return {int(it["node"][-1]) for it in self.cluster.get("replicas", self.name) if it["state"] == "running"}


def survivors(blogs: list[Blog], title: str, action: Callable[[Blog], None] = lambda _: None) -> list[Blog]:
    """Runs the action for all blogs at once, and returns those that still have their content."""

    def survives(blog: Blog) -> bool:
        try:
            action(blog)
            blog.check()
        except Failure as failure:
            logs = blog.cluster.wharf("logs", "--tail", "5", cwd=blog.folder, check=False).stdout
            print(f"FAILED {blog.name} after {title}: {failure}\n{logs}")
            return False
        return True

    with ThreadPoolExecutor() as pool:
        left = [blog for blog, passed in zip(blogs, pool.map(survives, blogs), strict=True) if passed]
    print(f"{time.strftime('%X')} intact after {title}: {', '.join(blog.name for blog in left) or 'none'}")
    return left


def write_images(folder: Path) -> Iterator[Path]:
    """Yields the archive of each image. The next one overwrites it."""
    layer = REPOSITORY / "target/wordpress/root.tar"
    if not layer.exists():
        sys.exit(f"{layer} is missing; run `tests/prepare wordpress`")
    for image, path in SERVICES.values():
        script = (REPOSITORY / f"tests/fixtures/applications/wordpress/{image}.sh").read_text()
        config = {"Cmd": ["sh", "-c", script], "Env": ["PATH=/usr/sbin:/usr/bin"], "Volumes": {path: {}}}
        yield write_image(folder / "image.tar", f"{image}:1", layer, config)


def main() -> int:
    arguments = enter_private_host(argparse.ArgumentParser(description=__doc__))
    cluster = Cluster(arguments.wharf)
    for archive in write_images(cluster.folder):
        cluster.wharf("image", "load", archive)
    blogs = [Blog(cluster, name, port) for port, name in enumerate(VARIANTS, 8081)]
    blogs = survivors(blogs, "the installation", Blog.install)
    blogs = survivors(blogs, "an update", Blog.deploy)
    for title, event in [("a drain", cluster.drain), ("a reboot", cluster.reboot)]:
        for host in sorted({host for blog in blogs for host in blog.hosts()}):
            event(host)
            blogs = survivors(blogs, f"{title} of host-{host}")
    blogs = survivors(blogs, "another update", Blog.deploy)
    return int(len(blogs) < len(VARIANTS))
