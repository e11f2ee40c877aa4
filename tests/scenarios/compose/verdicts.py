"""Decides whether wharf has announced a difference from Docker.

A message excuses a difference only in the step that prints it, only if it is about that kind of difference, and only if it
names the path, volume or service. Otherwise the note that each writable folder gets would excuse everything in it. An
excused difference may then last, but not grow. With `folders: host`, no message excuses a difference in a relative mount.
"""

import re
from collections import defaultdict

from scenarios.compose.generated import (
    ARCHIVE_FOLDER,
    IMAGE_VOLUME,
    OWN_FILES,
    REPLACE_FOLDER,
    SCRIPT,
    Mount,
    Place,
    Project,
    Step,
)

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
    if mount.is_relative():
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
        self.step = Step("")
        # The messages of the current step.
        self.messages: list[str] = []
        # The messages of the latest command.
        self.latest_messages: list[str] = []
        # Whether any message has named `folders: host`.
        self.knows_setting = False
        # The mount whose source the user has changed without `folders: host`, until the next `up`.
        self.changed_folder: Mount | None = None
        # The services that had a replica on the node that the current step drains.
        self.drained: set[str] = set()
        # The volumes that the current step restores.
        self.restored: list[str] = []
        # The excused differences: a path, the lines that only Docker has, and those that only wharf has.
        self.lasting: set[tuple[str, frozenset[str], frozenset[str]]] = set()
        self.versions_run: set[int] = set()
        # Pairs of a kind and a subject, so that a lasting difference counts once.
        self.excused: set[tuple[str, str]] = set()
        self.faults: list[tuple[str, str]] = []
        self.compared = 0

    def begin(self, step: Step) -> None:
        self.step, self.messages, self.drained = step, [], set()
        needs_deploy = step.kind != ARCHIVE_FOLDER and not self.project.has_host_folders
        self.changed_folder = step.action.mount if step.action and needs_deploy else None
        self.restored = []
        if step.kind == "down -v":
            anonymous = (IMAGE_VOLUME.target, "/m/anonymous")
            self.lasting = {difference for difference in self.lasting if not difference[0].startswith(anonymous)}

    def read(self, output: str) -> None:
        self.latest_messages = messages(output)
        self.messages += self.latest_messages
        self.knows_setting |= "folders: host" in output

    def refused_mounts(self, output: str) -> list[str]:
        errors = "\n".join(it for it in messages(output) if it.startswith("error"))
        services = self.project.services.items()
        named = [mount for name, it in services for mount in it.mounts if names(errors, mount, name)]
        return [mount.target for mount in named if not (mount.is_relative() and self.project.has_host_folders)]

    def replacement(self, service: str) -> str | None:
        """Returns the reason for which wharf may replace containers of a service that Docker keeps."""
        if service in self.drained:
            return "drain replaces a container (needs no message)"
        mounts = [*self.project.services[service].mounts, IMAGE_VOLUME]
        restored = [re.sub(rf"host--opt--.*{self.project.name}--", "dir--", volume) for volume in self.restored]
        if any(names(volume, mount, service) for volume in restored for mount in mounts):
            return "restore of its volume replaces a container"
        has_revision = any(re.search(rf"\b{service}\b.*\(revision \d", message) for message in self.messages)
        changes_files = self.step.action or self.step.kind in ("files", "checkout", "remount")
        if has_revision and changes_files and not self.project.has_host_folders:
            return "changed files of the project replace a container"
        return None

    def retention(self, service: str) -> str | None:
        """Returns the reason for which wharf may keep containers of a service that Docker replaces."""
        is_unchanged = any(f"/{service} unchanged" in message for message in self.messages)
        # For Docker, the paths of the mounted files have changed.
        return "new checkout keeps a container" if is_unchanged and self.step.kind == "checkout" else None

    def compare_starts(self, service: str, *, by_docker: bool, by_wharf: bool) -> None:
        """Compares whether the step has started the program of a container again."""
        if by_docker == by_wharf:
            return
        if reason := self.retention(service) if by_docker else self.replacement(service):
            self.excused.add((reason, service))
        else:
            self.faults.append(("missing restart" if by_docker else "unrequested restart", service))

    def compare_files(self, service: str, viewer: str, of_docker: str, of_wharf: str) -> None:
        """Compares two listings. The viewer is a replica, the script, `run` or `exec`."""
        wanted, got = parse(of_docker), parse(of_wharf)
        for path in sorted(wanted.keys() | got.keys()):
            self.compared += 1
            difference = path, frozenset(wanted[path]) - set(got[path]), frozenset(got[path]) - set(wanted[path])
            if wanted[path] == got[path] or difference in self.lasting:
                continue
            mounts = [it for it in self.project.services[service].mounts if f"{path}/".startswith(f"{it.target}/")]
            mount = max(mounts, key=lambda it: len(it.target), default=IMAGE_VOLUME)
            if self.changed_folder and names(mount.source, self.changed_folder, service):
                continue
            details = f"{viewer} {path}: Docker has {wanted[path]}, wharf has {got[path]}"
            if path.startswith(OWN_FILES.target) and not wanted[path]:
                kind, fault = self.retention(service), "own file outlives its container"
            elif path.startswith(OWN_FILES.target):
                kind, fault = None if got[path] or viewer == "run" else self.replacement(service), "lost own file"
            elif written(wanted[path]) - written(got[path]):
                kind, fault = None, f"lost data in {mount.target}"
            else:
                kind = self.excuse(service, mount, path, wanted[path], got[path])
                fault = f"unannounced difference in {mount.target}"
            if kind:
                self.excused.add((kind, path))
                self.lasting.add(difference)
            else:
                self.faults.append((fault, details))

    def is_called_stale(self, mount: Mount) -> bool:
        """Returns whether `stop` or `down` has said in this step that the local source lacks data."""
        return any("local folders lack" in it and names(it, mount, self.step.service) for it in self.messages)

    def compare_archives(self, mount: Mount, wanted: dict[str, str], got: dict[str, str]) -> None:
        self.compared += len(wanted | got)
        if wanted == got:
            return
        has_advice = self.project.place is Place.LAPTOP or self.knows_setting
        if self.is_called_stale(mount) and has_advice and not self.project.has_host_folders:
            self.excused.add(("archive of a local folder lacks the data of its volume", mount.source))
        else:
            self.faults.append((f"different archive of {mount.source}", f"Docker has {wanted}, wharf has {got}"))

    def compare_folder(self, verb: str, earlier: str, of_docker: str, of_wharf: str) -> bool:
        """Returns whether `changed_folder` has Docker's content. Otherwise it needs a message.

        A data folder takes all local changes or none. Files that containers have created may stay beside the changes,
        unless the local folder has some of them: it is then a saved state, and the result would be a mixture.
        """
        mount = self.changed_folder
        assert mount
        excused = {path for path, _, only_wharf in self.lasting if any(not line[0].isdigit() for line in only_wharf)}

        def content(listing: str) -> dict[str, Entry]:
            files = parse(listing).items()
            return {path: it[1:] for path, it in files if f"{path}/".startswith(f"{mount.target}/") and path not in excused}

        before, wanted, got = map(content, (earlier, of_docker, of_wharf))
        self.compared += len(wanted | got)
        if wanted == got:
            return True
        subject = f"`{verb}` after the {self.step.kind}"
        details = f"{mount.target} had {before}; Docker has {wanted}, wharf has {got}"
        keeps_data = all(written(entry) <= written(got.get(path, [])) for path, entry in before.items())
        created = {path: entry for path, entry in before.items() if written(entry) == set(entry)}
        takes_all = got == created | wanted
        is_saved_state = self.step.kind == REPLACE_FOLDER and f"{mount.target}/step1-{self.step.service}1" in created
        is_code = self.project.uses_git and mount.tracked and mount.files
        if not (got == before or (takes_all and not is_saved_state) or (is_code and keeps_data)):
            self.faults.append((f"{subject} merges two states", details))
        elif takes_all and self.is_called_stale(mount):
            self.excused.add((f"{subject} keeps the files that containers have created", mount.source))
        elif any(it.startswith("warning") and names(it, mount, self.step.service) for it in self.latest_messages):
            self.excused.add((f"{subject} keeps earlier files", mount.source))
        else:
            self.faults.append((f"{subject} keeps earlier files without a warning", details))
        return False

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
        if not mount.is_relative() or self.project.has_host_folders:
            return None
        if wanted and got == [re.sub("^0:0 ", f"{user}:{user} ", wanted[0]), *wanted[1:]]:
            return "root's file belongs to the container's user (needs no message)"
        if wanted and got and wanted[1:] == got[1:] and any("keep their deployed owners" in it for it in about):
            return "file keeps its deployed owner or mode"
        has_users_owner = wanted and got == [re.sub(r"^\S+", f"{user}:{user}", wanted[0]), *wanted[1:]]
        # The note can be about another mount of the same folder.
        related = [it for it in self.project.mounts if names(it.source, mount, service)]
        notes = "\n".join(it for it in self.messages if "go to the user of its container" in it)
        if has_users_owner and any(names(notes, it, service) for it in related):
            return "file goes to the container's user"
        if has_more_data and any(path.rsplit("/")[-1] in it for it in warnings):
            return "file that both sides changed stays"
        is_noted = any(it.startswith(("note", "warning")) for it in about)
        if has_more_data and self.step.kind == "checkout" and is_noted:
            return "data outlives the checkout"
        is_code = self.project.uses_git and mount.tracked
        if not is_code and any("has taken none of the local changes" in it for it in warnings):
            return "data folder takes no changes after a conflict"
        if not wanted and not is_code and any(path.rsplit("/")[-1] in it for it in warnings):
            return "deleted file that Git does not track stays"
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
