"""Runs a class as an external client (docs/workloads.md)."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from typing import Any

from .channel import channel
from .dispatch import answer, close, error_reply
from .errors import Failed, Unknown, log_exception

# These mean that the client is wrong, and not that a request went unanswered.
MISTAKES = (
    AssertionError, AttributeError, ImportError, LookupError, NameError, NotImplementedError, SyntaxError, TypeError,
)
BUG = "the Python client has a bug"


def serve_client(connect: Callable[[], object]) -> None:
    """Answers Ordeal's requests with the methods of the object that `connect` returns.

    After an unknown outcome, the object is closed and replaced, so that a late reply cannot answer the next request.
    A programming mistake, which is an exception in `MISTAKES`, ends the run. If a library raises one of those under
    faults, catch it and raise `Unknown`. Any other exception is an unknown outcome, or in `connect` a failure.
    """
    requests, session = channel(), _Session(connect)
    for request in requests:
        try:
            requests.send(session.answer(request))
        except MISTAKES as error:
            log_exception(error)
            # Ordeal restarts a client that exits, whereas a malformed reply ends the run and shows the log.
            requests.send(BUG)
            sys.exit(1)
    session.disconnect()


class _Session:
    """A client that connects on demand."""

    def __init__(self, connect: Callable[[], object]) -> None:
        self.connect = connect
        self.client: object = None
        self.logged: set[type] = set()

    def answer(self, request: Mapping[str, Any]) -> dict[str, object]:
        try:
            if self.client is None:
                self.client = self.connect()
            reply = answer(self.client, request)
        except MISTAKES:
            raise
        except Exception as error:  # noqa: BLE001
            self.log(error)
            # Without a client, nothing was sent.
            reply = error_reply(request, "fail" if self.client is None else "unknown", error)
        if reply["type"] == "unknown":
            self.disconnect()
        return reply

    def disconnect(self) -> None:
        client, self.client = self.client, None
        try:
            close(client)
        except Exception as error:  # noqa: BLE001
            self.log(error)

    def log(self, error: Exception) -> None:
        """Logs the first exception of each type. Network errors are expected, and the history has their text."""
        if type(error) not in self.logged and not isinstance(error, (ConnectionError, TimeoutError, Failed, Unknown)):
            self.logged.add(type(error))
            log_exception(error)
