#!/usr/bin/env python3
"""txn-list-append, strictly serializable: the first node runs every transaction.

Broken: the other nodes answer read-only transactions from the lists that they saw last.
"""

from typing import Any

from maelstrom import BROKEN, Body, Node

node = Node()
lists: dict[int, list[int]] = {}
# The result of each forwarded transaction, so that a duplicated message does not run it twice.
results: dict[str, Body] = {}


def execute(operations: list[list[Any]]) -> Body:
    for operation in operations:
        function, key, element = operation
        if function == "append":
            lists[key] = [*lists.get(key, []), element]
        else:
            operation[2] = lists.get(key)
    return {"txn": operations}


@node.handler
async def forward(request: Body) -> Body:
    name = f"{request['from']}-{request['msg_id']}"
    if name not in results:
        results[name] = execute(request["txn"])
    return results[name]


@node.handler
async def txn(request: Body) -> Body:
    is_cached = all(function == "r" and key in lists for function, key, _ in request["txn"])
    if node.id == node.ids[0] or (BROKEN and is_cached):
        return execute(request["txn"])
    done = (await node.call(node.ids[0], {"type": "forward", "from": node.id, "txn": request["txn"]}))["txn"]
    lists.update({key: value for function, key, value in done if function == "r" and value})
    return {"txn": done}


node.run()
