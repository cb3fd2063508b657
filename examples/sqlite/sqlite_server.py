"""Serves an embedded store over TCP, one line of JSON for each operation and each result.

Usage: sqlite_server.py IP PORT [PRAGMA=VALUE ...]

Only `Store` knows SQLite. Any error of the store ends the process, so that Ordeal reports it.
"""

import json
import signal
import socket
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from select import select
from typing import Any


class Store:
    """A map of strings in the current directory. Opening it runs the library's recovery."""

    def __init__(self, settings: list[str]) -> None:
        self.db = sqlite3.connect("data.db", isolation_level=None)
        for setting in settings:
            self.db.execute(f"PRAGMA {setting}")
        self.db.execute("CREATE TABLE IF NOT EXISTS kv (k TEXT PRIMARY KEY, v TEXT NOT NULL)")

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Makes the calls inside it atomic, and durable when it ends."""
        self.db.execute("BEGIN")
        yield
        self.db.execute("COMMIT")

    def get(self, key: str) -> str | None:
        row = self.db.execute("SELECT v FROM kv WHERE k = ?", (key,)).fetchone()
        return None if row is None else str(row[0])

    def put(self, key: str, value: str) -> None:
        self.db.execute("INSERT OR REPLACE INTO kv VALUES (?, ?)", (key, value))

    def delete(self, key: str) -> None:
        self.db.execute("DELETE FROM kv WHERE k = ?", (key,))

    def close(self) -> None:
        self.db.close()


def perform(store: Store, op: dict[str, Any]) -> object:
    """Performs one operation of docs/systems.md, and returns its result."""
    match op["f"]:
        case "read":
            return store.get(op["key"])
        case "write":
            store.put(op["key"], op["value"])
        case "append":
            store.put(op["key"], (store.get(op["key"]) or "") + op["value"])
        case "delete":
            store.delete(op["key"])
        case "cas":
            if store.get(op["key"]) != op["expected"]:
                return False
            store.put(op["key"], op["value"])
            return True
        case "txn":
            return [perform_step(store, *step) for step in op["value"]]
        case other:
            raise ValueError(f"unknown operation {other}")
    return None


def perform_step(store: Store, f: str, key: str, element: int | None) -> list[object]:
    """Reads a list, or appends to it."""
    elements = json.loads(store.get(key) or "[]")
    if f == "r":
        return [f, key, elements]
    store.put(key, json.dumps([*elements, element]))
    return [f, key, element]


def serve(store: Store, listener: socket.socket) -> None:
    """Answers one request at a time. A client sends its next request only after a reply."""
    received: dict[socket.socket, bytes] = {}
    while True:
        for ready in select([listener, *received], [], [])[0]:
            if ready is listener:
                received[listener.accept()[0]] = b""
                continue
            data = b""
            with suppress(ConnectionError):
                data = ready.recv(1 << 20)
            received[ready] += data
            if not data:
                del received[ready]
                ready.close()
            elif data.endswith(b"\n"):
                op, received[ready] = json.loads(received[ready]), b""
                with store.transaction():
                    reply = {"id": op["id"], "type": "ok", "value": perform(store, op)}
                with suppress(ConnectionError):
                    ready.sendall(json.dumps(reply).encode() + b"\n")


def main() -> None:
    # A clean shutdown writes too, so it is worth crashing.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    store = Store(sys.argv[3:])
    listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
    print("listening", flush=True)
    with suppress(KeyboardInterrupt):
        serve(store, listener)
    store.close()


if __name__ == "__main__":
    main()
