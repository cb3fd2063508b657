#!/usr/bin/env python3
"""pn-counter: nodes exchange a total for each node. Broken: merges by the maximum, which forgets decrements."""

from maelstrom import BROKEN, Body, Node

node = Node()
# For each node: how many adds it has made, and their sum.
totals: dict[str, list[int]] = {}


def replicate() -> None:
    for peer in node.peers:
        node.send(peer, {"type": "merge", "totals": totals})


@node.handler
async def merge(request: Body) -> None:
    for name, theirs in request["totals"].items():
        totals[name] = max(totals.get(name, [0, 0]), theirs, key=lambda total: total[1 if BROKEN else 0])


@node.handler
async def add(request: Body) -> None:
    count, total = totals.get(node.id, [0, 0])
    totals[node.id] = [count + 1, total + request["delta"]]


@node.handler
async def read(_: Body) -> Body:
    return {"value": sum(total for _, total in totals.values())}


node.every(0.2, replicate)
node.run()
