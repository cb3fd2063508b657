"""A client of Redis Cluster. It follows MOVED, which means that the command did not run, and never retries otherwise."""

import json
import socket
import sys
from typing import Any, TextIO

IP, PORT, TIMEOUT = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]) / 1000
CAS = "if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end redis.call('SET', KEYS[1], ARGV[2]) return 1"
connections: dict[str, TextIO] = {}


class Refused(Exception):
    """The command had no effect."""


def read_line(connection: TextIO) -> str:
    """Reads a whole line. No value in these workloads contains a line break."""
    text = connection.readline()
    if not text.endswith("\r\n"):
        raise ConnectionError("closed before the end of the reply")
    return text[:-2]


def call(*args: str, host: str = IP, hops: int = 2) -> str | None:
    if host not in connections:
        try:
            connections[host] = socket.create_connection((host, PORT), TIMEOUT).makefile("rw", newline="")
        except OSError as error:
            raise Refused(f"connect: {error}") from error
    connection = connections[host]
    connection.write(f"*{len(args)}\r\n" + "".join(f"${len(arg)}\r\n{arg}\r\n" for arg in args))
    connection.flush()
    reply = read_line(connection)
    if reply.startswith("-MOVED") and hops:
        return call(*args, host=reply.split()[2].split(":")[0], hops=hops - 1)
    if reply.startswith("-"):
        raise Refused(reply.split()[0])
    if reply == "$-1":
        return None
    return read_line(connection) if reply.startswith("$") else reply[1:]


def perform(op: dict[str, Any]) -> str | bool | None:
    if op["f"] == "read":
        return call("GET", op["key"])
    if op["f"] == "cas":
        return call("EVAL", CAS, "1", op["key"], op["expected"] or "", op["value"]) == "1"
    call("SET" if op["f"] == "write" else "APPEND", op["key"], op["value"])
    return None


for line in sys.stdin:
    request = json.loads(line)
    try:
        result = {"type": "ok", "value": perform(request)}
    except Refused as refusal:
        result = {"type": "fail", "error": str(refusal)}
    except OSError as failure:
        connections.clear()
        result = {"type": "unknown", "error": repr(failure)}
    print(json.dumps({"id": request["id"], **result}), flush=True)
