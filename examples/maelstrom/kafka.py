#!/usr/bin/env python3
"""kafka: each log is a list in lin-kv. Broken: appends without a compare-and-set, so concurrent sends collide."""

from maelstrom import BROKEN, Body, Node

node = Node()


@node.handler
async def send(request: Body) -> Body:
    key, message = f"log-{request['key']}", request["msg"]
    if BROKEN:
        log = [*await node.read("lin-kv", key, []), message]
        await node.write("lin-kv", key, log)
    else:
        log = await node.update("lin-kv", key, [], lambda old: [*old, message])
    return {"offset": len(log) - 1}


@node.handler
async def poll(request: Body) -> Body:
    messages = {}
    for key, offset in request["offsets"].items():
        messages[key] = list(enumerate(await node.read("lin-kv", f"log-{key}", [])))[offset:]
    return {"msgs": messages}


async def commit(key: str, offset: int) -> None:
    await node.update("lin-kv", f"committed-{key}", -1, lambda old: max(old, offset))


@node.handler
async def commit_offsets(request: Body) -> None:
    for key, offset in request["offsets"].items():
        await commit(key, offset)


@node.handler
async def list_committed_offsets(request: Body) -> Body:
    offsets = {key: await node.read("lin-kv", f"committed-{key}", -1) for key in request["keys"]}
    return {"offsets": {key: offset for key, offset in offsets.items() if offset >= 0}}


node.run()
