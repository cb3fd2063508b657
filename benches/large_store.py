#!/usr/bin/env python3
"""Measures whether operations on a large store stall its event loops or cause elections.

It fills a local cluster with about 2 million keys and 1 GB. Under a light load, it then takes a backup, adds a member,
and moves half of the shards to new nodes. It needs about 16 GB of memory.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import tempfile
import time
import urllib.request
from dataclasses import dataclass
from pathlib import Path

# So many random writes to 10 million keys leave about 2 million.
FILL = "kv bench --reads 0 --keys 10000000 --operations 2230000 --value-bytes 500 --clients 64 --depth 8 --timeout 60s"
LOAD = "kv bench --rate 500 --time 1h"
STEPS = {
    "backup": "kv backup backup --timeout 300s",
    "add a member": "cluster grow n4 --group g1",
    "move half of the shards": "cluster grow n5 n6 n7",
}
# The metric covers the last one to two minutes, and the fill must not count.
METRIC_SECONDS = 120


@dataclass(frozen=True)
class Cluster:
    binary: Path
    dir: str

    def run(self, line: str) -> str:
        return subprocess.check_output([self.binary, *line.split()], cwd=self.dir, text=True)

    def terms(self) -> dict[str, int]:
        terms: dict[str, int] = {}
        for line in self.run("kv status --json --timeout 10s").splitlines():
            for replica in json.loads(line)["groups"]:
                terms[replica["group"]] = max(terms.get(replica["group"], 0), replica["term"])
        return terms

    def longest_turn_ms(self) -> float:
        url = re.findall(r"ORDEAL_HTTP=(\S+)", self.run("cluster env"))[0]
        with urllib.request.urlopen(f"{url}/metrics") as response:
            values = re.findall(r"^ordeal_longest_turn_seconds\S* (\S+)", response.read().decode(), re.MULTILINE)
        return 1000 * max(float(value) for value in values)


def measure(cluster: Cluster) -> None:
    cluster.run(FILL)
    time.sleep(METRIC_SECONDS)
    with subprocess.Popen([cluster.binary, *LOAD.split()], cwd=cluster.dir) as load:
        try:
            for name, line in STEPS.items():
                before = cluster.terms()
                start = time.monotonic()
                cluster.run(line)
                seconds = time.monotonic() - start
                # A new group has one election anyway.
                elections = {group: term - before.get(group, 1) for group, term in cluster.terms().items()}
                turn_ms = cluster.longest_turn_ms()
                print(f"{name}: {seconds:.0f} s, elections {elections}, longest turn so far {turn_ms:.0f} ms", flush=True)
        finally:
            load.send_signal(signal.SIGINT)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="a release build of ordeal")
    binary = parser.parse_args().binary.resolve()
    # They could lead to another cluster.
    for name in ("ORDEAL_CLUSTER", "ORDEAL_ENDPOINTS"):
        os.environ.pop(name, None)
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(binary, directory)
        cluster.run("cluster up --detach")
        try:
            measure(cluster)
        finally:
            cluster.run("cluster down")


if __name__ == "__main__":
    main()
