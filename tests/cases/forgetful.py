"""A server for every workload, which forgets the given number of its last seconds when it restarts."""

import json
import os
import socketserver
import sys
import threading
import time

ADDRESS = (sys.argv[1], 4000)
FORGOTTEN_SECONDS = float(sys.argv[2])
READS = {"read", "list", "watch"}

state = {}
changes = []
lock = threading.Lock()


def transact(steps):
    results = []
    for function, key, value in steps:
        if function == "append":
            state[key] = [*state.get(key, []), value]
        elif function == "w":
            state[key] = value
        else:
            value = state.get(key)
        results.append([function, key, value])
    return results


def perform_watch(function, key, value):
    if function == "watch":
        return [[revision, new] for revision, (name, new) in enumerate(changes, 1) if name == key and revision > value]
    if function == "delete" and state.get(key) is None:
        return None
    state[key] = value
    changes.append((key, value))
    return len(changes)


def perform(request):
    function, key, value = request["f"], request.get("key"), request.get("value")
    if request.get("workload") == "watch":
        return perform_watch(function, key, value)
    match function:
        case "read":
            return state.get(key)
        case "write":
            state[key] = value
        case "append":
            state[key] = state.get(key, "") + value
        case "cas":
            is_expected = state.get(key) == request["expected"]
            if is_expected:
                state[key] = value
            return is_expected
        case "txn":
            return transact(value)
        case "add":
            state[key] = [*state.get(key, []), value]
        case "remove":
            state[key] = [name for name in state.get(key, []) if name != value]
        case "list":
            return state.get(key, [])
        case "open":
            state.setdefault(key, value)
        case "transfer":
            balances = dict(state[key])
            balances[value["from"]] -= value["amount"]
            balances[value["to"]] += value["amount"]
            if balances[value["from"]] < 0:
                raise KeyError(value["from"])
            state[key] = balances
    return None


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            request = json.loads(line)
            with lock:
                try:
                    reply = {"type": "ok", "value": perform(request)}
                except KeyError:
                    reply = {"type": "fail", "error": "refused"}
                if reply["type"] == "ok" and request["f"] not in READS:
                    print(json.dumps([time.time(), request]), file=journal, flush=True)
            self.wfile.write(json.dumps({"id": request["id"], **reply}).encode() + b"\n")


def recover():
    if not os.path.exists("journal"):
        return []
    with open("journal") as lines:
        entries = [json.loads(line) for line in lines if line.endswith("\n")]
    return [entry for entry in entries if entry[0] <= entries[-1][0] - FORGOTTEN_SECONDS]


kept = recover()
with open("journal", "w") as journal:
    for entry in kept:
        perform(entry[1])
        print(json.dumps(entry), file=journal, flush=True)
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer.daemon_threads = True
    socketserver.ThreadingTCPServer.request_queue_size = 64
    socketserver.ThreadingTCPServer(ADDRESS, Handler).serve_forever()
