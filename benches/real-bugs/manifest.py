"""Reads the published bugs of bugs.toml, the hunts, and the findings. README.md describes their keys."""

import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from packages import HERE, ROOT, Release

KINDS = ["distributed", "embedded", "tool"]


class ManifestError(Exception):
    """A file does not have the expected keys."""


@dataclass(frozen=True)
class Bug:
    """A published bug, and the test that should find it."""

    name: str
    title: str
    report: str
    test: str
    anomaly: str
    buggy: Release
    control: Release | None = None
    cause: str = ""
    profile: list[str] = field(default_factory=list)
    held_out: bool = False
    found_before: bool = False
    suite: str = "bugs"


@dataclass(frozen=True)
class Hunt:
    """A search for unknown bugs in a current release."""

    name: str
    kind: str
    setting: str
    tests: list[str]
    install: Release


@dataclass(frozen=True)
class Finding:
    """How to check the evidence of a bug report."""

    dir: Path
    install: Release
    exit: int | None = None
    exit_of: dict[str, int] = field(default_factory=dict)
    rare: bool = False
    reproducer: str = ""


def bugs() -> list[Bug]:
    with opened(HERE / "bugs.toml") as table:
        return [Bug(**with_releases(row, "buggy", "control")) for row in table["bug"]]


def hunts() -> list[Hunt]:
    found = []
    for file in sorted(HERE.glob("hunts/*.toml")):
        with opened(file) as table:
            found.append(Hunt(file.stem, **with_releases(table, "install")))
            if found[-1].kind not in KINDS:
                raise ValueError(f"`kind` must be one of {', '.join(KINDS)}")
    return sorted(found, key=lambda hunt: KINDS.index(hunt.kind))


def findings() -> list[Finding]:
    found = []
    for file in sorted(ROOT.glob("findings/*/finding.toml")):
        with opened(file) as table:
            found.append(Finding(file.parent, **with_releases(table, "install")))
    return found


@contextmanager
def opened(file: Path) -> Iterator[dict[str, Any]]:
    """Parses a file, and names it in any error about its keys."""
    try:
        yield tomllib.loads(file.read_text(encoding="utf-8-sig"))
    except (KeyError, TypeError, ValueError) as error:
        raise ManifestError(f"{file}: {error}") from error


def with_releases(table: dict[str, Any], *keys: str) -> dict[str, Any]:
    return table | {key: Release(**table[key]) for key in keys if key in table}
