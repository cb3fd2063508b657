"""Runs a trial: one test on one release, until its budget ends or it shows the failure that it looks for."""

import hashlib
import itertools
import json
import re
import shlex
import shutil
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import sessions
from packages import ROOT, Release

VIOLATION, CRASH, INTERRUPTED = 10, 12, 130
# More than the runs of a night, and than the attempts of a trial, so that no two runs share a seed.
SEEDS_PER_ATTEMPT, ATTEMPTS_PER_SEED = 1000, 1000
# A shorter night would end before its first run.
NIGHT_SECONDS_MIN = 45
# A night ends early if no further run fits, and a hunt must not fall short.
NIGHT_MARGIN_SECONDS = 60
# Below this budget, `nightly` shortens its runs.
SHORT_NIGHT_SECONDS = 240
# A crash test has a single recording, so it starts again after its default time. That doubles while it leaves
# classes of crash points untried, as its hint advises.
CRASH_TEST_SECONDS = 30
# Enough to recognize a failure. The attempt's directory has the rest.
LABEL_CHARS_MAX, DETAIL_CHARS_MAX = 80, 300
LOGS = ["log", "*.log", "calls.txt"]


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
        """Old releases have other bugs too, so a test that ends with another failure starts again."""
        directory = work / "trials" / self.name
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        result, start, slice_seconds = Result(), time.monotonic(), CRASH_TEST_SECONDS
        for number in itertools.count():
            store, known = directory / f"attempt-{number + 1}", len(result.failures) + len(result.errors)
            report = self.attempt(work, store, number, result, slice_seconds)
            failures = result.add(report, store)
            slice_seconds *= 2 if any(it.get("kind") == "untried-classes" for it in report["weak"]) else 1
            result.seconds = round(time.monotonic() - start)
            for failure in failures:
                detail = without_local_paths(failure.detail, work)[:DETAIL_CHARS_MAX]
                if self.is_hit(failure):
                    result.hit = f"{failure.signature}\n{detail}"
                else:
                    result.failures.setdefault(failure.label(), detail)
            # A night's report shows why it missed. A crash test has many attempts, and keeps only failures.
            if not (result.hit or self.is_night()) and len(result.failures) + len(result.errors) == known:
                shutil.rmtree(store, ignore_errors=True)
            if result.hit or self.seconds - result.seconds < (NIGHT_SECONDS_MIN if self.is_night() else 1):
                break
        return result

    def is_night(self) -> bool:
        return self.test.startswith("ordeal nightly ")

    def is_hit(self, failure: Failure) -> bool:
        text = f"{failure.signature}\n{failure.detail}"
        if not self.anomaly or not re.search(self.anomaly, text):
            return False
        return not self.cause or bool(re.search(self.cause, f"{text}\n{failure.logs()}"))

    def attempt(self, work: Path, store: Path, number: int, earlier: Result, slice_seconds: int) -> Any:
        """Returns Ordeal's JSON. Each attempt has a new store, because a night replays what its store holds."""
        left, seed = self.seconds - earlier.seconds, (self.seed * ATTEMPTS_PER_SEED + number) * SEEDS_PER_ATTEMPT
        command = [*shlex.split(self.test), *self.release.flags(work), "--json", f"--seed={seed}", f"--store={store}"]
        if self.is_night():
            config = store.parent / "config.toml"
            config.write_text(self.night_config(earlier))
            left += 0 if self.anomaly else NIGHT_MARGIN_SECONDS
            command += [f"--budget={left}s", "--jobs=1", f"--config={config}"]
            if number and left < SHORT_NIGHT_SECONDS and "--run-time" not in self.test:
                # Otherwise a run's length would shrink with the remaining budget.
                command.append("--run-time=30s")
        else:
            command.append(f"--time={min(left, slice_seconds)}s")
        # A night can accept a failure. A crash test cannot, and would stop at the same one again.
        if self.anomaly and (self.is_night() or not earlier.failures):
            command.append("--fail-fast")
        env = self.release.environment(work)
        with (store.parent / "stderr").open("a") as log:
            print(f"$ {shlex.join(command)}", file=log, flush=True)
            code, output = sessions.run(command, ROOT, env, log)
        report = json.loads(output or "{}")
        if code == INTERRUPTED or not ("states" in report or "groups" in report):
            raise TrialError(f"{self.name} gave no result; see {store.parent / 'stderr'}")
        return report

    def night_config(self, earlier: Result) -> str:
        lines = ["triage-percent = 0"]
        # The baseline has no canary. Only a hunt needs one, to show that a pass means something.
        if self.anomaly:
            lines.append("canary = []")
        if self.profile:
            lines += ["[[profile]]", "name = 'only'", f"args = {json.dumps(self.profile)}"]
        for signature in [*earlier.failures, *earlier.errors]:
            lines += ["[[known]]", f"signature = {json.dumps(signature, ensure_ascii=False)}", "reason = 'other'"]
        return "\n".join([*lines, ""])
