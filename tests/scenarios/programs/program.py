"""The description of a real program: its image, its client, and the lines that it logs."""

from dataclasses import dataclass, field
from enum import Enum, auto


class Entrance(Enum):
    """The way from the client to the program."""

    ROUTE = auto()
    PORT = auto()
    # The program is a worker. It takes jobs from a Redis outside of the cluster, at $BROKER.
    QUEUE = auto()


class Event(Enum):
    INITIALIZATION = auto()
    START = auto()
    STOP = auto()
    RELOAD = auto()
    # A start on files that a running program has left.
    RECOVERY = auto()


@dataclass(frozen=True)
class Program:
    name: str
    # The configuration of the image, with the keys of the OCI specification.
    image: dict
    entrance: Entrance
    port: int | None
    # For each event, the patterns of the lines that the program logs. A pattern is repeated if its line is.
    lines: dict[Event, list[str]]
    # The pattern of the lines that must never appear.
    harm: str
    # A shell command that writes $ITEM to $HOST and $PORT. It succeeds only if the program has acknowledged the item.
    write: str
    # A shell command that prints all items. Without one, the program must log each item that it has served.
    read: str | None = None
    # The pause between two writes. Clients that are slow to start have a longer one.
    pause_s: float = 0.5
    reload_signal: str | None = None
    # Whether the program opens a port before it can serve its client. The manual asks for a health check then.
    listens_early: bool = False
    # Such a program gets its stop signal under wharf, but not under Docker.
    is_behind_shell: bool = False
    # Further keys of the Compose service.
    service: dict = field(default_factory=dict)
    backup_command: str | None = None

    def has_volume(self) -> bool:
        return "Volumes" in self.image
