"""Publishes an image for each program. All share their layers, so that a host unpacks the programs only once."""

from pathlib import Path

from scenarios.harness.cluster import REPOSITORY, run
from scenarios.harness.registry import REGISTRY
from scenarios.programs.program import Program

PREPARED = REPOSITORY / "target/programs"
FIXTURES = REPOSITORY / "tests/fixtures/applications"
FOLDERS = ["/fixtures/official", "/opt/conda/bin", "/usr/lib/postgresql/15/bin", "/usr/lib/rabbitmq/bin", "/usr/sbin", "/usr/bin"]
VARIABLES = [f"PATH={':'.join(FOLDERS)}", "LANG=C.UTF-8", "PYTHONDONTWRITEBYTECODE=1"]
# The options of `umoci config` for the keys of a configuration.
OPTIONS = {
    "Entrypoint": "entrypoint",
    "Cmd": "cmd",
    "Env": "env",
    "Volumes": "volume",
    "User": "user",
    "WorkingDir": "workingdir",
    "StopSignal": "stopsignal",
    "ExposedPorts": "exposedports",
}


def image_of(program: Program) -> str:
    return f"{REGISTRY}/programs:{program.name}"


def options_for(program: Program) -> list[str]:
    config = program.image | {
        "Env": [*VARIABLES, *program.image.get("Env", [])],
        "ExposedPorts": [f"{program.port}/tcp"] if program.port else [],
    }
    lists = {key: [value] if isinstance(value, str) else value for key, value in config.items()}
    return [f"--config.{OPTIONS[key]}={value}" for key, values in lists.items() for value in values]


def publish_images(folder: Path, programs: list[Program]) -> None:
    layout, layer = folder / "images", folder / "fixtures.tar"
    run("cp", "--recursive", PREPARED / "images", layout)
    run("tar", "-C", FIXTURES, "--transform", "s|^[.]|fixtures|", "--mode", "a+rX", "-cf", layer, ".")
    run("umoci", "raw", "add-layer", "--image", f"{layout}:base", layer)
    for program in programs:
        run("umoci", "config", "--image", f"{layout}:base", "--tag", program.name, *options_for(program))
        run("skopeo", "copy", "--dest-tls-verify=false", f"oci:{layout}:{program.name}", f"docker://{image_of(program)}")
