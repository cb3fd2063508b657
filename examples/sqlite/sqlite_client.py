"""Forwards Ordeal's operations to sqlite_server.py. It needs no change for another library.

Usage: sqlite_client.py IP PORT TIMEOUT_MS
"""

import json
import socket
import sys


def perform(request: str) -> dict[str, object]:
    """Sends one operation, and returns its outcome. A write is never retried."""
    with socket.socket() as connection:
        connection.settimeout(int(sys.argv[3]) / 1000)
        try:
            connection.connect((sys.argv[1], int(sys.argv[2])))
        except OSError as error:
            # Nothing was sent, so the operation cannot have happened.
            return {"type": "fail", "error": str(error)}
        try:
            connection.sendall(request.encode())
            with connection.makefile("rb") as replies:
                return {"type": "ok", "value": json.loads(replies.readline())}
        except (OSError, ValueError) as error:
            return {"type": "unknown", "error": str(error)}


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps({"id": json.loads(line)["id"], **perform(line)}), flush=True)
