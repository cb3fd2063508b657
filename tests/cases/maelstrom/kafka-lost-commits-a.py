#!/usr/bin/env python3
"""Broken log: commits of offsets are acknowledged, and none is stored."""

import collections
import json
import sys

logs = collections.defaultdict(list)
for line in sys.stdin:
    message = json.loads(line)
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
    if request["type"] == "send":
        logs[request["key"]].append(request["msg"])
        reply["offset"] = len(logs[request["key"]]) - 1
    elif request["type"] == "poll":
        reply["msgs"] = {key: list(enumerate(logs[key]))[at:] for key, at in request["offsets"].items()}
    elif request["type"] == "list_committed_offsets":
        reply["offsets"] = {}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
