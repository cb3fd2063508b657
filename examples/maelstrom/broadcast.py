#!/usr/bin/env python3
"""broadcast through the first node, in acknowledged batches. Broken: never resends, so a partition loses messages."""

from maelstrom import BROKEN, Body, Node, Outbox

node = Node()
outbox = Outbox(node, "gossip", 0.05)
messages: set[int] = set()


def learn(items: list[int], source: str) -> None:
    new = [item for item in items if item not in messages]
    messages.update(new)
    for peer in node.peers if node.id == node.ids[0] else node.ids[:1]:
        if peer == source or not new:
            continue
        if BROKEN:
            node.send(peer, {"type": "gossip", "from": node.id, "items": new})
        else:
            outbox.add(peer, new)


@node.handler
async def topology(_: Body) -> None:
    """A star has fewer hops than any topology on offer."""


@node.handler
async def broadcast(request: Body) -> None:
    learn([request["message"]], node.id)


@node.handler
async def gossip(request: Body) -> None:
    learn(request["items"], request["from"])


@node.handler
async def read(_: Body) -> Body:
    return {"messages": sorted(messages)}


node.run()
