"""Serves an embedded store over TCP, for a system file with `builtin = "json"` (docs/workloads.md)."""

from __future__ import annotations

import json
import os
import selectors
import signal
import socket
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from .channel import encode
from .dispatch import answer, close
from .errors import log_exception


class Store:
    """A map of strings in the current directory. Define `read` and `write`, and optionally `delete` and `close`.

    The other operations are built from the first two, which is atomic because requests are served one at a time.
    Transactions write several keys, so they also need a method `transaction` that returns a context manager. It
    encloses each operation, and must roll back on an exception.

    A crash test starts an interpreter for each state, which imports the class's file. It tries more states per second
    if that file does not import `pytest` or other large libraries.
    """

    def read(self, key: str) -> str | bytes | None:
        """Returns the value of a key, or `None` if it is absent."""
        raise NotImplementedError(f"{type(self).__name__} needs a method `read(self, key)`")

    def write(self, key: str, value: str) -> object:
        """Sets a key, and returns once that is durable."""
        raise NotImplementedError(f"{type(self).__name__} needs a method `write(self, key, value)`")

    def append(self, key: str, value: str) -> object:
        return self.write(key, (self._text(key) or "") + value)

    def cas(self, key: str, expected: str | None, value: str) -> bool:
        if self._text(key) != expected:
            return False
        self.write(key, value)
        return True

    def txn(self, steps: list[list[Any]]) -> list[list[Any]]:
        """Performs a transaction of `list-append` or `rw-register`."""
        return [[f, key, self._step(f, key, value)] for f, key, value in steps]

    def _step(self, f: str, key: str, value: object) -> object:
        if f == "r":
            return json.loads(self._text(key) or "null")
        self.write(key, json.dumps(value if f == "w" else [*json.loads(self._text(key) or "[]"), value]))
        return value

    def _text(self, key: str) -> str | None:
        value: object = self.read(key)
        if isinstance(value, (bytes, bytearray, memoryview)):
            return bytes(value).decode(errors="replace")
        if value is None or isinstance(value, str):
            return value
        raise TypeError(
            f"{type(self).__name__}.read returned {value!r:.100}\nhint: return the string, or None if the key is absent"
        )


def serve_store(open_store: Callable[[], object], host: str, port: int) -> None:
    """Opens a store, prints `listening on HOST:PORT`, serves until SIGTERM, and closes the store.

    An exception other than `Failed` and `Unknown` ends the process. The operation's outcome is then unknown, and Ordeal
    reports the exit unless a fault explains it. A store that cannot open or read its files must not pass for a slow one.
    """
    sys.stdout.flush()
    sys.stdout = sys.stderr
    try:
        store = open_store()
        _serve(store, host, port)
        # A clean shutdown writes too, so it is worth crashing.
        close(store)
    except Exception as error:  # noqa: BLE001
        log_exception(error)
        # The store's threads would delay an ordinary exit, and its finalizers would write.
        os._exit(1)


def _serve(store: object, host: str, port: int) -> None:
    """A client sends its next request only after a reply. SIGTERM takes effect between requests."""
    stop, stopper = socket.socketpair()
    signal.signal(signal.SIGTERM, lambda *_: stopper.close())
    with stop, socket.create_server((host, port)) as listener, selectors.DefaultSelector() as selector:
        selector.register(stop, selectors.EVENT_READ)
        selector.register(listener, selectors.EVENT_READ)
        os.write(1, f"listening on {host}:{port}\n".encode())
        while True:
            for ready, _ in selector.select():
                if ready.fileobj is stop:
                    return
                if ready.fileobj is listener:
                    connection = listener.accept()[0]
                    selector.register(connection, selectors.EVENT_READ, (connection, bytearray()))
                elif not _receive(store, *ready.data):
                    selector.unregister(ready.fileobj)
                    ready.data[0].close()


def _receive(store: object, connection: socket.socket, received: bytearray) -> bool:
    """Answers a request once it is complete. Returns whether the connection is still open."""
    data = b""
    with suppress(OSError):
        data = connection.recv(1 << 20)
    received += data
    if data.endswith(b"\n"):
        reply = encode(_answer(store, json.loads(received)))
        received.clear()
        with suppress(OSError):
            connection.sendall(reply)
    return bool(data)


def _answer(store: object, request: Mapping[str, Any]) -> dict[str, object]:
    # Ordeal writes these keys to see whether a node serves, even if its workload has no `write`.
    if "workload" not in request and request.get("key", "").startswith("probe-") and not hasattr(store, "write"):
        return {"id": request["id"], "type": "ok"}
    return answer(store, request)
