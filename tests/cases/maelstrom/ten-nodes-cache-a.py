#!/usr/bin/env python3
"""Broken register: a proxy for lin-kv that serves reads from the last value that it wrote itself."""

import json
import sys

cache, waiting, serial = {}, {}, 0


def put(src, dest, body):
    print(json.dumps({"src": src, "dest": dest, "body": body}), flush=True)


for line in sys.stdin:
    m = json.loads(line)
    b, me = m["body"], m["dest"]
    if m["src"] == "lin-kv":
        client, q = waiting.pop(b["in_reply_to"])
        if b["type"] in ("write_ok", "cas_ok"):
            cache[q["key"]] = q.get("to", q.get("value"))
        put(me, client, {**b, "in_reply_to": q["msg_id"]})
    elif b["type"] == "init":
        put(me, m["src"], {"type": "init_ok", "in_reply_to": b["msg_id"]})
    elif b["type"] == "read" and b["key"] in cache:
        put(me, m["src"], {"type": "read_ok", "value": cache[b["key"]], "in_reply_to": b["msg_id"]})
    else:
        serial += 1
        waiting[serial] = m["src"], b
        put(me, "lin-kv", {**b, "msg_id": serial})
