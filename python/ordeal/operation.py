"""An operation before it is sent, in a step of a model, and in a history."""

from __future__ import annotations

from typing import Any, Literal, NamedTuple


class Op(NamedTuple):
    """A request. The client's method `f` gets `key` and `value`, except those that are `None`."""

    f: str
    key: Any = None
    value: Any = None


class Step(NamedTuple):
    """An operation as a model's step function gets it. Unless it is `ok`, its result is unknown."""

    f: str
    key: Any
    value: Any
    ok: bool
    result: Any


class Fields(dict[str, Any]):
    """The other fields of an operation's lines in a file. It is hashable, so that operations can be put into a set."""

    @classmethod
    def of(cls, fields: dict[str, Any]) -> Fields:
        """Leaves out the fields for which an `Operation` has an attribute."""
        return cls({name: value for name, value in fields.items() if name not in ("error", "node", "final?")})

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self))


class Operation(NamedTuple):
    """A request and what became of it. Times count from the start of the run.

    `id` is the number that reports show, and `process` the client. A `cas` has the value `[expected, new]`. The
    `[key value]` pairs of a Jepsen file are not split. `final` marks a read after the faults.
    """

    id: int
    process: int
    f: str
    key: Any
    value: Any
    invoked_ns: int
    returned_ns: int | None = None
    outcome: Literal["ok", "fail", "unknown"] = "unknown"
    result: Any = None
    error: str | None = None
    node: str | None = None
    final: bool = False
    fields: Fields = Fields()

    @property
    def ok(self) -> bool:
        """Whether the operation was acknowledged."""
        return self.outcome == "ok"

    def precedes(self, other: Operation) -> bool:
        """Whether this operation was acknowledged before the other was invoked."""
        return self.ok and self.returned_ns is not None and self.returned_ns < other.invoked_ns
