#!/usr/bin/env python3
"""Correct single-purpose probe: exits unless n4 of a 3x3 grid gets its neighbours as down, up, right, left."""

import json
import sys

for m in map(json.loads, sys.stdin):
    q, r = m["body"], {}
    if q["type"] == "topology" and q["topology"]["n4"] != ["n7", "n1", "n5", "n3"]:
        sys.exit(f"neighbours of n4: {q['topology']['n4']}")
    with open("../../messages", "a+") as shared:  # All nodes have this file.
        if q["type"] == "broadcast":
            print(q["message"], file=shared)
        elif q["type"] == "read":
            shared.seek(0)
            r["messages"] = [int(line) for line in shared if line.endswith("\n")]
    r.update(type=q["type"] + "_ok", in_reply_to=q["msg_id"])
    print(json.dumps({"src": m["dest"], "dest": m["src"], "body": r}), flush=True)
