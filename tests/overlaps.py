#!/usr/bin/env python3
"""Overlaps every ordered pair of faults on one node of the built-in store, which must survive them all.

Each run has one first fault, and pairs it with every second one twice: the second ends before the first, and after it.
Ordeal moves a fault to another node if the first one has stopped its victim, as it does for any schedule.
"""

import argparse
import json
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

# Each kind of fault, with the variants that Ordeal injects in different ways.
FAULTS = {
    "kill": ["kill n1"],
    "pause": ["pause n1"],
    "partition": ["partition isolate n1"],
    "packets": ["packets around n1 delay=20ms,loss=1%"],
    "power": ["power n1"],
    "disk": ["disk n1 full", "disk n1 slow 50", "disk n1 fails 1"],
    "damage": ["damage n1 sector draw 1"],
    "clocks": ["clocks n1 pace=150%"],
    "resources": ["limit n1 cpu=30%", "limit n1 files=0", "limit n1 memory=0mb"],
    "members": ["remove n1"],
    "transfer": ["transfer n1 n2"],
    "move-shards": ["move s3 +1"],
    "join-leave": ["leave g1"],
    "kill-mover": ["kill-mover source s3 +1 frozen"],
}
VARIANTS = [variant for variants in FAULTS.values() for variant in variants]
# These are over in a moment, so the second fault begins with them.
BRIEF = FAULTS["transfer"] + FAULTS["move-shards"] + FAULTS["kill-mover"]
# In seconds. Damage needs the data that is written before the first pair.
START = 4.0
SLOT = 2.0
FIRST_LENGTH = 0.9
SECOND_DELAY = 0.3
SECOND_LENGTHS = [0.3, 1.0]


def schedule(first: str) -> str:
    lines = []
    time = START
    delay = 0 if first in BRIEF else SECOND_DELAY
    for second in VARIANTS:
        for length in SECOND_LENGTHS:
            lines.append(f"{time:.1f} {first} for {FIRST_LENGTH}")
            lines.append(f"{time + delay:.1f} {second} for {length}")
            time += SLOT
    settings = ["nodes 5", "groups 2", "rate 200", "seed 1", f"time {time + SLOT:.0f}s"]
    return "".join(f"{line}\n" for line in [*(f"set {setting}" for setting in settings), *lines])


def count_overlaps(run_dir: Path) -> int:
    """Counts the pairs whose faults were active at the same time."""
    began = {}
    undone = {}
    for line in (run_dir / "events.jsonl").read_text().splitlines():
        event = json.loads(line)
        if event["event"] == "fault_began":
            began[event["fault"]] = event["evidence"][0]["asked_ns"]
        elif event["event"] == "fault_undone" and event["evidence"]:
            undone[event["fault"]] = event["evidence"][-1]["verified_ns"]
    firsts = [fault for fault in undone if fault % 2 == 0 and fault + 1 in undone]
    return sum(began[first + 1] < undone[first] and began[first] < undone[first + 1] for first in firsts)


def run(ordeal: str, store: str, first: str) -> bool:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "schedule")
        path.write_text(schedule(first))
        command = [ordeal, "run", "--json", "--store", store, "--schedule", str(path)]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    if not result.stdout:
        print(f"FAILED {first}: exit code {result.returncode}\n{result.stderr}", flush=True)
        return False
    summary = json.loads(result.stdout)
    overlaps = count_overlaps(Path(summary["dir"]))
    pairs = len(VARIANTS) * len(SECOND_LENGTHS)
    # Some faults are skipped by design, such as a second one of the same kind. On a busy machine they also run late.
    has_passed = result.returncode == 0 and 2 * overlaps >= pairs
    print(f"{'ok' if has_passed else 'FAILED'} {first}: {overlaps} of {pairs} pairs overlapped", flush=True)
    if not has_passed:
        print(f"  {summary['dir']}: {summary['findings']}", flush=True)
    return has_passed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("ordeal", help="the executable")
    parser.add_argument("--store", default="ordeal-runs", help="the directory for the runs")
    parser.add_argument("--jobs", type=int, default=2, help="runs at the same time")
    parser.add_argument("--first", action="append", choices=VARIANTS, help="only the pairs that begin with this fault")
    args = parser.parse_args()
    with ThreadPoolExecutor(args.jobs) as pool:
        results = list(pool.map(lambda first: run(args.ordeal, args.store, first), args.first or VARIANTS))
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
