"""The faults that Patroni notices or suffers, but does not repair. Start reading at `Repairs.due`."""

import os
from enum import Enum

import database
import failover
import group

# Without an answer for this long, the program counts as hanging.
POSTMASTER_S = 20
PATRONI_S = 60
# A standby that gets nothing asks whether the primary would send, and then waits for several attempts of PostgreSQL.
STALLED_S = 10
STUCK_S = 20
# Patroni repairs some failures with its next attempt.
FAILED_ROUNDS = 6
# The members learn of each other's restarts within this time.
TURN_S = 5
# The last revision with which PostgreSQL has run here. If a start fails with it, its settings are not the cause.
PROVEN = group.STATE / "revision"
REVISION = os.environ.get("WHARF_REVISION", "")


class Repair(Enum):
    RESTART = "restarting PostgreSQL for a changed setting"
    GIVE_WAY = "PostgreSQL or Patroni hangs; ending both, so that another member can take over"
    COPY = "the standby cannot catch up, so it copies the primary again"
    FAIL = "PostgreSQL does not start"


class Repairs:
    """The observations during one run of Patroni. Each of the earlier `copies` in a row doubles the wait for the next."""

    def __init__(self, arguments: list[str], copies: int) -> None:
        self.arguments, self.copies = arguments, copies
        self.timers: dict[str, tuple[object, float]] = {}
        self.failed_rounds, self.source = 0, ""
        # The start time of the server whose restart was requested, by role and settings.
        self.restarts: dict[str, object] = {}

    def due(self, answer: dict, state: str, now: float) -> Repair | None:
        """Takes the answer of Patroni and `failover.state`, about once a second."""
        if answer.get("state") == "running" and not is_proven():
            database.write_durably(PROVEN, REVISION)
        if state in ("primary", "standby"):
            self.copies = self.failed_rounds = 0
        # Somebody is working on the group, or on this standby.
        if answer.get("pause") or answer.get("xlog", {}).get("paused"):
            self.timers.clear()
            return None
        if self.held("postmaster", database.hangs(), now) >= POSTMASTER_S:
            return Repair.GIVE_WAY
        if self.held("patroni", not answer, now) >= PATRONI_S:
            return Repair.GIVE_WAY
        if has_failed(answer):
            self.failed_rounds += 1
            if self.failed_rounds >= FAILED_ROUNDS and not is_proven():
                return Repair.FAIL
            if self.failed_rounds >= FAILED_ROUNDS * 2**self.copies and self.has_source():
                return Repair.COPY
        is_stalled = self.held("stalled", stalled_at(answer), now) >= STALLED_S
        if self.held("stuck", is_stalled and self.has_source(), now) >= STUCK_S * 2**self.copies:
            return Repair.COPY
        return Repair.RESTART if self.needs_restart(answer, state, now) else None

    def needs_restart(self, answer: dict, state: str, now: float) -> bool:
        """PostgreSQL lowers limits such as `max_connections` only on a running primary, and then on the standbys."""
        pending = {name: it for name, it in answer.get("pending_restart_reason", {}).items() if name in failover.SHARED}
        reason, started = f"{state} {pending}", answer.get("postmaster_start_time")
        is_due = (
            bool(pending)
            # Patroni refuses while it is busy, as after a promotion. But a restart that has not helped is not repeated.
            and self.restarts.get(reason, started) == started
            and (state == "primary" or state == "standby" and is_next(failover.members()))
            # The settings of another revision may not work, and must not stop the members that still serve.
            and failover.has_own_settings(self.arguments)
        )
        if self.held("turn", is_due, now) < (TURN_S if state == "standby" else 0) or not is_due:
            return False
        self.restarts[reason] = started
        return True

    def has_source(self) -> bool:
        """Whether another member is the primary, and would send its data to this one."""
        self.source = failover.primary() or ""
        return self.source in group.OTHERS and database.admits_standbys(self.source)

    def held(self, timer: str, value: object, now: float) -> float:
        """Returns for how long a timer has had this value without interruption, if it is true."""
        if not value or value != self.timers.get(timer, [None])[0]:
            self.timers[timer] = (value, now)
        return now - self.timers[timer][1]


def is_proven() -> bool:
    return PROVEN.exists() and PROVEN.read_text() == REVISION


def has_failed(answer: dict) -> bool:
    """Whether PostgreSQL has ended by itself, or has data that Patroni cannot read."""
    state = answer.get("state", "")
    is_unreadable = state == "stopped" and database.exists() and "database_system_identifier" not in answer
    has_ended = "failed" in state or state in ("crashed", "unknown")
    return (has_ended or is_unreadable) and not database.is_in_use()


def stalled_at(answer: dict) -> object:
    """Returns the position in the log of a standby that receives nothing."""
    if answer.get("state") == "starting":
        return database.replayed_file()
    if answer.get("role") == "replica" and answer.get("replication_state") != "streaming":
        return answer.get("xlog", {}).get("replayed_location")
    return None


def is_next(members: list[dict]) -> bool:
    """Whether this standby may restart: all members work, and neither the primary nor an earlier one is still to do so."""
    working = [it for it in members if it.get("state") == ("running" if it["role"] == "leader" else "streaming")]
    earlier = [it for it in members if it["role"] == "leader" or it["name"] < group.NAME]
    return len(working) == len(group.NAMES) and not any(it.get("pending_restart") for it in earlier)
