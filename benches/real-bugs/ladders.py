"""Reads ladders.toml, and counts how often a run reaches each rung.

A ladder is the sequence of steps that leads to one bug, divided into rungs. It is matched once for each node, its
subject. An attempt begins at each match of the first step, and moves on when the next step matches. Attempts that wait
for the same step merge, so a line that is repeated counts once, and no rung is reached more often than the one below.
The exception is a conclusive failure, which needs no earlier step.
"""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import manifest
from packages import HERE, Release
from timelines import Event, Source


@dataclass(frozen=True)
class Step:
    source: Source
    pattern: re.Pattern[str]
    is_on_other: bool
    # Log lines that end an attempt while it waits for this step: those of the subject, and those of other nodes.
    unless: re.Pattern[str] | None
    unless_other: re.Pattern[str] | None

    def match(self, event: Event, subject: str) -> re.Match[str] | None:
        if event.source != self.source:
            return None
        if self.source != Source.FAILURE and self.is_on_other == (event.node == subject):
            return None
        return self.pattern.search(event.text)

    def is_cancelled(self, event: Event, subject: str) -> bool:
        pattern = self.unless if event.node == subject else self.unless_other
        return event.source == Source.LOG and pattern is not None and bool(pattern.search(event.text))


@dataclass(frozen=True)
class Rung:
    name: str
    steps: list[Step]


@dataclass(frozen=True)
class Ladder:
    name: str
    system: str
    rungs: list[Rung]
    conclusive: bool = False

    def schedule(self) -> Path:
        return HERE / "schedules" / f"{self.name}.schedule"

    def count(self, events: list[Event]) -> list[int]:
        """Returns how often a run reached each rung. The last, its failure, counts at most once."""
        steps = [step for rung in self.rungs for step in rung.steps]
        matches: list[set[int]] = [set() for _ in steps]
        for subject in {event.node for event in events if event.node}:
            climb(steps, events, subject, matches)
        counts = []
        end = 0
        for rung in self.rungs:
            end += len(rung.steps)
            counts.append(len(matches[end - 1]))
        has_failed = counts[-1] > 0
        if self.conclusive:
            has_failed = any(steps[-1].match(event, "") for event in events)
        counts[-1] = int(has_failed)
        return counts


@dataclass(frozen=True)
class System:
    name: str
    release: Release
    args: list[str]
    ladders: list[Ladder]


def load(file: Path = HERE / "ladders.toml") -> list[System]:
    releases = {bug.name: bug.buggy for bug in manifest.bugs()}
    systems = {}
    with manifest.opened(file) as table:
        for name, row in table["system"].items():
            if row["release_of"] not in releases:
                raise ValueError(f"{name}: bugs.toml has no row {row['release_of']!r}")
            systems[name] = System(name, releases[row["release_of"]], row["args"], [])
        names = set()
        for row in table["ladder"]:
            try:
                ladder = parse_ladder(**row)
            except (TypeError, ValueError, re.error) as error:
                raise ValueError(f"{row['name']}: {error}") from error
            if ladder.system not in systems:
                raise ValueError(f"{ladder.name}: unknown system {ladder.system!r}")
            if ladder.name in names:
                raise ValueError(f"{ladder.name}: two ladders have this name")
            names.add(ladder.name)
            systems[ladder.system].ladders.append(ladder)
    return list(systems.values())


def parse_ladder(name: str, system: str, rung: list[dict[str, Any]], conclusive: bool = False) -> Ladder:
    rungs = [parse_rung(**row) for row in rung]
    if len(rungs) not in (3, 4):
        raise ValueError("a ladder needs three or four rungs")
    if rungs[-1].steps[-1].source != Source.FAILURE:
        raise ValueError("the last step must be a `failure`")
    return Ladder(name, system, rungs, conclusive)


def parse_rung(name: str, steps: list[dict[str, str]]) -> Rung:
    if not steps:
        raise ValueError(f"the rung {name!r} has no steps")
    return Rung(name, [parse_step(**step) for step in steps])


def parse_step(on: str = "subject", unless: str = "", unless_other: str = "", **patterns: str) -> Step:
    if len(patterns) != 1 or not set(patterns) <= set(Source):
        raise ValueError(f"a step needs one of `log`, `fault` and `failure`, but has {sorted(patterns)}")
    if on not in ("subject", "other"):
        raise ValueError(f"`on` must be subject or other, not {on!r}")
    [(source, pattern)] = patterns.items()
    return Step(
        Source(source),
        re.compile(pattern),
        is_on_other=on == "other",
        unless=re.compile(unless) if unless else None,
        unless_other=re.compile(unless_other) if unless_other else None,
    )


def climb(steps: list[Step], events: list[Event], subject: str, matches: list[set[int]]) -> None:
    """Adds to each step's `matches` the positions of the events at which an attempt of `subject` took it."""
    # For each step that an attempt waits for, the largest `number` that the attempt has captured.
    waiting = {0: 0}
    for position, event in enumerate(events):
        # From the top, so that one event moves an attempt by one step only.
        for index in sorted(waiting, reverse=True):
            number = waiting[index]
            match = steps[index].match(event, subject)
            if match and int(match.groupdict().get("at_most", 0)) <= number:
                matches[index].add(position)
                del waiting[index]
                if index + 1 < len(steps):
                    captured = int(match.groupdict().get("number", 0))
                    waiting[index + 1] = max(number, captured, waiting.get(index + 1, 0))
            elif steps[index].is_cancelled(event, subject):
                del waiting[index]
        waiting[0] = 0
