#!/usr/bin/env python3
"""Measures how much more often one search than another takes the steps that lead to known bugs.

A side is `search`, `random`, the name of a kept side, or NAME='[VAR=VALUE]... [BINARY] [FLAG]...', with flags of
`ordeal nightly`. Finished nights are kept under the side's name, and reused. README.md has the method.
"""

import argparse
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import geometric_mean

import admission
import ladders
import ratios
import sessions
import sides
from ladders import System
from manifest import ManifestError
from nights import Night
from packages import ROOT, InstallError, install_ordeal
from ratios import Pair, Run
from run import positive
from sides import Side, SideError
from trials import INTERRUPTED, TrialError

# With fewer runs, a bootstrap sees little of their variation.
RUNS_MIN = 5


def parse_args(systems: list[System]) -> argparse.Namespace:
    names = [system.name for system in systems]
    bugs = [ladder.name for system in systems for ladder in system.ladders]
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("first", nargs="?", default="search", help="the side that is scored (default: %(default)s)")
    add("second", nargs="?", default="random", help="the side that it is compared with (default: %(default)s)")
    add("--ordeal", type=Path, help="the binary of a side that names none (default: build one in release mode)")
    add("--work", type=Path, default=ROOT / "target/real-bugs", help="for servers and results (default: %(default)s)")
    add("--systems", nargs="+", choices=names, default=names, metavar="NAME", help="(default: %(choices)s)")
    add("--minutes", type=positive, default=12, help="the budget of each night (default: %(default)s)")
    add("--seeds", nargs="+", type=positive, default=[1], help="one night for each, scored together (default: 1)")
    add("--parallel", type=positive, default=2, help="clusters at a time (default: %(default)s)")
    add_mode = parser.add_mutually_exclusive_group().add_argument
    add_mode("--again", nargs="+", default=[], metavar="SIDE", help="first discard all kept nights of these sides")
    add_mode("--score", action="store_true", help="only score the kept nights, with the current ladders")
    add_mode("--check", nargs="*", choices=bugs, metavar="BUG", help="confirm that the schedules climb their ladders")
    args = parser.parse_args()
    compared = {sides.name_of(args.first), sides.name_of(args.second)}
    if len(compared) == 1:
        parser.error("the two sides need different names")
    for name in args.again:
        if name not in compared:
            parser.error(f"--again: {name!r} is not one of the two sides")
    for system in systems:
        for ladder in system.ladders:
            if ladder.name in (args.check or []) and system.name not in args.systems:
                parser.error(f"--check: {ladder.name} needs {system.name} among --systems")
    args.seeds = sorted(set(args.seeds))
    args.work = args.work.resolve()
    args.home = args.work / "yardstick"
    return args


def check_schedules(systems: list[System], args: argparse.Namespace) -> bool:
    install_ordeal(args.ordeal, args.home)
    selected = []
    for system in systems:
        for ladder in system.ladders:
            if not args.check or ladder.name in args.check:
                system.release.install(args.work)
                selected.append((ladder, system))
    with ThreadPoolExecutor(args.parallel) as pool, sessions.supervised():
        futures = [pool.submit(admission.check, ladder, system, args.work, args.home) for ladder, system in selected]
        climbed = sum(future.result() for future in futures)
    print(f"{climbed} of {len(selected)} schedules climbed their ladders")
    return climbed == len(selected)


def run_missing_nights(compared: list[Side], systems: list[System], args: argparse.Namespace) -> None:
    batches = []
    for seed in args.seeds:
        for side in compared:
            missing = []
            for system in systems:
                night = Night(side, system, args.minutes, seed)
                if not night.record.is_file():
                    system.release.install(args.work)
                    missing.append(night)
            for start in range(0, len(missing), args.parallel):
                batches.append(missing[start : start + args.parallel])
    errors = []
    with ThreadPoolExecutor(args.parallel) as pool, sessions.supervised():
        # In batches, so that a night has the same neighbours on each side, including a side that runs later.
        for batch in batches:
            futures = []
            for night in batch:
                print(f"running {night}", file=sys.stderr, flush=True)
                futures.append(pool.submit(night.run, args.work))
            for future in futures:
                try:
                    future.result()
                except TrialError as error:
                    print(f"error: {error}", file=sys.stderr, flush=True)
                    errors.append(error)
    if errors:
        raise TrialError(f"{len(errors)} of {sum(map(len, batches))} nights gave no result; the others are kept")


def scored_runs(side: Side, system: System, args: argparse.Namespace) -> list[Run]:
    runs = []
    for seed in args.seeds:
        night = Night(side, system, args.minutes, seed)
        runs += night.score()
        if night.is_outdated():
            print(f"note: the system's files or release have changed since {night}", file=sys.stderr)
    if len(runs) < RUNS_MIN:
        print(f"note: {side.name} has under {RUNS_MIN} runs on {system.name}; the interval is too narrow", file=sys.stderr)
    return runs


def print_comparison(first: Side, second: Side, systems: list[System], pairs: list[Pair]) -> None:
    score = ratios.compare(pairs)
    print(first.describe())
    print(second.describe())
    for system, pair in zip(systems, pairs, strict=True):
        both = [pair.first, pair.second]
        print()
        print_row(system.release.release, [first.name, second.name, "ratio"])
        print_row("  runs and crash tests", [str(len(runs)) for runs in both])
        print_row("  minutes", [f"{ratios.total_seconds(runs) / 60:.1f}" for runs in both])
        for ladder in system.ladders:
            by_rung = score.by_rung[ladder.name]
            print_row(f"  {ladder.name}", ["", "", f"{geometric_mean(by_rung):.2f}"])
            for index, rung in enumerate(ladder.rungs):
                counts = [str(sum(run.counts[ladder.name][index] for run in runs)) for runs in both]
                print_row(f"    {rung.name}", [*counts, f"{by_rung[index]:.2f}"])
    print(f"\n{first.name} / {second.name}: {score.ratio:.2f}")
    print(f"95% interval for these bugs: {score.over_runs.low:.2f} to {score.over_runs.high:.2f}")
    print(f"95% interval with the bugs resampled too: {score.over_bugs.low:.2f} to {score.over_bugs.high:.2f}")


def print_row(label: str, cells: list[str]) -> None:
    print(f"{label:<50}", *(f"{cell:>12}" for cell in cells))


def main() -> int:
    systems = ladders.load()
    args = parse_args(systems)
    systems = [system for system in systems if system.name in args.systems]
    if args.check is not None:
        return 0 if check_schedules(systems, args) else 1
    compared = []
    for text in (args.first, args.second):
        name = sides.name_of(text)
        if args.score:
            compared.append(sides.load(name, args.home))
        else:
            compared.append(sides.define(text, args.home, args.ordeal, again=name in args.again))
    if not args.score:
        run_missing_nights(compared, systems, args)
    first, second = compared
    pairs = [Pair(scored_runs(first, system, args), scored_runs(second, system, args)) for system in systems]
    print_comparison(first, second, systems, pairs)
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BrokenPipeError:
        sys.exit(0)
    except (InstallError, ManifestError, OSError, SideError, TrialError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)
