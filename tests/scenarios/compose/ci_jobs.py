"""Scripts of CI jobs, which must have the same exit codes and results under Docker Compose and under wharf."""

import json
import shlex
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from scenarios.harness.cluster import Cluster, run

Compose = Callable[[list[str], Path], subprocess.CompletedProcess[str]]

SERVER = {"image": "plain:1", "init": True, "restart": "always", "command": "sleep 999"}


def script(text: str, **keys: object) -> dict[str, object]:
    return {"image": "plain:1", "init": True, "command": ["sh", "-c", text], **keys}


@dataclass
class Job:
    """Each line has its exit code, or `None` for any failure. Both engines have to print the text after a `#` in it."""

    name: str
    services: dict[str, dict[str, object]]
    lines: list[tuple[str, int | None]]
    files: dict[str, str] = field(default_factory=dict)


# The first run leaves a mark, so that a second one would succeed.
FLAKY = "test -e /m/own/begun && exit 0; echo >/m/own/begun; echo failing-$$((6 + 1)); sleep 6; exit 7"

JOBS = [
    Job(
        "exit-code",
        {"db": SERVER, "tests": script(FLAKY, depends_on=["db"], volumes=["state:/m/own"])},
        [("up --exit-code-from tests # failing-7", 7)],
    ),
    Job(
        "abort",
        {"db": SERVER, "tests": script(FLAKY, volumes=["state:/m/own"])},
        [("up --abort-on-container-failure # failing-7", 7), ("ps --all --status exited --services # tests", 0)],
    ),
    Job("wait", {"tests": script(FLAKY.replace("6;", "25;"), volumes=["state:/m/own"])}, [("up -d", 0), ("wait tests", 7)]),
    Job(
        "failed-dependency",
        {
            "migrate": script("echo no-table-$$((1 + 1)); exit 3", restart="no"),
            "web": SERVER | {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}},
        },
        [("up # no-table-2", None)],
    ),
    Job(
        "no-env-file",
        {"shop": SERVER | {"env_file": "production.env"}, "lint": script("echo lint-$$((1 + 1)); exit 4"), "db": SERVER},
        [
            ("build", 0),
            ("config --services # shop", 0),
            ("run --rm lint # lint-2", 4),
            ("up -d db", 0),
            ("exec -T db sh -c 'exit 5'", 5),
            ("up -d", None),
            ("config", None),
        ],
    ),
    Job(
        "failed-build",
        {"tests": {"build": {"context": ".", "network": "host"}}},
        [("run --rm tests # version-909", None)],
        {"Dockerfile": "FROM plain:1\nRUN echo version-$((900 + 9)); exit 1\n"},
    ),
]


def faults_of(job: Job, compose: Compose, folder: Path, additions: dict[str, object]) -> list[str]:
    folder.mkdir(parents=True)
    services = {name: service | additions for name, service in job.services.items()}
    document = {"name": f"job-{job.name}", "services": services, "volumes": {"state": {}}}
    for name, text in (job.files | {"compose.yaml": json.dumps(document)}).items():
        (folder / name).write_text(text)
    faults = []
    for line, code in [*job.lines, ("down -v -t 0", 0)]:
        words, _, text = line.partition(" # ")
        result = compose(shlex.split(words), folder)
        output = result.stdout + result.stderr
        has_code = result.returncode != 0 if code is None else result.returncode == code
        if not has_code or text not in output:
            faults.append(f"`{line}` has the exit code {result.returncode}, and prints:\n{output}")
    return faults


def run_job(job: Job, cluster: Cluster, reference: Path) -> bool:
    """Prints the result, and returns whether both engines have behaved as the job expects."""
    engines: dict[str, tuple[Compose, dict[str, object]]] = {
        "Docker": (lambda words, folder: run(reference, *words, cwd=folder, check=False), {"network_mode": "host"}),
        "wharf": (lambda words, folder: cluster.wharf("compose", *words, cwd=folder, check=False), {}),
    }
    faults = [
        f"FAULT job {job.name} under {engine}: {fault}"
        for engine, (compose, additions) in engines.items()
        for fault in faults_of(job, compose, cluster.folder / "jobs" / engine / job.name, additions)
    ]
    print(*faults or [f"job {job.name} is equal"], sep="\n")
    return not faults
