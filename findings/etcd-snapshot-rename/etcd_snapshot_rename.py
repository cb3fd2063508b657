#!/usr/bin/env python3
"""Shows on a real ext4 that an etcd member skips the writes of a snapshot, and then exits with 1.

Run it as root, for a loop device, and in namespaces of its own:

    unshare --mount --net python3 etcd_snapshot_rename.py

The power loss is a copy of the block device, which has only what the kernel has written to it.
"""

import argparse
import base64
import http.client
import json
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NoReturn

MEMBERS = (1, 2, 3)
VICTIM = 3
# The writes that the victim has before it falls behind.
EARLY_WRITES = 50
WRITERS = 16
WAIT_SECONDS = 60


class Cluster:
    """Three members on loopback addresses, in the working directory."""

    def __init__(self, command: list[str]) -> None:
        self.command = command
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, member: int) -> None:
        peers = ",".join(f"n{other}=http://127.0.0.{other}:2380" for other in MEMBERS)
        client_url = f"http://127.0.0.{member}:2379"
        peer_url = f"http://127.0.0.{member}:2380"
        flags = [
            f"--name=n{member}",
            f"--data-dir=n{member}/etcd",
            f"--initial-cluster={peers}",
            f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
        ]
        with open(f"n{member}.log", "w") as log:
            self.processes[member] = subprocess.Popen(self.command + flags, stderr=log)

    def kill(self, member: int) -> None:
        process = self.processes.pop(member)
        process.kill()
        process.wait()


def give_up(reason: str) -> NoReturn:
    print(f"error: {reason}", file=sys.stderr)
    sys.exit(2)


def shell(command: str) -> None:
    if subprocess.call(["sh", "-ec", command]) != 0:
        give_up(f"`{command}` failed")


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def post(connection: http.client.HTTPConnection, path: str, body: dict[str, object]) -> Any:
    connection.request("POST", path, json.dumps(body))
    reply = connection.getresponse()
    data = reply.read()
    if reply.status != 200:
        raise OSError(data)
    return json.loads(data)


def count_keys(member: int) -> int:
    """Waits until a member serves, and counts its keys with a linearizable read."""
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        connection = http.client.HTTPConnection(f"127.0.0.{member}", 2379, timeout=3)
        try:
            reply = post(connection, "/v3/kv/range", {"key": encode("k"), "range_end": encode("l"), "count_only": True})
            return int(reply.get("count", 0))
        except OSError:
            time.sleep(0.2)
    give_up(f"n{member} does not serve")


def put_keys(numbers: range) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", 2379, timeout=20)
    for number in numbers:
        post(connection, "/v3/kv/put", {"key": encode(f"k{number}"), "value": encode("v")})


def await_log_line(member: int, text: str) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while text not in Path(f"n{member}.log").read_text():
        if time.monotonic() >= deadline:
            give_up(f"n{member} did not log {text!r}")
        time.sleep(0.001)


def lose_power_after_snapshot(cluster: Cluster, writes: int, syncs_directory: bool) -> list[int]:
    """Returns the number of keys that each member has afterwards."""
    for member in MEMBERS:
        cluster.start(member)
    count_keys(1)
    # Several commits leave free pages in the victim's database, so that a later commit need not grow its file.
    for number in range(EARLY_WRITES):
        put_keys(range(number, number + 1))
        time.sleep(0.02)
    count_keys(VICTIM)
    time.sleep(0.5)

    # The victim misses so many writes that it needs a snapshot.
    cluster.kill(VICTIM)
    count_keys(1)
    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(put_keys, [range(EARLY_WRITES + writer, writes, WRITERS) for writer in range(WRITERS)]))
    cluster.start(VICTIM)
    await_log_line(VICTIM, "closed old backend file")

    cluster.kill(VICTIM)
    if syncs_directory:
        shell(f"sync n{VICTIM}/etcd/member/snap")
    shell(f"cp --sparse=always disk after; umount n{VICTIM}; mount -o loop after n{VICTIM}")
    cluster.start(VICTIM)
    return [count_keys(member) for member in MEMBERS]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--defaults", action="store_true", help="keep etcd's snapshot settings, with 110,000 writes")
    parser.add_argument("--sync-directory", action="store_true", help="the control: make the rename durable first")
    args = parser.parse_args()
    command = ["etcd"]
    if not args.defaults:
        command += ["--snapshot-count=10", "--experimental-snapshot-catchup-entries=1"]
    writes = 110_000 if args.defaults else 250
    cluster = Cluster(command)
    with tempfile.TemporaryDirectory() as work:
        os.chdir(work)
        shell("ip link set lo up; truncate -s 512M disk; mkfs.ext4 -q -b 4096 disk")
        shell(f"mkdir n{VICTIM}; mount -o loop disk n{VICTIM}")
        try:
            counts = lose_power_after_snapshot(cluster, writes, args.sync_directory)
        finally:
            for member in list(cluster.processes):
                cluster.kill(member)
            shell(f"umount n{VICTIM}")
    print(f"{writes} writes were acknowledged; linearizable counts on n1, n2 and n3:", *counts)
    return 0 if all(count == writes for count in counts) else 1


if __name__ == "__main__":
    sys.exit(main())
