"""Places orders and waits for their receipts, for the commands that run before and after the faults."""

import os
import sys
import time
import uuid
from http.client import HTTPConnection, HTTPException
from pathlib import Path

PATIENCE_SECONDS = float(os.environ["PATIENCE"])


def check(earlier: set[Path]) -> None:
    """Exits with an error unless a new job runs, and so do the `earlier` ones.

    Orders keep coming, as in production. The wait ends once nothing has improved for `PATIENCE_SECONDS`.
    """
    new: list[Path] = []
    problem, deadline = "", 0.0
    while True:
        if receipt := place():
            new.append(receipt)
        latest = find_problem(earlier, new)
        if not latest:
            print(f"a new job ran, and {count_missing(earlier)} of {len(earlier)} earlier ones did not")
            return
        if latest != problem:
            problem, deadline = latest, time.monotonic() + PATIENCE_SECONDS
        if time.monotonic() > deadline:
            sys.exit(problem)
        time.sleep(1)


def wait_quietly(earlier: set[Path], seconds: float) -> int:
    """Places no order, and returns how many `earlier` jobs are left once none has run for `seconds`."""
    left, deadline = count_missing(earlier), time.monotonic() + seconds
    while left and time.monotonic() < deadline:
        time.sleep(0.5)
        if (latest := count_missing(earlier)) < left:
            left, deadline = latest, time.monotonic() + seconds
    return left


def accepted() -> set[Path]:
    """Returns the receipts that the driver was promised."""
    file = Path("accepted")
    return set(map(Path, file.read_text().splitlines())) if file.exists() else set()


def place() -> Path | None:
    """Returns the receipt to expect, if the service has accepted the order."""
    receipt = Path.cwd() / f"receipt-{uuid.uuid4()}"
    connection = HTTPConnection("web1", 8000, timeout=5)
    try:
        connection.request("POST", str(receipt))
        return receipt if connection.getresponse().status == 200 else None
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()


def find_problem(earlier: set[Path], new: list[Path]) -> str | None:
    missing = count_missing(earlier)
    if not new:
        return "refused: the service accepts no job"
    if not any(receipt.exists() for receipt in new):
        return f"stuck: the worker runs no new job, and {missing} earlier ones wait"
    if missing and os.environ["MAY_LOSE"] != "true":
        return f"lost: {missing} of {len(earlier)} accepted jobs never ran, although later ones did"
    return None


def count_missing(receipts: set[Path]) -> int:
    return sum(not receipt.exists() for receipt in receipts)
