#!/usr/bin/env python3
"""Measures the way from a night's finding to its fix, on the defects of the reference server.

Each seed draws a defect, and runs a night until it fails. The finding is then shrunk, and replayed without the defect
until it is gone with 95% confidence. A shrunk schedule is *small* if it still fails and has at most three faults.
"""

import argparse
import json
import random
import re
import shutil
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

REFERENCE = Path(__file__).resolve().parent.parent / "tests/reference"
FAULTS_MAX = 3
# A row of the table of defects. Each of its named lists of workloads has `append`.
DEFECT = re.compile(r'"(?P<name>[a-z-]+)": \w+, \w+, (?:&\["(?P<workload>[a-z-]+)"|[A-Z]+)')
RESULT = re.compile(r"(?:no fault is|(?P<left>\d+) of \d+ faults (?:is|are)) needed")
RATE = re.compile(r"fails in (?P<failed>\d+) of (?P<replays>\d+) replays")


@dataclass
class Trial:
    defect: str
    # None if no replay has failed.
    faults: int | None = None
    always_recurs: bool = False
    shrink_seconds: float = 0
    # None if the fix was not confirmed.
    fix_seconds: float | None = None


@dataclass
class Workplace:
    ordeal: Path
    directory: Path

    def run(self, line: str) -> tuple[subprocess.CompletedProcess[str], float]:
        """Runs a command, keeps its output, and returns its result and its time."""
        start = time.monotonic()
        done = subprocess.run([self.ordeal, *line.split()], cwd=self.directory, capture_output=True, text=True, check=False)
        (self.directory / f"{line.split()[0]}.log").write_text(done.stderr + done.stdout)
        return done, round(time.monotonic() - start, 1)


def find(place: Workplace, seed: int, server: Path) -> tuple[str, str] | None:
    """Returns the defect of a seed and the id of its finding, if a night finds one."""
    defects = list(DEFECT.finditer((REFERENCE / "src/defects.rs").read_text()))
    random.Random(0).shuffle(defects)
    defect = defects[seed % len(defects)]
    place.directory.mkdir(parents=True)
    shutil.copy(REFERENCE / "system.toml", place.directory)
    (place.directory / "reference-server").symlink_to(server)
    (place.directory / "night.toml").write_text("triage-percent = 0\n")
    flags = f"--set defects={defect['name']} --workload {defect['workload'] or 'append'} --seed {seed}"
    done, _ = place.run(
        "nightly --system system.toml --config night.toml --profile default --run-time 30s --budget 2m --jobs 1 "
        f"--fail-fast --json {flags}"
    )
    for group in json.loads(done.stdout)["groups"]:
        if not group["inconclusive"]:
            return defect["name"], group["id"]
    return None


def follow(place: Workplace, defect: str, finding: str, flags: str) -> Trial:
    trial = Trial(defect)
    flags += " --store ordeal-nightly"
    done, trial.shrink_seconds = place.run(f"shrink {finding} --budget 5m {flags}")
    if (result := RESULT.search(done.stdout)) and (rate := RATE.search(done.stdout)):
        trial.faults = int(result["left"] or 0)
        trial.always_recurs = rate["failed"] == rate["replays"]
    if trial.always_recurs:
        done, seconds = place.run(f"replay {finding} --confidence 95 --set defects= {flags}")
        if done.returncode == 0:
            trial.fix_seconds = seconds
    print(place.directory.name, trial, flush=True)
    return trial


def summarize(trials: list[Trial]) -> None:
    small = [trial for trial in trials if trial.faults is not None and trial.faults <= FAULTS_MAX]
    median = statistics.median(trial.shrink_seconds for trial in trials)
    print(f"{len(small)} of {len(trials)} failures shrink to at most {FAULTS_MAX} faults; the median time is {median:.0f} s")
    fixes = [trial.fix_seconds for trial in trials if trial.fix_seconds is not None]
    print(f"the fix was confirmed for {len(fixes)} of the {sum(trial.always_recurs for trial in trials)} that always recur")
    if fixes:
        print(f"that took {statistics.median(fixes):.0f} s at the median, and {max(fixes):.0f} s at most")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ordeal", type=Path)
    parser.add_argument("server", type=Path, help="the executable reference-server")
    parser.add_argument("output", type=Path, help="a new directory for the results and the logs")
    parser.add_argument("--seeds", type=int, default=40, help="about three in four give a finding")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--nights", type=int, default=6, help="nights at once")
    parser.add_argument("--parallel", type=int, default=1, help="findings at once; each then runs two replays at a time")
    args = parser.parse_args()

    seeds = range(args.first_seed, args.first_seed + args.seeds)
    places = [Workplace(args.ordeal.resolve(), args.output / str(seed)) for seed in seeds]
    with ThreadPoolExecutor(args.nights) as pool:
        findings = list(pool.map(find, places, seeds, [args.server.resolve()] * len(seeds)))
    flags = "--jobs 2" if args.parallel > 1 else ""
    with ThreadPoolExecutor(args.parallel) as pool:
        trials = [pool.submit(follow, place, *found, flags) for place, found in zip(places, findings, strict=True) if found]
    summarize([trial.result() for trial in trials])


if __name__ == "__main__":
    main()
