"""Takes tickets at two desks, and reads both at the end."""

import json
import random
import sys

DESKS = ["a", "b"]

for line in sys.stdin:
    message = json.loads(line)
    if message["type"] == "init":
        random.seed(message["seed"])
    elif message["type"] == "next":
        function = "read" if message["read_only"] or random.random() < 0.2 else "take"
        print(json.dumps({"f": function, "key": random.choice(DESKS)}), flush=True)
    elif message["type"] == "final":
        print(json.dumps([{"f": "read", "key": desk} for desk in DESKS]), flush=True)
