"""A payment service. `POST /charges/ORDER` charges an order, and `GET /charges` counts the charges of each.

It retries a statement whose connection has failed. If only the reply was lost, that charges the order again, unless the
service runs with --idempotent.
"""

import json
import queue
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import psycopg2  # type: ignore[import-not-found, import-untyped, unused-ignore]

ATTEMPTS = 20
KEY = "PRIMARY KEY" if "--idempotent" in sys.argv else ""
idle: queue.SimpleQueue[Any] = queue.SimpleQueue()


def connect() -> Any:
    with suppress(queue.Empty):
        return idle.get_nowait()
    connection = psycopg2.connect(connect_timeout=2, tcp_user_timeout=200)
    connection.autocommit = True
    return connection


def execute(statement: str, *values: str) -> list[Any]:
    for _ in range(ATTEMPTS):
        try:
            connection = connect()
            cursor = connection.cursor()
            cursor.execute(statement, values)
        except psycopg2.OperationalError as error:
            print("retrying after:", str(error).splitlines()[0], flush=True)
            time.sleep(0.2)
            continue
        rows = cursor.fetchall() if cursor.description else []
        idle.put(connection)
        return rows
    raise ConnectionError("the database is unavailable")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.answer("INSERT INTO charges VALUES (%s) ON CONFLICT DO NOTHING", self.path.removeprefix("/charges/"))

    def do_GET(self) -> None:
        self.answer("SELECT order_id, count(*) FROM charges GROUP BY order_id")

    def answer(self, statement: str, *values: str) -> None:
        with suppress(ConnectionError):
            body = json.dumps(dict(execute(statement, *values))).encode()
            self.send_response_only(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)


if "--create" in sys.argv:
    execute(f"CREATE TABLE charges (order_id text {KEY})")
ThreadingHTTPServer(("", 8000), Handler).serve_forever()
