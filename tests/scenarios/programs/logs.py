"""Compares the lines of a program with those of the events that a step causes."""

import re
from collections import Counter
from collections.abc import Sequence

from scenarios.programs.program import Event, Program

LAST_LINES = 8
MOST_LINES = 40
MOST_COLUMNS = 260


def differences(program: Program, events: Sequence[Event], lines: list[str]) -> list[str]:
    """Names each harmful line, and each pattern of any event that appears too often or too seldom."""
    expected = Counter(pattern for event in events for pattern in program.lines.get(event, []))
    found = [f"it logged: {line[:MOST_COLUMNS]}" for line in lines if re.search(program.harm, line)]
    for pattern in patterns_of(program):
        count = sum(bool(re.search(pattern, line)) for line in lines)
        if count != expected[pattern]:
            found.append(f"it logged `{pattern}` {count} times instead of {expected[pattern]}")
    return found


def patterns_of(program: Program) -> list[str]:
    return list(dict.fromkeys(pattern for patterns in program.lines.values() for pattern in patterns))


def excerpt(program: Program, lines: list[str]) -> list[str]:
    """Returns the lines that a verdict rests on, and the last ones, apart from those of requests."""
    telling = re.compile("|".join([program.harm, *patterns_of(program)]))
    others = [line for line in lines if "item-" not in line]
    chosen = [line for index, line in enumerate(others) if telling.search(line) or index >= len(others) - LAST_LINES]
    return [line[:MOST_COLUMNS] for line in chosen[-MOST_LINES:]]
