#!/usr/bin/env python3
"""Measures what `--speed` gains, and whether it raises false alarms.

    benches/speed.py table ORDEAL       episodes and time to detection at speeds 1, 5 and 10
    benches/speed.py controls ORDEAL    runs of correct systems at speed 10; exits with 1 on an alarm

The controls need etcd 3.4.16 in ORDEAL_CONTROL_ETCD. The table needs Debian's etcd, NATS and Redis.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
VIOLATION = 10
# Each has long timeouts at every speed, so that only the speed differs.
TABLE = {
    "etcd": "--system etcd --set election_ms=1000",
    "NATS": "--system nats",
    "Redis Cluster": f"--system {ROOT}/examples/redis-cluster --set node_timeout_ms=5000",
}


@dataclass
class Run:
    exit: int
    is_weak: bool
    reached: int
    seconds: float


def run(ordeal: str, store: Path, flags: list[str]) -> Run:
    """Runs one test, without a replay at speed 1, and describes it on stderr."""
    start = time.monotonic()
    command = [ordeal, "run", "--json", '--guidance={"skipped_replays": "all"}', "--store", str(store), *flags]
    summary = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)
    reached = sum(episode["reached"] for episode in summary["coverage"]["episodes"])
    result = Run(summary["exit"], bool(summary["weak"]), reached, round(time.monotonic() - start, 1))
    weak = [weakness["reason"] for weakness in summary["weak"]]
    print(*flags, result, summary["run"], summary["sentence"][:100], *weak, file=sys.stderr, flush=True)
    return result


def table(ordeal: str, store: Path, names: list[str]) -> int:
    for name in names or TABLE:
        for speed in (1, 5, 10):
            flags = f"{TABLE[name]} --speed {speed} --seed".split()
            runs = [run(ordeal, store, [*flags, str(seed)]) for seed in (1, 2, 3)]
            found = sum(it.exit == VIOLATION for it in runs)
            detection = f"{sum(it.seconds for it in runs) / found:.0f} s" if found else "None"
            reached = statistics.median(it.reached for it in runs)
            print(f"| {name} | {speed} | {reached} | {found} of {len(runs)} | {detection} |", flush=True)
    return 0


def controls(ordeal: str, store: Path, names: list[str]) -> int:
    """Goes on until each system has had twenty runs that were not weak, or forty in all."""
    # Watches, a defragmentation that fails and the removal of a member show real bugs of this etcd (findings/README.md).
    safe = "--workload append --faults kill,pause,partition,packets,power,clocks"
    systems = {
        "etcd": ["--system", "etcd", "--set", f"bin={os.environ['ORDEAL_CONTROL_ETCD']}", *safe.split()],
        "PostgreSQL": ["--system", "postgres"],
        "store": [],
    }
    has_passed = True
    for name in names or systems:
        runs: list[Run] = []
        while sum(not it.is_weak for it in runs) < 20 and len(runs) < 40:
            flags = f"--speed 10 --time 20s --seed {len(runs) + 1}".split()
            runs.append(run(ordeal, store, [*systems[name], *flags]))
        weak, alarms = sum(it.is_weak for it in runs), sum(it.exit != 0 for it in runs)
        print(f"{name}: {len(runs)} runs, {weak} weak, {alarms} not valid", flush=True)
        has_passed &= alarms == 0 and len(runs) - weak == 20
    return 0 if has_passed else 1


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=["table", "controls"])
    parser.add_argument("ordeal")
    parser.add_argument("systems", nargs="*", help="only these rows")
    parser.add_argument("--store", type=Path, default=ROOT / "target/speed-runs")
    arguments = parser.parse_args()
    measure = table if arguments.what == "table" else controls
    return measure(arguments.ordeal, arguments.store, arguments.systems)


if __name__ == "__main__":
    sys.exit(main())
