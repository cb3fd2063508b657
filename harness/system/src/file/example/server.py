"""A small store of strings, sets, logs and queues.

The primary logs every write; the other nodes forward requests to it.
"""

import argparse
import json
import os
import random
import socket
import socketserver
import threading
from typing import Any

# Set this to True to answer reads from a cache while the primary is unreachable.
CACHE_FALLBACK = False

Request = dict[str, Any]
Result = object  # Any JSON value.


class Primary:
    """Holds the data, and recovers it from a log after a restart."""

    def __init__(self, fsync: bool) -> None:
        self.fsync = fsync
        self.lock = threading.Lock()
        self.data: dict[str, Any] = {}
        self.log = os.fdopen(os.open("log", os.O_RDWR | os.O_CREAT, 0o644), "r+b")
        end = 0
        for line in self.log:
            if not line.endswith(b"\n") or b"\0" in line:
                break  # A torn write, which was never acknowledged.
            self.data.update(json.loads(line))
            end += len(line)
        self.log.seek(end)
        self.log.truncate()
        os.fsync(self.log)

    def execute(self, request: Request) -> Result:
        with self.lock:
            if "workload" in request:
                return self.execute_on_list(request)
            return self.execute_on_string(request)

    def execute_on_string(self, request: Request) -> Result:
        old = self.data.get(request["key"])
        if request["f"] == "read":
            return old
        if request["f"] == "cas" and old != request["expected"]:
            return False
        prefix = old if old and request["f"] == "append" else ""
        self.store(request["key"], prefix + request["value"])
        return True

    def execute_on_list(self, request: Request) -> Result:
        """A set, a log and a queue are each a list. An offset in a log is an index."""
        f, key, value = request["f"], request["key"], request["value"]
        items: list[int] = self.data.get(key, [])
        if f in ("add", "append", "enqueue"):
            self.store(key, [*items, value])
            return len(items)
        if f == "dequeue":
            # A message stays in the queue until it is acknowledged.
            return random.choice(items) if items else None
        if f == "ack":
            self.store(key, [item for item in items if item != value])
            return None
        if request["workload"] == "log":
            return list(enumerate(items))[value:]
        return items

    def store(self, key: str, value: object) -> None:
        try:
            self.log.write(json.dumps({key: value}).encode() + b"\n")
            self.log.flush()
            if self.fsync:
                os.fsync(self.log)
            self.data[key] = value
        except (OSError, MemoryError):
            os._exit(1)  # The log and the memory may now disagree.


class Proxy:
    """Forwards requests to the primary."""

    def __init__(self, primary: tuple[str, int]) -> None:
        self.primary = primary
        self.cache: dict[tuple[str, object], Result] = {}

    def execute(self, request: Request) -> Result:
        query = request["key"], request.get("value")  # A read of a log names an offset.
        try:
            with socket.create_connection(self.primary, timeout=0.1) as connection:
                connection.sendall(json.dumps(request).encode() + b"\n")
                result: Result = json.loads(connection.makefile("rb").readline())
        except (OSError, ValueError):
            if CACHE_FALLBACK and request["f"] == "read":
                return self.cache.get(query)
            raise
        if request["f"] == "read":
            self.cache[query] = result
        return result


class Handler(socketserver.StreamRequestHandler):
    """Answers one request. On any error it closes the connection without a reply."""

    def handle(self) -> None:
        try:
            request = json.loads(self.rfile.readline())
            result = role if request["f"] == "role" else node.execute(request)
            self.wfile.write(json.dumps(result).encode() + b"\n")
        except (OSError, ValueError):
            pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


parser = argparse.ArgumentParser()
parser.add_argument("--ip", required=True)
parser.add_argument("--port", required=True, type=int)
parser.add_argument("--primary", required=True)
parser.add_argument("--fsync", choices=["on", "off"], default="on")
args = parser.parse_args()

node: Primary | Proxy
if args.ip == args.primary:
    role, node = "primary", Primary(args.fsync == "on")
else:
    role, node = "proxy", Proxy((args.primary, args.port))
with Server((args.ip, args.port), Handler) as server:
    print(f"listening as {role}", flush=True)
    server.serve_forever()
