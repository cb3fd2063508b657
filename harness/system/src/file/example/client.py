"""An Ordeal client: reads one operation per line from stdin and prints one reply per line.

    {"id": 1, "f": "write", "key": "k0", "value": "a"}  ->  {"id": 1, "type": "ok"}
    {"id": 2, "f": "read", "key": "k0"}                 ->  {"id": 2, "type": "ok", "value": "a"}

The value of an absent key is null. To test another system, change `perform`. Never retry a write there, and keep
error texts short, since reports group by them.
"""

import json
import socket
import sys
from typing import Any

ADDRESS = (sys.argv[1], int(sys.argv[2]))
TIMEOUT = int(sys.argv[3]) / 1000


def perform(op: dict[str, Any]) -> dict[str, Any]:
    """Performs an operation of any workload, and returns its outcome."""
    try:
        connection = socket.create_connection(ADDRESS, TIMEOUT)
    except OSError as error:
        # Nothing was sent, so the operation cannot have happened.
        return {"type": "fail", "error": str(error)}
    try:
        with connection, connection.makefile("rb") as replies:
            connection.sendall(json.dumps(op).encode() + b"\n")
            reply = replies.readline()
            if not reply.endswith(b"\n"):
                raise ConnectionError("closed before the end of the reply")
            return {"type": "ok", "value": json.loads(reply)}
    except (OSError, ValueError) as error:
        # The server may have applied the operation, or may still do so.
        return {"type": "unknown", "error": str(error)}


for line in sys.stdin:
    request = json.loads(line)
    print(json.dumps({"id": request["id"], **perform(request)}), flush=True)
