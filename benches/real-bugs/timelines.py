"""Turns the files of a run into a timeline: its servers' log lines and its faults on one clock, then its failures.

A timeline has nothing about how the faults were chosen, so ladders cannot favour a strategy by its names.
"""

import gzip
import json
import math
import os
import re
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Any, NamedTuple

from trials import CRASH, EVENTS, VIOLATION

# The file in which a night collects the `--json` of a run.
SUMMARY = "stdout.txt"
# Longer lines hold class paths and large values.
LINE_CHARS_MAX = 500


class Source(StrEnum):
    LOG = "log"
    FAULT = "fault"
    FAILURE = "failure"


class Event(NamedTuple):
    at_ns: int
    source: Source
    # Empty for a failure.
    node: str
    text: str


def capture(store: Path, target: Path) -> None:
    """Links the files of the first run in `store` into `target`. Later runs there are replays.

    A night deletes a passing run at once. These files are only appended to, so a hard link that was made at any time
    during the run has all of their contents in the end.
    """
    target.mkdir(parents=True, exist_ok=True)
    link(store / SUMMARY, target / SUMMARY)
    with suppress(FileNotFoundError):
        for events in sorted(store.glob(f"[0-9]*/{EVENTS}"))[:1]:
            link(events, target / EVENTS)
            for log in events.parent.glob("nodes/n[0-9]*/log*"):
                if log.name in ("log", "log.old"):
                    # A log keeps its inode when it is rotated.
                    name = f"{log.parent.name}.{log.stat().st_ino}"
                    link(log.with_name(f"{log.name}.times"), target / f"{name}.times")
                    link(log, target / f"{name}.log")


def read_captured(directory: Path) -> list[Event]:
    """Returns the timeline of a run, or nothing for a crash test, which has no cluster."""
    summaries = read_json_lines(directory / SUMMARY)
    summary = summaries[0] if summaries else {}
    if "states" in summary:
        return []
    events = []
    stop_ns = math.inf
    for record in read_json_lines(directory / EVENTS):
        if record["event"] == "phase" and record["phase"] == "stop":
            stop_ns = record["at_ns"]
        if record["event"] == "fault_began" and record["evidence"]:
            # Only the name has the victims of a triggered fault. Its parentheses also list the other nodes.
            for node in re.findall(r"\bn\d+\b", record["name"].partition("(")[0]):
                text = f"{record['kind']}: {record['name']}"
                events.append(Event(record["evidence"][0]["asked_ns"], Source.FAULT, node, text))
    for log in sorted(directory.glob("*.log")):
        events += read_log(log)
    # The final shutdown is no fault.
    events = sorted((event for event in events if event.at_ns < stop_ns), key=lambda event: event.at_ns)
    end_ns = events[-1].at_ns if events else 0
    for problem in summary.get("problems", []):
        if problem["code"] in (VIOLATION, CRASH):
            text = f"{problem['signature']}: {problem['text']}".replace("\n", " ")
            events.append(Event(end_ns, Source.FAILURE, "", text))
    return events


def save(events: list[Event], file: Path) -> None:
    with gzip.open(file, "wt", compresslevel=3) as output:
        for event in events:
            print(json.dumps(event), file=output)


def load(file: Path) -> list[Event]:
    events = []
    with gzip.open(file, "rt") as lines:
        for line in lines:
            at_ns, source, node, text = json.loads(line)
            events.append(Event(at_ns, Source(source), node, text))
    return events


def link(source: Path, target: Path) -> None:
    with suppress(FileExistsError, FileNotFoundError):
        os.link(source, target)


def complete_lines(file: Path) -> list[str]:
    """A run that was killed may lack a file, or the end of its last line."""
    if not file.exists():
        return []
    return file.read_text(errors="replace").split("\n")[:-1]


def read_json_lines(file: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in complete_lines(file)]


def read_log(log: Path) -> list[Event]:
    """After a header, each line of the file of times has an offset in the log, and the time of the output from there."""
    node = log.name.partition(".")[0]
    contents = log.read_bytes()
    stamps = [line.split() for line in complete_lines(log.with_suffix(".times"))[1:]]
    ends = [int(offset) for offset, _ in stamps[1:]] + [len(contents)]
    events = []
    for (offset, at_ns), end in zip(stamps, ends, strict=False):
        for line in contents[int(offset) : end].decode(errors="replace").splitlines():
            events.append(Event(int(at_ns), Source.LOG, node, line[:LINE_CHARS_MAX]))
    return events
