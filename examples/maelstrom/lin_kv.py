#!/usr/bin/env python3
"""lin-kv as a proxy of the lin-kv service. Broken: uses seq-kv, whose reads may be stale."""

from maelstrom import BROKEN, Body, Node

node = Node()
SERVICE = "seq-kv" if BROKEN else "lin-kv"


@node.handler
async def read(request: Body) -> Body:
    return {"value": (await node.call(SERVICE, request))["value"]}


@node.handler
async def write(request: Body) -> None:
    await node.call(SERVICE, request)


@node.handler
async def cas(request: Body) -> None:
    await node.call(SERVICE, request)


node.run()
