#!/usr/bin/env python3
"""Broken under restarts: the counter lives only in memory. Each id takes 20 ms, so a kill meets an open request."""

import itertools
import json
import sys
import time

counter = itertools.count()
for m in map(json.loads, sys.stdin):
    q, r = m["body"], {}
    if q["type"] == "generate":
        time.sleep(0.02)
        r["id"] = next(counter)
    r.update(type=q["type"] + "_ok", in_reply_to=q["msg_id"])
    print(json.dumps({"src": m["dest"], "dest": m["src"], "body": r}), flush=True)
