"""Finds Compose projects, and gives a copy of each the variables and files that its users would add."""

import csv
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

USUAL_NAMES = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"]

# The value for a missing variable: that of the first pattern that its name matches.
VALUES = [
    (r"PORT$", "{number}"),
    (r"(^|_)(IP|BIND|ADDR|ADDRESS)$", "127.0.0.1"),
    (r"(UID|GID|REPLICAS|CPUS?|COUNT)$", "1"),
    (r"(MEM|MEMORY|MEM_LIMIT|MEMORY_LIMIT)$", "512m"),
    (r"RESTART", "always"),
    (r"(DIR|PATH|LOCATION|FOLDER|ROOT|HOME)$", "/srv/path-{number}"),
    (r"(HOST|HOSTNAME|DOMAIN|FQDN)(_NAME)?$", "host-{number}.test"),
    (r"", "value{number}"),
]


def find(folder: Path) -> Iterator[tuple[Path, list[str]]]:
    """Yields each project with its Compose files, in the order of merging.

    A table `SOURCES.tsv` in the folder can list them: each `file` whose `role` is `compose`.
    """
    listed: list[Path] = []
    if (table := folder / "SOURCES.tsv").exists():
        rows = csv.DictReader(table.read_text().splitlines(), delimiter="\t")
        listed = [Path(row["file"]) for row in rows if row["role"] == "compose"]
    for project in sorted(path for path in folder.iterdir() if path.is_dir()):
        files = [str(path.relative_to(project.name)) for path in listed if path.parts[0] == project.name]
        if files := files or compose_files(project):
            yield project, files


def compose_files(project: Path) -> list[str]:
    """Returns the file with a usual name and its override file, or else all Compose files, the shortest name first."""
    if usual := [name for name in USUAL_NAMES if (project / name).exists()]:
        return [usual[0], *sorted(path.name for path in project.glob("*compose.override.y*ml"))[:1]]
    files = [path for path in project.glob("*.y*ml") if re.search(rb"(?m)^(services|include):", path.read_bytes())]
    return sorted((path.name for path in files), key=lambda name: (len(name), name))


@dataclass
class Project:
    """A copy of a project. Nothing outside of `scratch` is changed."""

    scratch: Path
    folder: Path
    files: list[str]
    variables: dict[str, str]

    @staticmethod
    def copy(source: Path, files: list[str], scratch: Path) -> "Project":
        # Projects also name paths such as `../files`.
        folder = scratch.resolve() / "parent" / "projects" / source.name
        shutil.copytree(source, folder, copy_function=shutil.copy)
        for path in [folder, *folder.rglob("*")]:
            path.chmod(path.stat().st_mode | 0o200)
        examples = sorted(path for path in folder.glob("*env*") if re.search("example|sample|template", path.name))
        if examples and examples[0].is_file() and not (folder / ".env").exists():
            shutil.copy(examples[0], folder / ".env")
        return Project(scratch.resolve(), folder, files, {})

    def options(self) -> list[str]:
        return [word for name in self.files for word in ("-f", name)]

    def run(self, command: list[str]) -> subprocess.CompletedProcess[str]:
        kept = {name: value for name, value in os.environ.items() if re.match("HOME$|PATH$|WHARF_|XDG_", name)}
        environment = kept | {"PWD": str(self.folder)} | self.variables
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False)

    def complete(self, reference: str) -> subprocess.CompletedProcess[str]:
        """Adds what the reference misses until it misses nothing, and returns its last result."""
        while True:
            result = self.run([reference, *self.options(), "config", "--format", "json"])
            if not self.add_variables(result.stderr) and not self.add_env_file(result.stderr):
                break
        if result.returncode == 0:
            config = json.loads(result.stdout)
            for definition in [*config.get("secrets", {}).values(), *config.get("configs", {}).values()]:
                if "file" in definition:
                    self.create(Path(definition["file"]), "content\n")
        return result

    def add_variables(self, messages: str) -> bool:
        found = re.findall(r'The \\?"(\w+)\\?" variable is not set|required variable (\w+) is missing', messages)
        names = sorted({unset or required for unset, required in found} - self.variables.keys())
        text = "".join((self.folder / name).read_text(errors="replace") for name in self.files)
        # A volume whose type is a variable is an ordinary one if none of its options is set.
        options = re.findall(r"(?m)^( +)driver_opts:.*((?:\n\1 +.*)*)", text)
        optional = "".join(block for _, block in options if re.search(r"""type: ["']?\$""", block))
        for name in names:
            if re.search(rf"\$\{{?{name}\b", optional):
                self.variables[name] = ""
                continue
            is_mounted = re.search(rf"""(- |source: )["']?\$\{{?{name}\b[^\s=]*(:/|\n +target:)""", text)
            meaning = "DIR" if is_mounted else name.upper()
            value = next(value for pattern, value in VALUES if re.search(pattern, meaning))
            self.variables[name] = value.format(number=20000 + len(self.variables))
        return bool(names)

    def add_env_file(self, messages: str) -> bool:
        if not (found := re.search(r"env file (\S+) not found", messages)):
            return False
        path = Path(found[1])
        if not path.is_relative_to(self.scratch):
            moved = self.scratch / path.relative_to("/")
            for file in (self.folder / name for name in self.files):
                file.write_bytes(file.read_bytes().replace(bytes(path), bytes(moved)))
            path = moved
        return self.create(path, "SUPPLIED='a value'\n")

    def create(self, path: Path, content: str) -> bool:
        """Creates a file inside of the copy, unless it exists."""
        if path.exists() or not path.resolve().is_relative_to(self.scratch):
            return False
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)
        return True
