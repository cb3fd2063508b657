"""Reads the charges from the service."""

import json
import os
import time
from http.client import HTTPException
from urllib.request import ProxyHandler, build_opener


def charges(attempts: int) -> dict[str, int] | None:
    """Returns the number of charges of each order, unless the service does not answer."""
    for _ in range(attempts):
        try:
            with build_opener(ProxyHandler({})).open(f"{os.environ['PAYMENTS_URL']}/charges", timeout=5) as reply:
                return dict(json.load(reply))
        except (OSError, HTTPException):
            time.sleep(0.5)
    return None
