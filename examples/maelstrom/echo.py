#!/usr/bin/env python3
"""echo. Broken: cuts a long payload short."""

from maelstrom import BROKEN, Body, Node

node = Node()


@node.handler
async def echo(request: Body) -> Body:
    return {"echo": request["echo"][:13] if BROKEN else request["echo"]}


node.run()
