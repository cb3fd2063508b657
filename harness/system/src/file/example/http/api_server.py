"""A small key-value store with an HTTP API. Usage: server.py IP PORT PRIMARY_IP full|off

The primary keeps the data in SQLite, and the other nodes forward requests to it.
"""

import json
import os
import sqlite3
import sys
import threading
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

IP, PORT, PRIMARY, SYNC = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4]

lock = threading.Lock()
db = sqlite3.connect("data.db", isolation_level=None, check_same_thread=False)
db.execute(f"PRAGMA synchronous={SYNC}")
db.execute("PRAGMA locking_mode=EXCLUSIVE")
db.execute("PRAGMA journal_mode=WAL")
db.execute("CREATE TABLE IF NOT EXISTS kv (key TEXT PRIMARY KEY, value TEXT)")


def execute(method: str, key: str, body: bytes) -> tuple[int, str]:
    with lock:
        try:
            row = db.execute("SELECT value FROM kv WHERE key = ?", (key,)).fetchone()
            if method == "GET":
                return (200, row[0]) if row else (404, "no such key")
            change = json.loads(body)
            if "expected" in change and change["expected"] != (row and row[0]):
                return 412, "the value differs"
            db.execute("INSERT OR REPLACE INTO kv VALUES (?, ?)", (key, change["value"]))
            return 200, ""
        except (sqlite3.Error, MemoryError):
            os._exit(1)  # A write that has failed may still be on the disk.


def forward(method: str, path: str, body: bytes) -> tuple[int, str]:
    with closing(HTTPConnection(PRIMARY, PORT, timeout=0.5)) as primary:
        try:
            primary.connect()
        except OSError:
            return 503, "the primary is unreachable"
        try:
            primary.request(method, path, body)
            reply = primary.getresponse()
            if reply.length is not None:
                return reply.status, reply.read().decode()
        except (OSError, HTTPException):
            pass
        return 504, "no complete reply from the primary"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/status":
            status, text = 200, "primary" if IP == PRIMARY else "proxy"
        elif IP == PRIMARY:
            status, text = execute(self.command, self.path, body)
        else:
            status, text = forward(self.command, self.path, body)
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())

    do_PUT = do_GET


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, request: object, client_address: object) -> None:
        print(f"a request ended early: {sys.exc_info()[1]!r}", flush=True)


Server((IP, PORT), Handler).serve_forever()
