"""Decides whether wharf has announced a difference from Docker.

A message excuses only the kind of difference that it is about, and only if it names the path, volume or script. Otherwise
the note that each writable folder gets would excuse everything in it.
"""

import re
from collections import defaultdict

from generated import IMAGE_VOLUME, SCRIPT, Mount, Project

# The owner and mode of a file, followed by its lines. The list is empty if the file is missing.
Entry = list[str]


def parse(listing: str) -> dict[str, Entry]:
    files = defaultdict(list)
    for path, _, value in (line.partition(":") for line in listing.splitlines() if line.startswith("/m/")):
        files[path].append(value)
    return files


def written(entry: Entry) -> set[str]:
    return {line for line in entry if line.startswith("written")}


def messages(output: str) -> list[str]:
    """Splits output into messages. Indented lines and excerpts of files belong to the line before them."""
    return re.split(r"\n(?=[^\s\d])", output)


def names(message: str, mount: Mount, service: str) -> bool:
    """Returns whether a message has the mount's source, target or volume."""
    if mount.source.startswith("."):
        top = mount.source.split("/")[1]
        words = [f"./{top}", f"dir--{top}", f"file--{top.split('.')[0]}"]
    elif mount.source:
        words = [mount.source, "host" + mount.source.replace("/", "--")]
    else:
        words = [f"anon--{service}" + mount.target.replace("/", "--")]
    return any(re.search(rf"(?<!\w){re.escape(word)}\b", message) for word in [*words, mount.target])


class Verdicts:
    def __init__(self, project: Project):
        self.project = project
        self.messages: list[str] = []
        self.has_new_checkout = False
        # The folders of the project that have been without files.
        self.emptied: set[str] = set()
        self.versions_run: set[int] = set()
        # Pairs of a kind and a subject, so that a lasting difference counts once.
        self.excused: set[tuple[str, str]] = set()
        self.faults: list[tuple[str, str]] = []
        self.compared = 0

    def read(self, kind: str, output: str) -> None:
        """Records the output of a command in a step of this kind."""
        self.messages += messages(output)
        self.has_new_checkout |= kind == "checkout"
        sources = [it.source for it in self.project.mounts if it.source.startswith(".")]
        self.emptied |= {it for it in sources if not any(path.startswith(it) for path in self.project.files)}

    def forget_kept_volumes(self) -> None:
        self.messages = [it for it in self.messages if not ("anon--" in it and "kept" in it)]

    def refused_mounts(self, output: str) -> list[str]:
        errors = "\n".join(it for it in messages(output) if it.startswith("error"))
        services = self.project.services.items()
        return [mount.target for name, it in services for mount in it.mounts if names(errors, mount, name)]

    def compare_files(self, service: str, viewer: str, of_docker: str, of_wharf: str) -> None:
        wanted, got = parse(of_docker), parse(of_wharf)
        for path in sorted(wanted.keys() | got.keys()):
            self.compared += 1
            if wanted[path] == got[path]:
                continue
            mounts = [it for it in self.project.services[service].mounts if f"{path}/".startswith(f"{it.target}/")]
            mount = max(mounts, key=lambda it: len(it.target), default=IMAGE_VOLUME)
            details = f"{viewer} {path}: Docker has {wanted[path]}, wharf has {got[path]}"
            if viewer == "run" and any(f"without an anonymous volume at {mount.target}" in it for it in self.messages):
                self.excused.add(("run has no anonymous volume", path))
            elif written(wanted[path]) - written(got[path]):
                self.faults.append((f"lost data in {mount.target}", details))
            elif kind := self.excuse(service, mount, path, wanted[path], got[path]):
                self.excused.add((kind, path))
            else:
                self.faults.append((f"unannounced difference in {mount.target}", details))

    def excuse(self, service: str, mount: Mount, path: str, wanted: Entry, got: Entry) -> str | None:
        user = self.project.user
        about = [it for it in self.messages if names(it, mount, service)]
        warnings = [it for it in about if it.startswith("warning")]
        has_more_data = written(got) - written(wanted)
        if not mount.source:
            return "anonymous volume is kept" if has_more_data and any("kept" in it for it in about) else None
        if mount.source.startswith("/"):
            is_spread = mount.read_only and (self.project.services[service].scale or 1) > 1
            return "read-only host folder differs between nodes" if is_spread and warnings and not got else None
        if not mount.source.startswith("."):
            return None
        if wanted and got == [re.sub("^0:0 ", f"{user}:{user} ", wanted[0]), *wanted[1:]]:
            return "root's file belongs to the container's user (needs no message)"
        if has_more_data and any(path.rsplit("/")[-1] in it for it in warnings):
            return "file that both sides changed stays"
        if has_more_data and self.has_new_checkout and any(it.startswith(("note", "warning")) for it in about):
            return "data outlives the checkout"
        if not wanted and warnings and any(f"{it}/" in mount.source + path[len(mount.target) :] for it in self.emptied):
            return "files of an emptied folder stay"
        may_be_data = "/large" in mount.files or "/deep/" in path
        if not wanted and may_be_data and any(path in it for it in warnings):
            return "deleted file of a large folder or an emptied subfolder stays"
        return None

    def compare_runs(self, of_docker: list[tuple[int, str]], of_wharf: list[tuple[int, str]], output: str) -> None:
        wanted, got = ([version for version, _ in runs] for runs in (of_docker, of_wharf))
        details = f"Docker ran the versions {wanted}, wharf ran {got}"
        is_announced = any("does not run again" in line and SCRIPT in line for line in output.splitlines())
        if wanted == got:
            for (_, docker_listing), (_, wharf_listing) in zip(of_docker, of_wharf, strict=True):
                self.compare_files(SCRIPT, SCRIPT, docker_listing, wharf_listing)
        elif got:
            self.faults.append(("unrequested run of a script", details))
        elif is_announced and not self.project.failing and self.versions_run.issuperset(wanted):
            self.excused.add(("unchanged script does not run again", str(wanted)))
        else:
            self.faults.append(("missing run of a script", details))
        self.versions_run.update(got)
