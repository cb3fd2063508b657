#!/usr/bin/env python3
"""Legal id generator: it tells a client that its request is queued, and drops the third request."""

import json
import sys


def say(m, body):
    print(json.dumps({"src": m["dest"], "dest": m["src"], "body": body}), flush=True)


for n, m in enumerate(map(json.loads, sys.stdin)):
    q = m["body"]
    if q["type"] == "init":
        say(m, {"type": "init_ok", "in_reply_to": q["msg_id"]})
        continue
    say(m, {"type": "queued"})
    if n != 3:
        say(m, {"type": "generate_ok", "id": n, "in_reply_to": q["msg_id"]})
