#!/usr/bin/env python3
"""Writes a strictly serializable list-append history in Jepsen's EDN, for timing the checker.

The shape follows Elle's generator: 1 to 4 operations per transaction, on 10 live keys
of which each is twice as popular as the next.
"""

import argparse
import random
import sys
from collections.abc import Iterator

CLIENTS = 20
LIVE_KEYS = 10

# A key, and the element to append to it or None for a read.
Op = tuple[int, int | None]


def transactions(rng: random.Random, writes_per_key: int) -> Iterator[list[Op]]:
    """Yields random transactions, replacing each key after `writes_per_key` appends."""
    weights = [2**slot for slot in range(LIVE_KEYS)]
    writes = [0] * LIVE_KEYS
    while True:
        ops: list[Op] = []
        for slot in rng.choices(range(LIVE_KEYS), weights, k=rng.randint(1, 4)):
            generation, count = divmod(writes[slot], writes_per_key)
            is_append = rng.random() < 0.5
            writes[slot] += is_append
            ops.append(
                (generation * LIVE_KEYS + slot, count + 1 if is_append else None)
            )
        yield ops


def render(ops: list[Op], lists: dict[int, str] | None) -> str:
    """Formats a transaction. With `lists`, executes it and fills in its reads."""
    parts = []
    for key, element in ops:
        if element is None:
            value = "nil" if lists is None else f"[{lists.get(key, '')[1:]}]"
            parts.append(f"[:r {key} {value}]")
        else:
            parts.append(f"[:append {key} {element}]")
            if lists is not None:
                lists[key] = f"{lists.get(key, '')} {element}"
    return " ".join(parts)


def events(count: int, writes_per_key: int) -> Iterator[tuple[str, int, str]]:
    """Yields the type, process and value of each line."""
    rng = random.Random(1)
    source = transactions(rng, writes_per_key)
    lists: dict[int, str] = {}
    invoked: dict[int, list[Op]] = {}
    executed: dict[int, str] = {}
    while count or invoked or executed:
        process = rng.randrange(CLIENTS)
        if process in executed:
            yield "ok", process, executed.pop(process)
        elif process in invoked:
            executed[process] = render(invoked.pop(process), lists)
        elif count:
            count -= 1
            invoked[process] = next(source)
            yield "invoke", process, render(invoked[process], None)


def main() -> None:
    """Writes the history to standard output."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("transactions", type=int)
    parser.add_argument("--writes-per-key", type=int, default=256)
    args = parser.parse_args()
    if min(args.transactions, args.writes_per_key) < 1:
        parser.error("counts must be positive")
    for index, (kind, process, value) in enumerate(
        events(args.transactions, args.writes_per_key)
    ):
        sys.stdout.write(
            f"{{:index {index}, :time {index * 10_000}, :type :{kind}, "
            f":process {process}, :f :txn, :value [{value}]}}\n"
        )


if __name__ == "__main__":
    main()
