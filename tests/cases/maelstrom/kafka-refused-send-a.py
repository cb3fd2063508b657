#!/usr/bin/env python3
"""Broken log: every fifth send is stored, yet answered with the definite error 11."""

import collections
import json
import sys

logs, marks, sends = collections.defaultdict(list), {}, 0
for line in sys.stdin:
    m = json.loads(line)
    q = m["body"]
    r = {"type": q["type"] + "_ok"}
    if q["type"] == "send":
        sends += 1
        logs[q["key"]].append(q["msg"])
        r["offset"] = len(logs[q["key"]]) - 1
        if sends % 5 == 0:
            r = {"type": "error", "code": 11, "text": "busy"}
    elif q["type"] == "poll":
        r["msgs"] = {k: list(enumerate(logs[k]))[at:] for k, at in q["offsets"].items()}
    elif q["type"] == "commit_offsets":
        for k, at in q["offsets"].items():
            marks[k] = max(at, marks.get(k, 0))
    elif q["type"] == "list_committed_offsets":
        r["offsets"] = {k: marks[k] for k in q["keys"] if k in marks}
    print(json.dumps({"src": m["dest"], "dest": m["src"], "body": {**r, "in_reply_to": q["msg_id"]}}), flush=True)
