"""An image registry on the private host."""

import json
import subprocess
import tempfile
from pathlib import Path

from scenarios.harness.cluster import run, wait_for
from scenarios.harness.images import write_image

REGISTRY = "10.77.0.1:5000"


def start_registry(folder: Path) -> None:
    settings = {
        "version": "0.1",
        "log": {"level": "error", "accesslog": {"disabled": True}},
        "storage": {"filesystem": {"rootdirectory": str(folder / "registry")}},
        "http": {"addr": REGISTRY},
    }
    (folder / "registry.json").write_text(json.dumps(settings))
    with open(folder / "registry.log", "w") as log:
        subprocess.Popen(["docker-registry", "serve", folder / "registry.json"], stdout=log, stderr=log)
    wait_for("the registry", lambda: run("curl", "-fsS", "--noproxy", "*", f"http://{REGISTRY}/v2/"))


def publish(name: str, layer: Path, config: dict) -> None:
    with tempfile.TemporaryDirectory() as folder:
        archive = write_image(Path(folder, "image.tar"), name, layer, config)
        run("skopeo", "copy", "--dest-tls-verify=false", f"docker-archive:{archive}", f"docker://{REGISTRY}/{name}")
