"""Checks that no ticket was handed out twice."""

import json
import sys
from typing import Any


def check() -> dict[str, Any]:
    owners: dict[tuple[str, int], int] = {}
    for op in map(json.loads, sys.stdin):
        if op["f"] == "take" and op["outcome"] == "ok":
            first = owners.setdefault((op["key"], op["result"]), op["id"])
            if first != op["id"]:
                reason = f"ticket {op['result']} of desk {op['key']} was handed out twice"
                return {"valid": False, "reason": reason, "operations": [op["id"], first]}
    return {"valid": True if owners else "unknown", "reason": f"{len(owners)} tickets, none of them twice"}


print(json.dumps(check()))
