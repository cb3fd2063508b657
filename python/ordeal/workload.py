"""Runs the generator, the checker or the sequential model of a workload (docs/workloads.md)."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import count
from random import Random
from typing import Any

from .channel import Channel, channel
from .errors import Unknown, Violation, log_exception
from .model import ANY, Model, answerer
from .operation import Fields, Op, Operation

__all__ = ["ANY", "Context", "serve_checker", "serve_generator", "serve_model"]


class Context:
    """What a generator knows. There is one for the whole run."""

    def __init__(self, seed: int, clients: int, nodes: int, keys: int) -> None:
        self.random = Random(seed)
        self.clients, self.nodes, self.keys = clients, nodes, keys
        self.client = 0
        """The client that will send the operation."""
        self.read_only = False
        """Whether that client should only read."""
        self._numbers = count(1)

    def unique(self) -> int:
        """Returns 1, 2, 3 and so on."""
        return next(self._numbers)


Generator = Callable[[Context], Op]
FinalReads = Callable[[Context], Iterable[Op]]
OnComplete = Callable[[Op, str, Any], object]
Checker = Callable[[list[Operation]], object]


def serve_generator(
    generator: Generator, final_reads: FinalReads | None = None, on_complete: OnComplete | None = None
) -> None:
    """Calls `generator` for each operation, and `on_complete` with each one's request, outcome and result."""
    with _serving() as messages:
        for message in messages:
            if message["type"] == "init":
                context = Context(message["seed"], message["clients"], message["nodes"], message["keys"])
            elif message["type"] == "next":
                context.client, context.read_only = message["client"], bool(message.get("read_only"))
                messages.send(_request(generator(context)))
            elif message["type"] == "final":
                messages.send([_request(op) for op in (final_reads(context) if final_reads else [])])
            elif message["type"] == "complete" and on_complete:
                on_complete(Op(message["f"], message["key"], message["value"]), message["outcome"], message["result"])


def serve_checker(checker: Checker) -> None:
    """Calls `checker` with the history. It returns nothing, or raises `Violation`, `AssertionError` or `Unknown`."""
    with _serving() as lines:
        history = [_operation(line) for line in lines]
        try:
            returned = checker(history)
        except Violation as error:
            lines.send({"valid": False, "reason": str(error), "operations": [op.id for op in error.operations]})
        except AssertionError as error:
            lines.send({"valid": False, "reason": str(error) or _failed_assertion(error)})
        except Unknown as error:
            lines.send({"valid": "unknown", "reason": str(error)})
        else:
            # False or a message is probably meant as a violation, and must not pass.
            if returned is not None:
                raise TypeError(f"the checker returned {returned!r:.100}\nhint: return nothing, or raise ordeal.Violation")
            lines.send({"valid": True})


def serve_model(model: Model) -> None:
    """Answers the linearizability search with a model of one key (docs/own-models.md).

    The attributes of a class are the state. Each method gets the operation's value, if it has one, and returns the
    expected result or `ANY`. It raises `Failed` if the operation cannot take effect in this state.

    A generator function `step(op, state=INITIAL)` gets a `Step` with its result, and yields every possible next state.
    """
    with _serving() as messages:
        answer = answerer(model)
        for message in messages:
            messages.send_line(answer(message))


@contextmanager
def _serving() -> Iterator[Channel]:
    try:
        yield channel()
    except Exception as error:  # noqa: BLE001
        log_exception(error)
        sys.exit(1)


def _request(op: object) -> dict[str, Any]:
    if not isinstance(op, Op):
        raise TypeError(f'expected an operation, not {op!r:.100}\nhint: return one like ordeal.Op("read", "k1")')
    return op._asdict()


def _operation(line: dict[str, Any]) -> Operation:
    line.update(invoked_ns=line["invoked"], returned_ns=line["returned"], fields=Fields.of(line.get("fields", {})))
    return Operation._make(line[field] for field in Operation._fields)


def _failed_assertion(error: AssertionError) -> str:
    import traceback

    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"`{frame.line}` failed in {frame.name}"
