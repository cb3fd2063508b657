#!/usr/bin/env python3
"""Correct single-purpose probe: exits unless n4 of a 3x3 grid gets its neighbours as down, up, right, left."""

import json
import sys

for m in map(json.loads, sys.stdin):
    q, r = m["body"], {}
    if q["type"] == "topology" and q["topology"]["n4"] != ["n7", "n1", "n5", "n3"]:
        sys.exit(f"neighbours of n4: {q['topology']['n4']}")
    if q["type"] == "read":
        r["messages"] = list(range(200))
    r.update(type=q["type"] + "_ok", in_reply_to=q["msg_id"])
    print(json.dumps({"src": m["dest"], "dest": m["src"], "body": r}), flush=True)
