"""A cluster of one host, whose Compose services run the machine's Python."""

import json
import os
import subprocess
from pathlib import Path

from scenarios.harness.cluster import REPOSITORY, Cluster, expect, run
from scenarios.harness.images import write_image

WHARF_ADDRESS = "10.77.0.11"
# The private host, as the cluster sees it.
ROUTER_ADDRESS = "10.77.0.1"
APP = REPOSITORY / "tests/fixtures/programs/app.py"
# The port on which APP listens.
PORT = 8080
IMAGE = "programs:1"


def prepared(name: str) -> Path:
    path = REPOSITORY / "target/proxies/bin" / name
    expect(path.exists(), f"{path} is missing; run `tests/prepare proxies`")
    return path


def resolve_names(address: str, *names: str) -> None:
    """Replaces /etc/hosts, only inside of the private host."""
    file = Path(os.environ["PRIVATE_HOST"], "hosts")
    file.write_text(f"127.0.0.1 localhost\n{address} {' '.join(names)}\n")
    run("mount", "--bind", file, "/etc/hosts")


def service(*command: str) -> dict:
    return {"image": IMAGE, "command": command, "restart": "always", "volumes": ["/usr:/usr:ro"]}


def app_service(name: str) -> dict:
    return service("/usr/bin/python3", "/app.py", name) | {"expose": [PORT]}


class OneHost(Cluster):
    def __init__(self, wharf: Path, *programs: Path):
        """Starts the cluster, and loads an image that has app.py and the programs in its root folder."""
        super().__init__(wharf, [1])
        self.load_image([APP, *programs])

    def load_image(self, programs: list[Path]) -> None:
        root = self.folder / "image"
        layer = self.folder / "layer.tar"
        root.mkdir()
        run("cp", *programs, root)
        run("ln", "-s", "usr/lib", "usr/lib64", root)
        run("tar", "-C", root, "-cf", layer, ".")
        self.wharf("image", "load", write_image(self.folder / "image.tar", IMAGE, layer, {}))

    def compose(self, project: str, services: dict, *words: str, **options) -> subprocess.CompletedProcess[str]:
        """Writes the project's Compose file, and runs wharf in its folder."""
        folder = self.folder / project
        folder.mkdir(exist_ok=True)
        (folder / "compose.yaml").write_text(json.dumps({"services": services}, indent=1).replace("$", "$$"))
        return self.wharf(*words, cwd=folder, **options)
