#!/usr/bin/env python3
"""Correct echo node, for the command-line cases."""

import json
import sys

for m in map(json.loads, sys.stdin):
    q = m["body"]
    r = {"type": q["type"] + "_ok", "in_reply_to": q["msg_id"], **{k: q[k] for k in q if k == "echo"}}
    print(json.dumps({"src": m["dest"], "dest": m["src"], "body": r}), flush=True)
