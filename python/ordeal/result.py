"""The result of a run or a crash test (docs/verdicts.md, docs/json.md)."""

from __future__ import annotations

import enum
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from .client import BUG
from .errors import Error
from .history import read_history
from .operation import Operation


class Outcome(enum.Enum):
    """What a test showed. Only `VALID` is a pass."""

    VALID = "valid"
    WEAK = "valid, but weak"
    INVALID = "invalid"
    UNKNOWN = "unknown"
    CLUSTER_FAILURE = "cluster failure"
    REQUIREMENT_MISSED = "requirement missed"
    ERROR = "harness error"


OUTCOMES = {
    0: Outcome.VALID,
    10: Outcome.INVALID,
    11: Outcome.UNKNOWN,
    12: Outcome.CLUSTER_FAILURE,
    14: Outcome.REQUIREMENT_MISSED,
    15: Outcome.REQUIREMENT_MISSED,
}
FINDINGS_SHOWN = 3
STUCK_ATTEMPTS_MIN = 5


@dataclass(frozen=True)
class Weakness:
    """A reason why a test covered little. `kind` is stable, and the other two are prose."""

    kind: str
    reason: str
    hint: str


@dataclass(frozen=True, repr=False)
class Result:
    """A finished test. It is true only if it is valid and not weak."""

    exit_code: int
    summary: Mapping[str, Any]
    """The output of `--json`, or nothing if the test could not start."""
    error: str = ""
    """Why it could not start."""

    @property
    def outcome(self) -> Outcome:
        outcome = OUTCOMES.get(self.exit_code, Outcome.ERROR)
        return Outcome.WEAK if outcome is Outcome.VALID and self.weak else outcome

    @property
    def weak(self) -> list[Weakness]:
        return [Weakness(it["kind"], it["reason"], it.get("hint") or "") for it in self.summary.get("weak", [])]

    @property
    def directory(self) -> Path | None:
        """Where the test is stored, for `ordeal show`, `replay`, `shrink` and `export`."""
        return Path(self.summary["dir"]) if self.summary.get("dir") else None

    @property
    def report(self) -> Path | None:
        """The `report.html` of a run, or the `result.json` of a crash test."""
        paths = [self.directory / name for name in ("report.html", "result.json")] if self.directory else []
        return next((path for path in paths if path.exists()), None)

    @property
    def explanation(self) -> str:
        """The outcome, its reasons, and where to read more."""
        return "\n".join(self._lines())

    @cached_property
    def stuck_operations(self) -> list[str]:
        """Describes each kind of operation that was often unknown and never succeeded, which suggests a broken client."""
        try:
            history = self.history()
        except Error:
            return []
        succeeded = {op.f for op in history if op.ok}
        errors: dict[str, Counter[str]] = defaultdict(Counter)
        for op in history:
            if op.outcome == "unknown" and op.error and op.f not in succeeded:
                errors[op.f][op.error] += 1
        return [
            f"no `{f}` succeeded; its most common error is: {counts.most_common(1)[0][0]}"
            for f, counts in errors.items()
            if sum(counts.values()) >= STUCK_ATTEMPTS_MIN
        ]

    def history(self) -> list[Operation]:
        """Returns the operations of a run, or those that a crash test recorded."""
        if self.directory is None:
            raise Error(f"the test has no history: {self.error}")
        return read_history(self.directory / "history.jsonl" if "states" in self.summary else self.directory)

    def assert_valid(self, *, allow_weak: bool = False) -> None:
        """Raises an `AssertionError` with the explanation, unless the test is valid and covered enough."""
        __tracebackhide__ = True
        if self.outcome is Outcome.WEAK and not allow_weak:
            raise AssertionError(f"{self.explanation}\nto accept a weak result, call assert_valid(allow_weak=True)")
        if self.outcome not in (Outcome.VALID, Outcome.WEAK):
            raise AssertionError(self.explanation)

    def __bool__(self) -> bool:
        return self.outcome is Outcome.VALID

    def __str__(self) -> str:
        return self.explanation

    def __repr__(self) -> str:
        return f"<ordeal.Result {self.outcome.name}, {self.report or self.error}>"

    def _lines(self) -> Iterator[str]:
        summary = self.summary
        if states := summary.get("states"):
            yield f"{self.outcome.value}: {states['failed']} of {states['tried']} crash states failed"
            for finding in summary["findings"][:FINDINGS_SHOWN]:
                yield from _crash_finding(finding)
            if more := summary["findings"][FINDINGS_SHOWN:]:
                yield f"and {len(more)} more in the report"
        else:
            outcome = summary.get("named_outcome") or summary.get("outcome", {})
            headline = outcome.get("headline", self.error)
            yield f"{self.outcome.value}: {_without_protocol(headline)}"
            for problem in outcome.get("problems", []):
                # The headline may be this problem, with a capital letter.
                if problem["what"].lower() not in headline.lower():
                    yield f"also: {problem['what']}"
        yield from (f"warning: {warning}" for warning in summary.get("warnings", []))
        if self.outcome in (Outcome.WEAK, Outcome.UNKNOWN, Outcome.REQUIREMENT_MISSED):
            yield from (f"weak: {it.reason}" + (f" (hint: {it.hint})" if it.hint else "") for it in self.weak)
        yield from self.stuck_operations
        if self.report:
            yield f"report: {self.report}"


class CheckResult(Result):
    """The verdict on a history that was checked by itself."""

    @property
    def counterexample(self) -> list[int]:
        """The ids of the operations that show a violation, the offending one first."""
        return list(self.summary.get("counterexample", []))

    def history(self) -> list[Operation]:
        """Returns the operations that were checked."""
        return read_history(self.summary["file"])

    def __repr__(self) -> str:
        return f"<ordeal.CheckResult {self.outcome.name}, {self.summary['file']}>"

    def _lines(self) -> Iterator[str]:
        summary = self.summary
        yield summary.get("sentence") or f"{self.outcome.value}: {_without_protocol(summary['error'])}"
        yield from (f"  {line}" for line in summary.get("core", []))
        yield from (f"warning: {warning}" for warning in summary.get("warnings", []))


def _without_protocol(headline: str) -> str:
    """Ordeal sees an exception as a bad reply, and explains its protocol. That distracts from the quoted traceback."""
    lines = headline.splitlines()
    if BUG in headline:
        lines = [BUG, *(line for line in lines if line.startswith("  |"))]
    elif any(re.match(r"  \| [\w.]*Error\b", line) for line in lines):
        lines = [line for line in lines if not re.match(r"hint: .*log to stderr", line)]
    return "\n".join(lines)


def _crash_finding(finding: Mapping[str, Any]) -> Iterator[str]:
    yield f"{finding['kind']}, {finding['class']}"
    yield f"  {finding['what']}"
    yield from (f"  | {line}" for line in finding.get("output", []) if not line.startswith("listening on "))
    yield from (f"  {field}: {finding[field]}" for field in ("state", "needs", "recheck") if finding.get(field))
