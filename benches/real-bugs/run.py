#!/usr/bin/env python3
"""Runs Ordeal on releases with published bugs, or hunts for new bugs in current releases, and prints tables.

Finished trials are kept, so the same command resumes. README.md has the method.
"""

import argparse
import sys
import time
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from pathlib import Path

import manifest
import sessions
import tables
from manifest import Bug, Hunt, ManifestError
from packages import ROOT, Absent, InstallError, install_ordeal
from results import Results
from scoring import SEEDS, Benchmark, hunt_trials
from trials import INTERRUPTED, Trial, TrialError

ROLES = ["search", "control", "baseline"]


class Runner:
    def __init__(self, args: argparse.Namespace, bugs: list[Bug], hunts: list[Hunt]) -> None:
        self.args, self.bugs, self.hunts = args, bugs, list(hunts)
        self.results = Results(args.results or args.work / "results.json")
        self.benchmark = Benchmark(self.results, args.seconds, args.seeds)

    def trials(self) -> list[Trial]:
        """Returns the selected trials that are known so far. A control's budget depends on its searches."""
        benchmark = self.benchmark
        by_role: dict[str, list[Trial | None]] = {
            "search": [trial for bug in self.bugs for trial in benchmark.searches(bug)],
            "control": [benchmark.control(bug) for bug in self.bugs],
            "baseline": [benchmark.baseline(bug) for bug in self.bugs],
        }
        by_role["search"] += [trial for hunt in self.hunts for trial in hunt_trials(hunt, self.args.hunt_seconds)]
        return [trial for role in ROLES if role in self.args.roles for trial in by_role[role] if trial]

    def install(self) -> None:
        """Installs everything first, so that no installation disturbs a trial."""
        releases = [release for bug in self.bugs for release in (bug.buggy, bug.control) if release]
        for release in releases:
            release.install(self.args.work)
        for hunt in list(self.hunts):
            try:
                hunt.install.install(self.args.work)
            except Absent as error:
                print(f"{hunt.name}: SKIPPED: {error}", file=sys.stderr)
                self.hunts.remove(hunt)

    def run(self, build: str) -> bool:
        """Runs the trials without a result, and returns whether all now have one."""
        end = time.monotonic() + (self.args.stop_after or float("inf"))
        started: set[str] = set()
        running: set[Future[None]] = set()
        with ThreadPoolExecutor(self.args.parallel) as pool, sessions.supervised():
            while True:
                pending = [it for it in self.trials() if it.name not in started and not self.results.get(it)]
                fitting = [it for it in pending if time.monotonic() + it.seconds <= end]
                for trial in fitting[: self.args.parallel - len(running)]:
                    started.add(trial.name)
                    running.add(pool.submit(self.run_trial, trial, build))
                if not running:
                    return all(map(self.results.get, self.trials()))
                ended, running = wait(running, return_when=FIRST_COMPLETED)
                for future in ended:
                    future.result()

    def run_trial(self, trial: Trial, build: str) -> None:
        try:
            result = trial.run(self.args.work)
        except TrialError as error:
            print(f"error: {error}", file=sys.stderr, flush=True)
            return
        self.results.put(trial, result, build, self.args.parallel)
        found = ([f"hit: {result.hit.splitlines()[0]}"] if result.hit else []) + [*result.failures, *result.errors]
        print(f"{trial.name}: {result.seconds} s: {'; '.join(found) or 'passed'}", file=sys.stderr, flush=True)


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def parse_args(groups: dict[str, list[str]]) -> argparse.Namespace:
    listing = ". ".join(f"{group}: {', '.join(names)}" for group, names in groups.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=listing)
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="a bug or a hunt, or a group of those below (default: bugs)")
    add("--ordeal", type=Path, help="the binary (default: build one in release mode)")
    add("--work", type=Path, default=ROOT / "target/real-bugs", help="for servers and failures (default: %(default)s)")
    add("--results", type=Path, help="the file of results (default: results.json in --work)")
    add("--seconds", type=positive, default=600, help="the budget of a bug's trial (default: %(default)s)")
    add("--hunt-seconds", type=positive, default=1800, help="the budget of a hunt (default: %(default)s)")
    add("--seeds", nargs="+", type=positive, default=SEEDS, help="(default: %(default)s)")
    add("--parallel", type=positive, default=1, help="trials at a time (default: %(default)s)")
    add("--stop-after", type=positive, metavar="SECONDS", help="start no trial whose budget would end later")
    add("--roles", nargs="*", choices=ROLES, default=ROLES, help="run only these trials; with none, only install")
    add("--again", action="store_true", help="discard the kept results of the named bugs and hunts")
    add("--show", action="store_true", help="only print the kept results")
    add("--require-hits", action="store_true", help="exit with 1 unless every bug is found")
    args = parser.parse_args()
    args.names = [name for word in args.names or ["bugs"] for name in groups.get(word, [word])]
    if unknown := [name for name in args.names if not any(name in names for names in groups.values())]:
        parser.error(f"unknown name {unknown[0]!r}. {listing}")
    args.work = args.work.resolve()
    return args


def main() -> int:
    bugs, hunts = manifest.bugs(), manifest.hunts()
    suites = {bug.suite: [it.name for it in bugs if it.suite == bug.suite] for bug in bugs}
    args = parse_args(suites | {"hunts": [hunt.name for hunt in hunts]})
    bugs, hunts = [it for it in bugs if it.name in args.names], [it for it in hunts if it.name in args.names]
    runner, is_complete = Runner(args, bugs, hunts), True
    if not args.show:
        if args.again:
            runner.results.forget(args.names)
        build = install_ordeal(args.ordeal, args.work)
        runner.install()
        if runner.results.builds(runner.trials()) - {build}:
            print("note: some kept results are from another build; --again discards them", file=sys.stderr)
        is_complete = runner.run(build)
    for suite in suites:
        tables.print_bugs(runner.benchmark, [bug for bug in bugs if bug.suite == suite])
    tables.print_hunts(runner.results, hunts, args.hunt_seconds)
    return 0 if is_complete and (not args.require_hits or all(map(runner.benchmark.is_found, bugs))) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (InstallError, ManifestError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)
