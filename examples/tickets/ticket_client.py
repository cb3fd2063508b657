"""Passes each of Ordeal's operations to one node."""

import json
import socket
import sys

for line in sys.stdin:
    op = json.loads(line)
    try:
        with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=0.5) as connection:
            connection.sendall(f"{op['f']} {op['key']}\n".encode())
            answer = connection.makefile("rb").readline()
        if not answer.endswith(b"\n"):
            raise ConnectionError("closed before the end of the reply")
        reply = {"type": "ok", "value": int(answer)}
    except (OSError, ValueError) as error:
        reply = {"type": "unknown", "error": str(error)}
    print(json.dumps({"id": op["id"], **reply}), flush=True)
