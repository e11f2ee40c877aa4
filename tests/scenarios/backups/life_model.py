"""Says which rows, schema and files a project must have after each step of its life. The seed alone decides the steps.

Each step is a method here, and a method with the same name in `life_steps.py`, which takes it on real hosts.
"""

import random
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Data:
    """The rows and the schema are in a named volume. The uploads are in a folder of the project, beside its code."""

    rows: tuple[str, ...] = ()
    # The number of migrations that have been applied.
    schema: int = 1
    uploads: tuple[str, ...] = ()


@dataclass(frozen=True)
class Backup:
    data: Data
    # The number of times that the named volume had been deleted and created again.
    volume: int


class Model:
    def __init__(self, seed: int):
        self.random = random.Random(seed)
        self.hosts = self.random.choice([1, 3])
        self.steps: list[str] = []
        # The project's folder has this many releases of its code, each of which adds files, and this many migrations.
        self.release = 1
        self.migrations = 1
        self.data = Data(rows=(self.tag,), uploads=(self.tag,))
        self.volume = 0
        self.backups = [Backup(self.data, self.volume)]
        # The backup that the last restore has chosen.
        self.restored = self.backups[0]
        # The data that `volume adopt` returns.
        self.deleted: Data | None = None
        # Whether `up` has run since data was last replaced.
        self.is_deployed = True
        self.has_predecessor = False
        # Whether the volume was created again, and no restore or adoption has followed.
        self.is_undecided = False

    @property
    def tag(self) -> str:
        """The row and the upload that the current step writes."""
        return f"step{len(self.steps)}"

    def weights(self) -> dict[str, int]:
        """Returns 0 for impossible steps. Steps that need an earlier one weigh more, so that short lives reach them."""
        has_deleted = any(step.startswith("delete") for step in self.steps)
        loses_migration = self.backups[-1].data.schema < self.migrations
        return {
            "write": 4,
            "backup": 3,
            "deploy_files": 3,
            "deploy_migration": 4,
            "up": 0 if self.is_deployed else 6,
            "restore_newest": 0 if has_deleted else 2 + 4 * loses_migration,
            "restore_by_id": 2 + 2 * loses_migration,
            "delete": 3,
            "delete_now": 0 if has_deleted else 1,
            "delete_and_adopt": 1,
            "adopt": 8 if self.deleted else 0,
            "restore_deleted": 10 if self.is_undecided and "adopt" not in self.steps else 0,
            "lose_host_with_data": 4 if self.hosts > 1 else 0,
            "lose_other_host": 1 if self.hosts > 1 else 0,
            "lose_cluster": 3 + 2 * loses_migration,
            "lose_cluster_with_read_only_bucket": 1,
            "return_predecessor": 12 if self.has_predecessor else 0,
            "fork": 1,
            "copy": 1,
            "drill": 1,
            "fill_bucket": 1,
            "lose_bucket": 1,
        }

    def live(self, length: int, without: Collection[str]) -> Iterator[str]:
        """Takes random steps, and yields each. A recovery and a deploy follow, which show what the bucket has."""
        for _ in range(length):
            weights = {
                step: weight / (1 + self.steps.count(step))
                for step, weight in self.weights().items()
                if step not in [*without, *self.steps[-1:]]
            }
            yield self.take(self.random.choices(list(weights), list(weights.values()))[0])
        yield self.take("lose_cluster")
        yield self.take("up")

    def take(self, step: str) -> str:
        self.steps.append(step)
        getattr(self, step)()
        return step

    def project_files(self) -> dict[str, str]:
        """Returns the one line of each file. `app` is mounted writable, and `conf` read-only."""
        files = {f"module{number}": f"added{number}" for number in range(1, self.release + 1)}
        files["main"] = f"release{self.release}"
        return {f"{folder}/{name}": line for folder in ("app", "conf") for name, line in files.items()}

    def listing(self, data: Data) -> list[str]:
        """Returns all lines of all files, as PATH:LINE."""
        return [
            *(f"/data/rows:{row}" for row in data.rows),
            *(f"/data/schema:{number}" for number in range(1, data.schema + 1)),
            *(f"/app/upload-{name}:{name}" for name in data.uploads),
            *(f"/{path}:{line}" for path, line in self.project_files().items()),
        ]

    def return_to(self, data: Data) -> None:
        """Replaces the data. wharf makes a backup after that."""
        self.data = data
        self.is_undecided = False
        self.deleted = None
        self.is_deployed = False
        self.backup()

    def write(self) -> None:
        self.data = replace(self.data, rows=(*self.data.rows, self.tag), uploads=(*self.data.uploads, self.tag))

    def backup(self) -> None:
        self.backups.append(Backup(self.data, self.volume))

    def write_and_back_up(self) -> None:
        self.write()
        self.backup()

    def up(self) -> None:
        self.data = replace(self.data, schema=self.migrations)
        self.is_deployed = True

    def deploy_files(self) -> None:
        self.release += 1
        self.up()

    def deploy_migration(self) -> None:
        self.migrations += 1
        self.up()

    def restore_newest(self) -> None:
        self.return_to(self.backups[-1].data)

    def restore_by_id(self) -> None:
        self.restored = self.random.choice(self.backups)
        self.return_to(self.restored.data)

    def restore_deleted(self) -> None:
        self.restored = next(backup for backup in reversed(self.backups) if backup.volume < self.volume)
        self.return_to(replace(self.restored.data, uploads=self.data.uploads))

    def delete(self) -> None:
        self.write()
        self.deleted = self.data
        self.data = replace(self.data, rows=())
        self.volume += 1
        self.is_undecided = True
        self.up()
        self.backup()

    def delete_now(self) -> None:
        self.delete()
        self.deleted = None

    def delete_and_adopt(self) -> None:
        self.is_undecided = False
        self.write()
        self.deleted = None
        self.up()
        self.backup()

    def adopt(self) -> None:
        self.return_to(replace(self.deleted, uploads=self.data.uploads))

    def lose_cluster(self) -> None:
        self.restore_newest()
        self.has_predecessor = True

    def lose_cluster_with_read_only_bucket(self) -> None:
        self.lose_cluster()
        self.write_and_back_up()

    def return_predecessor(self) -> None:
        self.write_and_back_up()
        self.has_predecessor = False

    def fork(self) -> None:
        self.write_and_back_up()
        self.lose_cluster()

    def change_nothing(self) -> None:
        pass

    lose_host_with_data = restore_newest
    lose_other_host = write
    fill_bucket = lose_bucket = write_and_back_up
    copy = drill = change_nothing
