"""The generator, the client, the checker and the model of a workload whose operations carry secrets."""

import json
import os
import sys

SECRETS = [os.environ["PASSWORD"], int(os.environ["PIN"])]


def generator(request):
    replies = {"next": {"f": "login", "value": SECRETS}, "final": []}
    return replies.get(request["type"])


def client(request):
    return {"id": request["id"], "type": "ok", "value": request["value"][::-1]}


def model(request):
    if request["type"] == "init":
        return {"state": 0}
    return {"state": 0, "result": SECRETS[::-1] if request["value"] == SECRETS else "denied"}


requests = map(json.loads, sys.stdin)
if sys.argv[1] == "checker":
    print(json.dumps({"valid": all(op["value"] == SECRETS for op in requests)}))
else:
    for reply in map(globals()[sys.argv[1]], requests):
        if reply is not None:
            print(json.dumps(reply))
