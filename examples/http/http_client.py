"""A harness client for Ordeal's HTTP API. Usage: http_client.py HOST:PORT TIMEOUT_MS READ_LEVEL"""

from __future__ import annotations

import sys
from http.client import HTTPConnection, HTTPException
from urllib.parse import quote, urlencode

import ordeal

ADDRESS, TIMEOUT_MS, READ_LEVEL = sys.argv[1], int(sys.argv[2]), sys.argv[3]
TIMEOUT = {"timeout": f"{TIMEOUT_MS}ms"}


class Client(HTTPConnection):
    def __init__(self) -> None:
        super().__init__(ADDRESS, timeout=TIMEOUT_MS / 1000 + 0.2)
        self.connect()

    def read(self, key: str) -> str | None:
        return self.call("GET", key, {"read-level": READ_LEVEL}, negative=404)

    def write(self, key: str, value: str) -> None:
        self.call("PUT", key, {}, value)

    def append(self, key: str, value: str) -> None:
        self.call("PUT", key, {"append": "true"}, value)

    def cas(self, key: str, expected: str | None, value: str) -> bool:
        condition = {"absent": "true"} if expected is None else {"expect": expected}
        return self.call("PUT", key, condition, value, negative=412) is not None

    def call(self, method: str, key: str, query: dict[str, str], value: str = "", negative: int = 0) -> str | None:
        """Returns the body, or None if the status is `negative`. Maps any other status to its outcome."""
        path = f"/v1/kv/{quote(key, safe='')}?{urlencode(query | TIMEOUT)}"
        self.request(method, path, value.encode() or None)
        response = self.getresponse()
        if response.length is None and not response.chunked:
            # http.client takes a connection that closes within the headers for an empty body.
            raise HTTPException("closed before the end of the headers")
        body = response.read().decode()
        if response.status not in (200, negative):
            raise ordeal.Unknown(body) if response.status == 504 else ordeal.Failed(body)
        return body if response.status == 200 else None


ordeal.serve_client(Client)
