"""A harness client for Ordeal's HTTP API. Usage: http_client.py HOST:PORT TIMEOUT_MS READ_LEVEL"""

import json
import sys
from http.client import HTTPConnection, HTTPException
from typing import Any
from urllib.parse import quote, urlencode

ADDRESS, TIMEOUT_MS, READ_LEVEL = sys.argv[1], int(sys.argv[2]), sys.argv[3]


def perform(connection: HTTPConnection, op: dict[str, Any]) -> dict[str, Any]:
    """Sends one operation, and maps the status code to its outcome."""
    query = {"timeout": f"{TIMEOUT_MS}ms"}
    if op["f"] == "read":
        query["read-level"] = READ_LEVEL
    elif op["f"] == "append":
        query["append"] = "true"
    elif op["f"] == "cas":
        query |= {"absent": "true"} if op["expected"] is None else {"expect": op["expected"]}
    path = f"/v1/kv/{quote(op['key'], safe='')}?{urlencode(query)}"
    if op["f"] == "read":
        connection.request("GET", path)
    else:
        connection.request("PUT", path, op["value"].encode())
    response = connection.getresponse()
    if response.length is None and not response.chunked:
        # http.client takes a connection that closes within the headers for an empty body.
        raise HTTPException("closed before the end of the headers")
    body = response.read().decode()
    if op["f"] == "read" and response.status in (200, 404):
        return {"type": "ok", "value": body if response.status == 200 else None}
    if op["f"] == "cas" and response.status in (200, 412):
        return {"type": "ok", "value": response.status == 200}
    if response.status == 200:
        return {"type": "ok"}
    return {"type": "unknown" if response.status == 504 else "fail", "error": body}


def main() -> None:
    connection = HTTPConnection(ADDRESS, timeout=TIMEOUT_MS / 1000 + 0.2)
    for line in sys.stdin:
        op = json.loads(line)
        try:
            reply = perform(connection, op)
        except (OSError, HTTPException) as error:
            connection.close()
            # A refused connection carried no request.
            outcome = "fail" if isinstance(error, ConnectionRefusedError) else "unknown"
            reply = {"type": outcome, "error": str(error)}
        print(json.dumps({"id": op["id"], **reply}), flush=True)


main()
