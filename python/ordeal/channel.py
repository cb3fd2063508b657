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
        # A history may hold integers of any length.
        if hasattr(sys, "set_int_max_str_digits"):
            sys.set_int_max_str_digits(0)

    def __iter__(self) -> Iterator[Any]:
        # Ordeal writes UTF-8 without padding. The checks of `json.loads` would slow down the steps of a model.
        decode = json.JSONDecoder().raw_decode
        return (decode(line.decode())[0] for line in self._input)

    def send(self, message: object) -> None:
        self._output.write(encode(message))
        self._output.flush()

    def send_line(self, line: str) -> None:
        """Sends a message that is already JSON."""
        self._output.write(line.encode() + b"\n")
        self._output.flush()


@cache
def channel() -> Channel:
    """Returns the channel of this process."""
    return Channel()


def encode(message: object) -> bytes:
    """Returns one line. Equal messages give equal lines."""
    return _encode(_SORTING_ENCODER, message).encode() + b"\n"


def encode_in_order(value: object) -> str:
    """Returns compact JSON, in which each dict keeps its order."""
    # For anything but a string, the encoder takes longer to start than a model takes for a typical step.
    if type(value) is str:
        return _ORDERED_ENCODER.encode(value)
    if type(value) is int:
        return str(value)
    if type(value) is bool:
        return "true" if value else "false"
    if value is None:
        return "null"
    return _encode(_ORDERED_ENCODER, value)


def _encode(encoder: json.JSONEncoder, value: object) -> str:
    try:
        return encoder.encode(value)
    except (TypeError, ValueError) as error:
        raise TypeError(f"cannot send {value!r:.200} as JSON: {error}") from None


def _plain(value: object) -> object:
    if isinstance(value, (bytes, bytearray, memoryview)):
        # Clients write only text, so the checker reports other bytes as a value that was never written.
        return bytes(value).decode(errors="replace")
    if isinstance(value, (set, frozenset)):
        return sorted(value)
    raise TypeError(f"it has a value of type {type(value).__name__}")


_ORDERED_ENCODER = json.JSONEncoder(default=_plain, separators=(",", ":"), allow_nan=False)
_SORTING_ENCODER = json.JSONEncoder(default=_plain, sort_keys=True, allow_nan=False)
