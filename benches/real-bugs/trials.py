"""Runs a trial: one test on one release, until its budget ends or it shows the failure that it looks for."""

import hashlib
import itertools
import json
import re
import shlex
import shutil
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import sessions
from packages import ROOT, Release

VIOLATION, CRASH, INTERRUPTED = 10, 12, 130
# More than the runs of a night, and than the attempts of a trial, so that no two runs share a seed.
SEEDS_PER_ATTEMPT, ATTEMPTS_PER_SEED = 1000, 1000
# A night ends early if no further run fits, and a hunt must not fall short.
NIGHT_MARGIN_SECONDS = 60
# A crash test has a single recording, so it starts again after its default time. That doubles while it leaves
# classes of crash points untried, as its hint advises.
CRASH_TEST_SECONDS = 30
# Enough to recognize a failure. The attempt's directory has the rest.
LABEL_CHARS_MAX, DETAIL_CHARS_MAX = 80, 300
LOGS = ["log", "*.log", "calls.txt"]
EVENTS = "events.jsonl"


def without_local_paths(text: str, work: Path) -> str:
    for path, name in [(work, "WORK"), (ROOT, "."), (sys.base_prefix, "PYTHON"), (Path.home(), "~")]:
        text = text.replace(f"{path}/", f"{name}/")
    return text


class TrialError(Exception):
    """A test printed no result."""


@dataclass(frozen=True)
class Failure:
    signature: str
    detail: str
    # The kept run or disk state.
    dirs: list[Path]
    # A crash test has few signatures, so the program's last line tells its failures apart.
    last_line: str = ""

    def label(self) -> str:
        words = re.sub(r"\S*[\d/]\S*", "#", self.last_line).strip()[:LABEL_CHARS_MAX]
        return f"{self.signature}: {words}" if words else self.signature

    def logs(self) -> str:
        files = [file for path in self.dirs for name in LOGS for file in path.rglob(name)]
        return "\n".join(file.read_text(errors="replace") for file in files if file.is_file())

    def faults(self) -> str:
        """Returns a line for each fault of the run, because a server's log does not say why its process ended."""
        lines = []
        for file in [path / EVENTS for path in self.dirs if (path / EVENTS).is_file()]:
            # A run that was killed may lack the end of its last line.
            for line in file.read_text(errors="replace").split("\n")[:-1]:
                event = json.loads(line)
                if event["event"] == "fault_began":
                    lines.append(f"fault: {event['name']}")
        return "\n".join(lines)


def failures_of_run(file: Path) -> list[Failure]:
    """Reads a run's `problems.json`."""
    bugs = [it for it in json.loads(file.read_text())["problems"] if it["code"] in (VIOLATION, CRASH)]
    return [Failure(it["signature"], "\n".join([it["message"], *it["output"]]), [file.parent]) for it in bugs]


@dataclass
class Result:
    seconds: int = 0
    runs: int = 0
    weak_runs: int = 0
    states: int = 0
    # The failure that the trial looked for, if it appeared.
    hit: str | None = None
    # Every other kind of failure, with the details of its first.
    failures: dict[str, str] = field(default_factory=dict)
    # Failures without a verdict.
    errors: list[str] = field(default_factory=list)

    def add(self, report: dict[str, Any], store: Path) -> list[Failure]:
        """Counts the JSON of `ordeal crash-test` or `ordeal nightly`, and returns its failures."""
        failures, errors = [], []
        if "states" in report:
            self.states += report["states"]["tried"]
            for it in report["findings"]:
                detail = "\n".join([it["class"], it["what"], *it["output"]])
                dirs = [Path(it["image"])] if it["image"] else []
                last_line = "".join(it["output"][-1:]) if it["kind"] in ("failed check", "server exit") else ""
                failures.append(Failure(f"{it['kind']} ({it['needs']})", detail, dirs, last_line))
            if report["exit"] and not failures:
                errors.append(f"verdict {report['verdict']}")
        else:
            self.runs += report["runs"]
            self.weak_runs += sum(profile["weak_runs"] for profile in report["profiles"].values())
            errors += [problem["what"] for problem in report["problems"]]
            for group in report["groups"]:
                dirs = [(store / link["path"]).parent for link in group["reports"]]
                if group["code"] in (VIOLATION, CRASH):
                    failures.append(Failure(group["signature"], f"{group['message']}\n{group['output']}", dirs))
                elif group["fails_night"]:
                    errors.append(group["signature"])
        self.errors = list(dict.fromkeys(self.errors + errors))
        return failures


@dataclass(frozen=True)
class Trial:
    name: str
    test: str
    release: Release
    seconds: int
    seed: int = 1
    # Arguments of `ordeal run`, which replace the profiles of a night.
    profile: list[str] = field(default_factory=list)
    # Regular expressions for a hit. A trial without an anomaly uses its whole budget.
    anomaly: str = ""
    cause: str = ""

    def key(self) -> str:
        """Changes with anything but Ordeal itself that may change the result."""
        named = [ROOT / word for word in shlex.split(self.test) if "/" in word and (ROOT / word).exists()]
        files = [file for path in named for file in sorted((path if path.is_dir() else path.parent).glob("*.*"))]
        sources = [file.read_bytes() for file in files if file.is_file() and file.suffix != ".md"]
        return hashlib.sha256(repr([self, self.release.prefix(Path()), sources]).encode()).hexdigest()[:16]

    def run(self, work: Path) -> Result:
        directory = work / "trials" / self.name
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        return self.run_night(work, directory) if self.is_night() else self.run_crash_tests(work, directory)

    def is_night(self) -> bool:
        return self.test.startswith("ordeal nightly ")

    def run_night(self, work: Path, directory: Path) -> Result:
        """Old releases have other bugs too, so the night goes on until a run that it has kept is a hit."""
        store, config = directory / "night", directory / "config.toml"
        config.write_text(self.night_config())
        result, start, seen = Result(), time.monotonic(), set[Path]()

        def has_hit() -> bool:
            if not result.hit:
                result.seconds = round(time.monotonic() - start)
            # A hunt has no hit, and its canary's runs are kept too.
            for file in set(store.glob("failures/*/problems.json")) - seen if self.anomaly else []:
                seen.add(file)
                # The night keeps only the quickest runs of a group.
                with suppress(FileNotFoundError):
                    self.record(result, failures_of_run(file), work)
            return result.hit is not None

        budget = self.seconds + (0 if self.anomaly else NIGHT_MARGIN_SECONDS)
        report = self.attempt(work, store, 0, [f"--budget={budget}s", "--jobs=1", f"--config={config}"], has_hit)
        if has_hit():
            # The night says that it was interrupted.
            report["problems"] = []
        self.record(result, result.add(report, store), work)
        return result

    def run_crash_tests(self, work: Path, directory: Path) -> Result:
        """Each attempt has a new seed, and so a new recording."""
        result, start, slice_seconds = Result(), time.monotonic(), CRASH_TEST_SECONDS
        for number in itertools.count():
            store, known = directory / f"attempt-{number + 1}", len(result.failures) + len(result.errors)
            flags = [f"--time={min(self.seconds - result.seconds, slice_seconds)}s"]
            # After another failure, the test would stop at the same one again.
            flags += ["--fail-fast"] if self.anomaly and not result.failures else []
            report = self.attempt(work, store, number, flags)
            slice_seconds *= 2 if any(it.get("kind") == "untried-classes" for it in report["weak"]) else 1
            result.seconds = round(time.monotonic() - start)
            self.record(result, result.add(report, store), work)
            if not result.hit and len(result.failures) + len(result.errors) == known:
                shutil.rmtree(store, ignore_errors=True)
            if result.hit or result.seconds >= self.seconds:
                break
        return result

    def record(self, result: Result, failures: list[Failure], work: Path) -> None:
        for failure in failures:
            detail = without_local_paths(failure.detail, work)[:DETAIL_CHARS_MAX]
            if self.is_hit(failure):
                result.hit = result.hit or f"{failure.signature}\n{detail}"
            else:
                result.failures.setdefault(failure.label(), detail)

    def is_hit(self, failure: Failure) -> bool:
        text = f"{failure.signature}\n{failure.detail}"
        if not self.anomaly or not re.search(self.anomaly, text):
            return False
        return not self.cause or bool(re.search(self.cause, f"{text}\n{failure.logs()}\n{failure.faults()}"))

    def attempt(
        self, work: Path, store: Path, number: int, flags: list[str], has_hit: Callable[[], bool] = lambda: False
    ) -> Any:
        """Runs the test until it ends or has a hit, and returns Ordeal's JSON."""
        seed = (self.seed * ATTEMPTS_PER_SEED + number) * SEEDS_PER_ATTEMPT
        command = [*shlex.split(self.test), *self.release.flags(work), "--json", f"--seed={seed}", f"--store={store}"]
        with (store.parent / "stderr").open("a") as log:
            print(f"$ {shlex.join(command + flags)}", file=log, flush=True)
            code, output = sessions.run(command + flags, ROOT, self.release.environment(work), log, has_hit)
        report = json.loads(output or "{}")
        if not ("states" in report or "groups" in report) or (code == INTERRUPTED and not has_hit()):
            raise TrialError(f"{self.name} gave no result; see {store.parent / 'stderr'}")
        return report

    def night_config(self) -> str:
        lines = ["triage-percent = 0"]
        # The baseline has no canary. Only a hunt needs one, to show that a pass means something.
        if self.anomaly:
            lines.append("canary = []")
        if self.profile:
            lines += ["[[profile]]", "name = 'only'", f"args = {json.dumps(self.profile)}"]
        return "\n".join([*lines, ""])
