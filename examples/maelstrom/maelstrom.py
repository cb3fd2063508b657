"""A small Maelstrom node on asyncio, shared by the examples in this directory.

Each example is correct. Given the argument `broken`, it has one bug that its workload finds.
"""

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

Body = dict[str, Any]
Handler = Callable[[Body], Awaitable[Body | None]]

BROKEN = "broken" in sys.argv[1:]

TIMEOUT = 0
NOT_SUPPORTED = 10
KEY_DOES_NOT_EXIST = 20
PRECONDITION_FAILED = 22


class RpcError(Exception):
    """An error reply. A handler that raises it sends it to the caller."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


class Node:
    """Runs a handler for each request, and matches replies to the node's own requests."""

    def __init__(self) -> None:
        self.id = ""
        self.ids: list[str] = []
        self._handlers: dict[str, Handler] = {"init": self._init}
        self._timers: list[tuple[float, Callable[[], None]]] = []
        self._pending: dict[int, asyncio.Future[Body]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._last_id = 0

    @property
    def peers(self) -> list[str]:
        return [node for node in self.ids if node != self.id]

    def handler(self, function: Handler) -> Handler:
        """Registers a function for the message type of its name. It returns the fields of the reply."""
        self._handlers[function.__name__] = function
        return function

    def every(self, seconds: float, function: Callable[[], None]) -> None:
        self._timers.append((seconds, function))

    def send(self, dest: str, body: Body) -> None:
        print(json.dumps({"src": self.id, "dest": dest, "body": body}), flush=True)

    async def call(self, dest: str, body: Body, timeout: float = 2.0) -> Body:
        self._last_id += 1
        msg_id = self._last_id
        future = self._pending[msg_id] = asyncio.get_running_loop().create_future()
        self.send(dest, {**body, "msg_id": msg_id})
        await asyncio.wait([future], timeout=timeout)
        del self._pending[msg_id]
        reply: Body = future.result() if future.done() else {"type": "error", "code": TIMEOUT}
        if reply["type"] == "error":
            raise RpcError(reply["code"])
        return reply

    async def read(self, service: str, key: str, default: Any) -> Any:
        try:
            return (await self.call(service, {"type": "read", "key": key}))["value"]
        except RpcError as error:
            if error.code != KEY_DOES_NOT_EXIST:
                raise
            return default

    async def write(self, service: str, key: str, value: Any) -> None:
        await self.call(service, {"type": "write", "key": key, "value": value})

    async def update(self, service: str, key: str, default: Any, change: Callable[[Any], Any]) -> Any:
        """Changes a value atomically, and returns the new one."""
        while True:
            old = await self.read(service, key, default)
            new = change(old)
            cas = {"type": "cas", "key": key, "from": old, "to": new, "create_if_not_exists": True}
            try:
                await self.call(service, cas)
                return new
            except RpcError as error:
                if error.code != PRECONDITION_FAILED:
                    raise

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def run(self) -> None:
        asyncio.run(self._serve())

    async def _serve(self) -> None:
        stdin = asyncio.StreamReader(limit=1 << 24)
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(stdin), sys.stdin)
        while line := await stdin.readline():
            message = json.loads(line)
            body = message["body"]
            if "in_reply_to" not in body:
                self.spawn(self._handle(message["src"], body))
            elif (future := self._pending.get(body["in_reply_to"])) and not future.done():
                future.set_result(body)

    async def _handle(self, src: str, request: Body) -> None:
        try:
            if request["type"] not in self._handlers:
                raise RpcError(NOT_SUPPORTED)
            reply = {**(await self._handlers[request["type"]](request) or {}), "type": request["type"] + "_ok"}
        except RpcError as error:
            reply = {"type": "error", "code": error.code}
        if "msg_id" in request:
            self.send(src, {**reply, "in_reply_to": request["msg_id"]})

    async def _init(self, request: Body) -> None:
        self.id, self.ids = request["node_id"], request["node_ids"]
        print(f"{self.id} is one of {len(self.ids)} nodes", file=sys.stderr, flush=True)
        for seconds, function in self._timers:
            self.spawn(self._repeat(seconds, function))

    async def _repeat(self, seconds: float, function: Callable[[], None]) -> None:
        while True:
            await asyncio.sleep(seconds)
            function()


class Outbox:
    """Sends items to peers in batches, again and again until they are acknowledged."""

    def __init__(self, node: Node, kind: str, seconds: float) -> None:
        self._node = node
        self._kind = kind
        self._unsent: dict[str, list[Any]] = {}
        node.every(seconds, self._flush)

    def add(self, peer: str, items: list[Any]) -> None:
        if items:
            self._unsent.setdefault(peer, []).extend(items)

    def _flush(self) -> None:
        while self._unsent:
            self._node.spawn(self._send(*self._unsent.popitem()))

    async def _send(self, peer: str, items: list[Any]) -> None:
        try:
            await self._node.call(peer, {"type": self._kind, "from": self._node.id, "items": items}, timeout=0.5)
        except RpcError:
            self.add(peer, items)
