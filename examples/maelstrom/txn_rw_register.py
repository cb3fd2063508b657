#!/usr/bin/env python3
"""txn-rw-register, read committed and totally available: commits locally, and the last writer wins.

Broken: replicates a transaction's first write of a key instead of its last.
"""

from typing import Any

from maelstrom import BROKEN, Body, Node, Outbox

node = Node()
outbox = Outbox(node, "replicate", 0.005)
# For each key: a Lamport timestamp, the node that assigned it, and the value.
registers: dict[int, list[Any]] = {}
clock = 0


@node.handler
async def replicate(request: Body) -> None:
    global clock
    for key, version in request["items"]:
        clock = max(clock, version[0])
        registers[key] = max(registers.get(key, version), version)


@node.handler
async def txn(request: Body) -> Body:
    global clock
    clock += 1
    written: dict[int, list[Any]] = {}
    for operation in request["txn"]:
        function, key, value = operation
        if function == "r":
            operation[2] = registers[key][2] if key in registers else None
            continue
        registers[key] = [clock, node.id, value]
        if not (BROKEN and key in written):
            written[key] = registers[key]
    for peer in node.peers:
        outbox.add(peer, list(written.items()))
    return {"txn": request["txn"]}


node.run()
