"""A register that forgets every write, and gives its secrets away: in its log, its data, its errors and its values.

Each secret follows a marker, by which a test tells it from the same word or number in any other place.
"""

import html
import json
import os
import socketserver
import sys
import urllib.parse

MARKER = "leak".upper() + "="
SECRETS = [os.environ["GIVEN"], os.environ["INHERITED_TOKEN"], sys.argv[2]]


def forms(secret):
    escaped = json.dumps(secret)[1:-1]
    yield from [secret, escaped, escaped.replace("&", "\\u0026"), html.escape(secret)]
    yield from [urllib.parse.quote(secret), urllib.parse.quote_plus(secret)]


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            op = json.loads(line)
            reply = {"id": op["id"], "type": "ok"}
            if op["id"] % 7 == 6:
                reply.update(type="fail", error=f"denied: {LEAKS}")
            elif op["f"] == "read":
                reply["value"] = LEAKS
            self.wfile.write(json.dumps(reply).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


LEAKS = " ".join(MARKER + secret for secret in SECRETS)
for secret in SECRETS:
    for form in forms(secret):
        print(MARKER + form, flush=True)
with open("accounts", "wb") as file:
    file.write(b"\0\xff" + LEAKS.encode())
with open("harmless", "wb") as file:
    file.write(b"\0\xff")
Server((sys.argv[1], 4000), Handler).serve_forever()
