"""Usage: volatile.py IP. Serves sets and keys from memory, so a restart loses all. It then logs what it cannot find."""

import json
import pathlib
import socketserver
import sys
import threading
from typing import Any

marker = pathlib.Path("started")
has_restarted = marker.exists()
marker.touch()
objects: dict[str, Any] = {}
lock = threading.Lock()


def answer(request: dict[str, Any]) -> Any:
    key = request["key"]
    print(f"INFO - serving {request['f']} on {key}")
    if has_restarted and key not in objects:
        print(f"WARN - no snapshot holds {key}")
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
