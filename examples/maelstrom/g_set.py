#!/usr/bin/env python3
"""g-set: nodes exchange their whole state. Broken: the larger set wins, instead of the union."""

from maelstrom import BROKEN, Body, Node

node = Node()
elements: set[int] = set()


def replicate() -> None:
    for peer in node.peers:
        node.send(peer, {"type": "merge", "elements": sorted(elements)})


@node.handler
async def merge(request: Body) -> None:
    if BROKEN:
        if len(request["elements"]) <= len(elements):
            return
        elements.clear()
    elements.update(request["elements"])


@node.handler
async def add(request: Body) -> None:
    elements.add(request["element"])


@node.handler
async def read(_: Body) -> Body:
    return {"value": sorted(elements)}


node.every(0.2, replicate)
node.run()
