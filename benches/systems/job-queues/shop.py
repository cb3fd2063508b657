"""What the Python applications share: the job, and the web service that submits it.

An order is named by the path of its receipt. That file is on no node's disk, so it stands for the outside world.
"""

import asyncio
import logging
import sys
import time
import traceback
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

JOB_SECONDS = 0.2


def ship(receipt: str) -> None:
    time.sleep(JOB_SECONDS)
    Path(receipt).touch()


async def ship_async(receipt: str) -> None:
    await asyncio.sleep(JOB_SECONDS)
    Path(receipt).touch()


def main(submit: Callable[[str], object], work: Callable[[], object]) -> None:
    """Runs the role that the command line names: `web` or `worker`."""
    if sys.argv[1] == "web":
        serve(submit)
    else:
        logging.basicConfig(level=logging.INFO)
        work()


def serve(submit: Callable[[str], object]) -> None:
    """`POST /PATH` submits a job, and answers with 200 once the queue has accepted it."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            try:
                submit(self.path)
                self.send_response(HTTPStatus.OK)
            except Exception:  # noqa: BLE001 (each library has errors of its own)
                traceback.print_exc(limit=0)
                self.send_response(HTTPStatus.SERVICE_UNAVAILABLE)
            self.end_headers()

    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
