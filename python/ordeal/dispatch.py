"""Turns a request of the client protocol into a method call."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import nullcontext
from typing import Any

from .errors import Failed, Unknown


def perform(target: object, request: Mapping[str, Any]) -> object:
    """Calls the method of `target` for a request, inside its `transaction()` if it has one, and returns the result.

    The result must be JSON, except that bytes become text and a set becomes a list. An integer that needs more than
    64 bits ends the run, so return it as a string.
    """
    f, workload = request["f"], request.get("workload")
    if f == "txn":
        fields = ["value"]
    elif workload is None:
        fields = [field for field in ("key", "expected", "value") if field in request]
    else:
        fields = [field for field in ("key", "value") if request.get(field) is not None]
    method = find_method(target, f, workload, fields)
    with getattr(target, "_ordeal_operation", nullcontext)(f), getattr(target, "transaction", nullcontext)():
        result = method(*(request[field] for field in fields))
    name = f"{type(target).__name__}.{f}"
    if hasattr(result, "__await__"):
        raise TypeError(f"{name} is asynchronous\nhint: make it a plain method that runs an event loop")
    if workload is None:
        if f in ("write", "append", "delete"):
            return None
        if f == "read" and not isinstance(result, (str, bytes, bytearray, memoryview, type(None))):
            raise TypeError(f"{name} returned {result!r:.100}\nhint: return the string, or None if the key is absent")
        if f == "cas" and not isinstance(result, bool):
            raise TypeError(f"{name} returned {result!r:.100}\nhint: return True if it set the key, and otherwise False")
    return result


def answer(target: object, request: Mapping[str, Any]) -> dict[str, object]:
    """Returns the reply to a request. Exceptions other than `Failed` and `Unknown` are left to the caller."""
    try:
        return {"id": request["id"], "type": "ok", "value": perform(target, request)}
    except (Failed, Unknown) as error:
        return error_reply(request, "fail" if isinstance(error, Failed) else "unknown", error)


def error_reply(request: Mapping[str, Any], outcome: str, error: Exception) -> dict[str, object]:
    name, text = type(error).__name__, str(error).strip().partition("\n")[0]
    is_own = isinstance(error, (Failed, Unknown))
    return {"id": request["id"], "type": outcome, "error": name if not text else text if is_own else f"{name}: {text}"}


def find_method(target: object, f: str, workload: str | None, fields: list[str]) -> Callable[..., object]:
    """Prefers `WORKLOAD_f` to `f`, since workloads use the same names for different operations."""
    names = [name.replace("-", "_") for name in ([f"{workload}_{f}", f] if workload else [f])]
    for name in names:
        method: Callable[..., object] | None = getattr(target, name, None)
        if method is not None:
            return method
    raise NotImplementedError(
        f"{type(target).__name__} has no method for the operation {f!r}\n"
        f"hint: add `def {names[-1]}({', '.join(['self', *fields])})`, or choose another workload"
    )


def close(target: object) -> None:
    """Calls `close()` if there is such a method."""
    getattr(target, "close", lambda: None)()
