"""Passes each of Ordeal's operations to one node."""

import json
import socket
import sys

for line in sys.stdin:
    op = json.loads(line)
    try:
        with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=0.5) as connection:
            connection.sendall(f"{op['f']} {op['key']}\n".encode())
            reply = {"type": "ok", "value": int(connection.makefile("rb").readline())}
    except (OSError, ValueError) as error:
        reply = {"type": "unknown", "error": str(error)}
    print(json.dumps({"id": op["id"], **reply}), flush=True)
