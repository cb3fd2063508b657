#!/usr/bin/env python3
"""g-counter in seq-kv. Broken: adds with a write instead of a compare-and-set, after a read that may be stale."""

import time

from maelstrom import BROKEN, Body, Node

node = Node()


async def refresh() -> None:
    """Writes a new value, after which seq-kv cannot serve this node an older state."""
    await node.write("seq-kv", f"barrier-{node.id}", time.time_ns())


@node.handler
async def add(request: Body) -> None:
    if BROKEN:
        await node.write("seq-kv", "sum", await node.read("seq-kv", "sum", 0) + request["delta"])
    else:
        await node.update("seq-kv", "sum", 0, lambda total: total + request["delta"])


@node.handler
async def read(_: Body) -> Body:
    await refresh()
    return {"value": await node.read("seq-kv", "sum", 0)}


node.run()
