"""Runs one night of the yardstick, and keeps the timeline and the wall time of each of its runs."""

import json
import shlex
import shutil
import time
import zlib
from dataclasses import dataclass
from pathlib import Path

import sessions
import timelines
from ladders import System
from packages import ROOT
from ratios import Run
from sides import Side
from trials import ATTEMPTS_PER_SEED, INTERRUPTED, SEEDS_PER_ATTEMPT, Trial, TrialError

# Replays and a canary would climb ladders without searching.
CONFIG = "triage-percent = 0\ncanary = []\n"


@dataclass(frozen=True)
class Night:
    side: Side
    system: System
    minutes: int
    seed: int

    def __str__(self) -> str:
        return f"{self.side.name} on {self.system.name} ({self.minutes} min, seed {self.seed})"

    @property
    def dir(self) -> Path:
        return self.side.dir / "nights" / f"{self.system.name}-{self.minutes}m-seed{self.seed}"

    @property
    def record(self) -> Path:
        """The list of runs. It is written last, so only a finished night has one."""
        return self.dir / "night.json"

    def key(self) -> str:
        """Changes with the release and the system's files."""
        return Trial(self.system.name, shlex.join(self.system.args), self.system.release, 0).key()

    def is_outdated(self) -> bool:
        return bool(json.loads(self.record.read_text())["key"] != self.key())

    def run(self, work: Path) -> None:
        shutil.rmtree(self.dir, ignore_errors=True)
        self.dir.mkdir(parents=True)
        (self.dir / "config.toml").write_text(CONFIG)
        key = self.key()
        start = time.monotonic()
        first_seen: dict[str, float] = {}

        def capture_runs() -> bool:
            for job in self.dir.glob("store/work/*/"):
                first_seen.setdefault(job.name, time.monotonic())
                timelines.capture(job, self.dir / "captured" / job.name)
            return False

        command = self.command(work)
        env = self.system.release.environment(work) | self.side.env
        with (self.dir / "stderr").open("w") as log:
            print(f"$ {shlex.join(command)}", file=log, flush=True)
            code, output = sessions.run(command, ROOT, env, log, capture_runs)
        if code == INTERRUPTED or b'"groups"' not in output:
            raise TrialError(f"{self} gave no result; see {self.dir / 'stderr'}")

        # A run is charged the time until the next one, so that the times add up to the night's.
        bounds = [start, *list(first_seen.values())[1:], time.monotonic()]
        runs = []
        has_logs = False
        for index, name in enumerate(first_seen):
            events = timelines.read_captured(self.dir / "captured" / name)
            has_logs = has_logs or bool(events)
            file = f"run-{index + 1}.jsonl.gz"
            timelines.save(events, self.dir / file)
            runs.append({"timeline": file, "seconds": bounds[index + 1] - bounds[index]})
        if not has_logs:
            raise TrialError(f"{self} left no logs to score; see {self.dir / 'stderr'}")
        shutil.rmtree(self.dir / "captured")
        temporary = self.record.with_suffix(".new")
        temporary.write_text(json.dumps({"key": key, "runs": runs}, indent=1))
        temporary.replace(self.record)

    def first_run_seed(self) -> int:
        """Differs between systems. They would otherwise all draw the same conditions, and share good or bad luck."""
        offset = zlib.crc32(self.system.name.encode()) % ATTEMPTS_PER_SEED
        return (self.seed * ATTEMPTS_PER_SEED + offset) * SEEDS_PER_ATTEMPT

    def command(self, work: Path) -> list[str]:
        return [
            str(self.side.binary),
            "nightly",
            *self.system.args,
            *self.system.release.flags(work),
            *self.side.args,
            "--json",
            "--jobs=1",
            "--max-disk=2GiB",
            f"--budget={self.minutes}m",
            f"--seed={self.first_run_seed()}",
            f"--config={self.dir / 'config.toml'}",
            f"--store={self.dir / 'store'}",
        ]

    def score(self) -> list[Run]:
        """Matches the current ladders against the kept timelines."""
        if not self.record.is_file():
            raise TrialError(f"{self} has not run\nhint: leave out --score, or check --systems, --minutes and --seeds")
        runs = []
        for run in json.loads(self.record.read_text())["runs"]:
            events = timelines.load(self.dir / run["timeline"])
            runs.append(Run(run["seconds"], {ladder.name: ladder.count(events) for ladder in self.system.ladders}))
        return runs
