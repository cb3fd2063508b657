"""The broker, the worker and the client of a small job queue.

The broker hands out its oldest job until that is acknowledged. The worker keeps each job back until it has the next
one, or the broker has been idle for a while. Under load it therefore always holds a job, whenever it is killed.
"""

import json
import os
import socket
import sys
import time

IDLE_SECONDS = 2


def broker() -> None:
    jobs: list[str] = []
    server = socket.create_server(("", 4000))
    while True:
        with server.accept()[0] as connection:
            try:
                verb, _, job = connection.recv(100).decode().partition(" ")
                if verb == "add":
                    jobs.append(job)
                elif verb == "ack" and job in jobs:
                    jobs.remove(job)
                connection.sendall(json.dumps(jobs[:2]).encode())
            except OSError:
                pass


def call(request: str) -> list[str]:
    with socket.create_connection(("broker1", 4000)) as connection:
        connection.sendall(request.encode())
        return list(json.loads(connection.recv(100)))


def run(job: str, bug: str) -> None:
    time.sleep(0.5 if bug == "slow" else 0)
    with open(os.environ["ORDEAL_EFFECTS"], "w" if bug == "overwrite" else "a") as effects:
        effects.write(f"{job}\n" * (2 if bug == "repeat" and job == "3" else 1))


def worker(bug: str) -> None:
    print("started", flush=True)
    held: list[str] = []
    since = time.monotonic()
    while True:
        new = [job for job in call("peek") if job not in held][:1]
        if not new and time.monotonic() - since < IDLE_SECONDS:
            time.sleep(0.01)
            continue
        if new and bug == "early-ack":
            call(f"ack {new[0]}")
        for job in held:
            run(job, bug)
            call(f"ack {job}")
            while bug == "stall":
                time.sleep(1)
        held, since = new, time.monotonic()


def client() -> None:
    for request in map(json.loads, sys.stdin):
        call(f"add {request['value']}")
        print(json.dumps({"id": request["id"], "type": "ok"}), flush=True)


{"broker": broker, "worker": worker, "client": client}[sys.argv[1]](*sys.argv[2:])
