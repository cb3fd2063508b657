"""A client of Redis Cluster. It follows MOVED, which means that the command did not run, and never retries otherwise."""

import socket
import sys
from typing import TextIO

import ordeal

IP, PORT, TIMEOUT = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]) / 1000
CAS = "if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end redis.call('SET', KEYS[1], ARGV[2]) return 1"
connections: dict[str, TextIO] = {}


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
            raise ordeal.Failed(f"connect: {error}") from error
    connection = connections[host]
    connection.write(f"*{len(args)}\r\n" + "".join(f"${len(arg)}\r\n{arg}\r\n" for arg in args))
    connection.flush()
    reply = read_line(connection)
    if reply.startswith("-MOVED") and hops:
        return call(*args, host=reply.split()[2].split(":")[0], hops=hops - 1)
    if reply.startswith("-"):
        raise ordeal.Failed(reply.split()[0])
    if reply == "$-1":
        return None
    return read_line(connection) if reply.startswith("$") else reply[1:]


class Client:
    def read(self, key: str) -> str | None:
        return call("GET", key)

    def write(self, key: str, value: str) -> None:
        call("SET", key, value)

    def append(self, key: str, value: str) -> None:
        call("APPEND", key, value)

    def cas(self, key: str, expected: str | None, value: str) -> bool:
        return call("EVAL", CAS, "1", key, expected or "", value) == "1"

    def close(self) -> None:
        connections.clear()


ordeal.serve_client(Client)
