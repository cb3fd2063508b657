#!/usr/bin/env python3
"""Writes a linearizable history of one register in Jepsen's EDN, for timing the checker.

100 clients are always busy. Half of the operations are reads, each write has a value of
its own, and 50 writes time out.
"""

import argparse
import heapq
import random
import sys
from collections.abc import Iterator

CLIENTS = 100
TIMEOUTS = 50

# A stale read misses this many writes.
STALE_WRITES = 1_000

# The phases of an operation.
INVOKE, EFFECT, RETURN = range(3)


def events(count: int, is_stale: bool) -> Iterator[tuple[int, str, int, str, str]]:
    """Yields the time, type, process, function and value of each line."""
    rng = random.Random(7)
    queue = [(client, client, INVOKE, "", "", "") for client in range(CLIENTS)]
    versions = ["nil"]
    invoked = timeouts = 0
    while queue:
        now, process, phase, f, value, outcome = heapq.heappop(queue)
        if phase == INVOKE:
            if invoked == count:
                continue
            invoked += 1
            f, value = ("read", "nil") if rng.random() < 0.5 else ("write", str(invoked))
            is_lost = f == "write" and timeouts * count < TIMEOUTS * invoked
            timeouts += is_lost
            outcome = "info" if is_lost else "ok"
            yield now, "invoke", process, f, value
        elif phase == RETURN:
            yield now, outcome, process, f, value
            process += CLIENTS if outcome == "info" else 0
        elif f == "write":
            if outcome == "ok" or rng.random() < 0.5:
                versions.append(value)
        elif is_stale and invoked > count * 0.99:
            value, is_stale = versions[-STALE_WRITES], False
        else:
            value = versions[-1]
        pause = 1 if phase == RETURN else rng.randrange(50_000, 500_000)
        heapq.heappush(queue, (now + pause, process, (phase + 1) % 3, f, value, outcome))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("operations", type=int)
    parser.add_argument("--stale", action="store_true", help="make one late read stale")
    args = parser.parse_args()
    lines = enumerate(events(args.operations, args.stale))
    sys.stdout.writelines(
        f"{{:index {index}, :time {time}, :type :{kind}, :process {process}, "
        f":f :{f}, :value {value}}}\n"
        for index, (time, kind, process, f, value) in lines
    )


if __name__ == "__main__":
    main()
