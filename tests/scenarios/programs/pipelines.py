"""Pipelines that wharf starts in a container and has to kill. The main program must never adopt their processes."""

import os
import signal
import subprocess

from scenarios.harness.cluster import PATIENCE_S, Failure, expect, path_on, wait_for
from scenarios.programs.projects import WharfProject

PIPELINE = "sleep 3600 | cat"
# While this file exists, the check hangs. It gets a line for each such run.
HANG = "/tmp/hanging-checks"


def pipeline_processes(project: WharfProject) -> list[str]:
    """Returns the parent, state and name of each `sleep` and `cat` in the container."""
    rows = project.shell("ps -e -o ppid=,stat=,comm=").splitlines()
    return [" ".join(row.split()) for row in rows if row.split()[2] in ("sleep", "cat")]


def await_no_pipeline(project: WharfProject) -> None:
    """A program that reaps its adopted children logs them. Under any other, they remain as zombies."""

    def living() -> list[str]:
        return [process for process in pipeline_processes(project) if not process.startswith("1 Z")]

    wait_for("the end of the pipeline", lambda: expect(not (found := living()), found), patience_s=30)
    adopted = set(pipeline_processes(project))
    expect(not adopted, f"the first process has adopted killed processes: {sorted(adopted)}")


class Exec:
    """A running `wharf exec` of the pipeline."""

    def __init__(self, project: WharfProject):
        self.project = project
        cluster = project.cluster
        command = [cluster.program, "exec", f"{project.name}/{project.name}", "--", "sh", "-c", PIPELINE]
        variables = os.environ | {"WHARF_SOCKET": str(path_on(cluster.hosts[0], "/run/wharf/wharf.sock"))}
        self.process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def await_start(self) -> None:
        def expect_both() -> None:
            found = pipeline_processes(self.project)
            expect(sum(process.split()[1].startswith("S") for process in found) >= 2, found)

        wait_for("the pipeline", expect_both)

    def interrupt(self) -> None:
        self.process.send_signal(signal.SIGINT)

    def await_end(self) -> None:
        try:
            self.process.wait(PATIENCE_S)
        except subprocess.TimeoutExpired as error:
            self.process.kill()
            raise Failure("`wharf exec` has not ended") from error
        await_no_pipeline(self.project)


def healthcheck(port: int | None) -> dict:
    """Returns a check that passes when the port listens. Its timeouts do not suffice to make the replica unhealthy."""
    listens = f"grep -qs ':{port:04X} 0*:0000 0A' /proc/net/tcp /proc/net/tcp6" if port else "true"
    test = f"if [ -e {HANG} ]; then echo >>{HANG}; {PIPELINE}; fi; {listens}"
    return {"test": test, "interval": "2s", "timeout": "2s", "retries": 100}


def let_checks_time_out(project: WharfProject) -> None:
    project.shell(f"install -m 666 /dev/null {HANG}")
    try:
        # The second check begins after the timeout of the first.
        wait_for("two checks", lambda: expect(int(project.shell(f"wc -l <{HANG}")) >= 2, "fewer have begun"))
    finally:
        project.shell(f"rm {HANG}")
    await_no_pipeline(project)
