"""JSON lines between Ordeal and a process that it started."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator
from functools import cache
from typing import Any


class Channel:
    """Takes stdin and stdout for itself. Whatever other code or a child process prints goes to stderr."""

    def __init__(self) -> None:
        self._input, self._output = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), 0)
        os.dup2(2, 1)
        # Only now, so that what was printed earlier and is still buffered goes to stderr too.
        sys.stdout.flush()
        sys.stdout = sys.stderr

    def __iter__(self) -> Iterator[Any]:
        # Ordeal writes UTF-8. Guessing the encoding of each line would slow down the steps of a model.
        return (json.loads(line.decode()) for line in self._input)

    def send(self, message: object) -> None:
        self._output.write(encode(message))
        self._output.flush()


@cache
def channel() -> Channel:
    """Returns the channel of this process."""
    return Channel()


def encode(message: object) -> bytes:
    """Returns one line. Equal messages give equal lines."""
    try:
        return _ENCODER.encode(message).encode() + b"\n"
    except (TypeError, ValueError) as error:
        raise TypeError(f"cannot send {message!r:.200} as JSON: {error}") from None


def _plain(value: object) -> object:
    if isinstance(value, (bytes, bytearray, memoryview)):
        # Clients write only text, so the checker reports other bytes as a value that was never written.
        return bytes(value).decode(errors="replace")
    if isinstance(value, (set, frozenset)):
        return sorted(value)
    raise TypeError(f"it has a value of type {type(value).__name__}")


_ENCODER = json.JSONEncoder(default=_plain, sort_keys=True, allow_nan=False)
