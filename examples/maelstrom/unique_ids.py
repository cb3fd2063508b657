#!/usr/bin/env python3
"""unique-ids: the node's name, its start time and a counter. Broken: joins two numbers, so 0, 11 equals 1, 1."""

import itertools
import time

from maelstrom import BROKEN, Body, Node

node = Node()
started = time.time_ns()
counter = itertools.count()


@node.handler
async def generate(_: Body) -> Body:
    if BROKEN:
        return {"id": int(f"{node.ids.index(node.id)}{next(counter)}")}
    return {"id": f"{node.id}-{started}-{next(counter)}"}


node.run()
