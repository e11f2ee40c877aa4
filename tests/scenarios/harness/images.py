"""Writes images in the format of `docker save`, which both engines read.

This module uses only the standard library, because scripts outside of the package import it as a single file.
"""

import hashlib
import io
import json
import subprocess
import tarfile
from pathlib import Path

BUSYBOX_CONFIGS: dict[str, dict] = {"plain:1": {}, "volume:1": {"Volumes": {"/m/image": {}}}}


def write_image(archive: Path, name: str, layer: Path, config: dict) -> Path:
    with layer.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    platform = {"os": "linux", "architecture": architecture}
    # Builders need an entry of the history for each layer, and its time for their cache.
    layers = {"rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]}, "history": [{"created": "2020-01-01T00:00:00Z"}]}
    documents = {
        "config.json": platform | {"config": config} | layers,
        "manifest.json": [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}],
    }
    with tarfile.open(archive, "w") as tar:
        tar.add(layer, "layer.tar")
        for path, document in documents.items():
            entry, content = tarfile.TarInfo(path), json.dumps(document).encode()
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return archive


def write_busybox(folder: Path) -> list[Path]:
    """Returns the archives of `plain:1` and `volume:1`. The latter declares /m/image, which has a file."""
    root, layer = folder / "busybox", folder / "busybox.tar"
    script = """mkdir -p bin etc m/image m/named m/own && cp /bin/busybox bin
        for name in sh cat sleep find stat md5sum grep nc; do ln -s busybox bin/$name; done
        echo image | tee m/image/initial >m/named/initial && chown -R 1000:1000 m/*"""
    root.mkdir()
    subprocess.run(["sh", "-ec", script], cwd=root, check=True)
    subprocess.run(["tar", "-C", root, "-cf", layer, "."], check=True)
    return [write_image(folder / f"{name[:-2]}.tar", name, layer, config) for name, config in BUSYBOX_CONFIGS.items()]
