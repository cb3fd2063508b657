#!/usr/bin/env python3
"""Correct echo node. Every message gets a thread; init takes longer on later nodes; nodes greet each other."""

import json
import sys
import threading
import time

me, out = None, threading.Lock()


def put(dest, body):
    with out:
        print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)


def work(m):
    global me
    b = m["body"]
    if b["type"] == "init":
        time.sleep(0.3 * b["node_ids"].index(b["node_id"]))
        me = b["node_id"]
        put(m["src"], {"type": "init_ok", "in_reply_to": b["msg_id"]})
        for peer in set(b["node_ids"]) - {me}:
            put(peer, {"type": "hello"})
    elif b["type"] == "hello":
        put(m["src"], {"type": "welcome"})
    elif b["type"] == "echo":
        put(m["src"], {"type": "echo_ok", "echo": b["echo"], "in_reply_to": b["msg_id"]})


for line in sys.stdin:
    threading.Thread(target=work, args=(json.loads(line),)).start()
