"""Replicas that apply one shared log. With a bug, the second start of a node goes wrong, and the third repairs it.

After a `crash`, the third start is stuck instead.
"""

import fcntl
import json
import os
import socket
import sys
import threading
from pathlib import Path

ip, shared_log, bug = sys.argv[1:]
with open("starts", "a") as starts:
    if starts.tell() == 2 and bug == "crash":
        bug = "stuck"
    elif starts.tell() != 1:
        bug = "none"
    starts.write("x")
data = {}
lock = threading.Lock()
log = Path(shared_log).open("a+b")  # noqa: SIM115
applied = os.path.getsize(shared_log) if bug == "gap" else 0


def perform(op):
    global applied
    if op["f"] == "write":
        log.write(json.dumps([op["key"], op["value"]]).encode() + b"\n")
        log.flush()
    log.seek(applied)
    data.update(json.loads(line) for line in log)
    applied = log.tell()
    return data.get(op["key"]) if op["f"] == "read" else None


def serve(connection):
    for line in connection.makefile():
        if bug == "crash":
            os._exit(1)
        op = json.loads(line)
        reply = {"id": op.get("id"), "type": "fail", "error": "stuck"}
        if bug != "stuck":
            with lock:
                fcntl.flock(log, fcntl.LOCK_EX)
                reply = {"id": op.get("id"), "type": "ok", "value": perform(op)}
                fcntl.flock(log, fcntl.LOCK_UN)
        connection.sendall(json.dumps(reply).encode() + b"\n")


listener = socket.create_server((ip, 4000))
while True:
    threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()
