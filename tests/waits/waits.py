"""Waits in each of Python's ways at once, and prints the times as waits.c does."""

import asyncio
import contextlib
import os
import queue
import select
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

SECONDS = 2


def uptime():
    return float(Path("/proc/uptime").read_text().split()[0])


def on_socket():
    ends = socket.socketpair()
    ends[0].settimeout(SECONDS)
    ends[0].recv(1)


def measure(name, wait):
    real, own = uptime(), time.monotonic()
    with contextlib.suppress(socket.timeout, queue.Empty):
        wait()
    os.write(1, f"wait python-{name} {time.monotonic() - own} {uptime() - real}\n".encode())


WAITS = {
    "sleep": lambda: time.sleep(SECONDS),
    "event": lambda: threading.Event().wait(SECONDS),
    "queue": lambda: queue.Queue().get(timeout=SECONDS),
    "select": lambda: select.select([], [], [], SECONDS),
    "socket": on_socket,
    "asyncio": lambda: asyncio.run(asyncio.sleep(SECONDS)),
    "child": lambda: subprocess.run([sys.executable, "-Sc", f"import time; time.sleep({SECONDS})"], check=True),
}
for item in WAITS.items():
    threading.Thread(target=measure, args=item).start()
