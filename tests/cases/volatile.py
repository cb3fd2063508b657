"""Usage: volatile.py IP. Serves sets and keys from memory, so a restart loses all. It then logs what it had."""

import json
import pathlib
import socketserver
import sys
import threading
import time
from typing import Any

for known in pathlib.Path().glob("*.known"):
    print(f"WARN - no snapshot holds {known.stem}")
    # A line gets its time when it arrives, which must be before the first reply.
    time.sleep(0.05)
objects: dict[str, Any] = {}
lock = threading.Lock()


def answer(request: dict[str, Any]) -> Any:
    key = request["key"]
    print(f"INFO - serving {request['f']} on {key}")
    pathlib.Path(f"{key}.known").touch()
    if request["f"] == "read":
        return objects.get(key, [] if "workload" in request else None)
    if "workload" in request:
        objects[key] = [*objects.get(key, []), request["value"]]
    else:
        objects[key] = request["value"]
    return None


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            request = json.loads(line)
            with lock:
                reply = {"id": request["id"], "type": "ok", "value": answer(request)}
            self.wfile.write(json.dumps(reply).encode() + b"\n")


socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer.request_queue_size = 64
socketserver.ThreadingTCPServer((sys.argv[1], 4000), Handler).serve_forever()
