"""Writes images in the format of `docker save`, which both engines read."""

import hashlib
import io
import json
import tarfile
from pathlib import Path

from cluster import run


def write_image(archive: Path, name: str, layer: Path, config: dict) -> Path:
    with layer.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    platform = {"os": "linux", "architecture": run("dpkg", "--print-architecture").stdout.strip()}
    documents = {
        "config.json": platform | {"config": config, "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]}},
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
    run("sh", "-ec", script, cwd=root)
    run("tar", "-C", root, "-cf", layer, ".")
    configs = {"plain": {}, "volume": {"Volumes": {"/m/image": {}}}}
    return [write_image(folder / f"{name}.tar", f"{name}:1", layer, config) for name, config in configs.items()]
