"""Turns a class or a step function into the replies of a sequential model (docs/own-models.md)."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Optional

from .channel import encode
from .dispatch import find_method
from .errors import Failed
from .operation import Step

ANY: Final = object()
"""Returned by a method of a model to accept any result."""

Model = Callable[..., object]
Reply = Optional[dict[str, object]]

STEP_HINT = "hint: write `def step(op, state=INITIAL)`, and `yield` each possible next state"


def answerer(model: Model) -> Callable[[dict[str, Any]], Reply]:
    """Returns the function that answers a request."""
    if inspect.isgeneratorfunction(model):
        return _StepFunction(model).answer
    # A returned list could be one state or several.
    if inspect.isfunction(model) and "state" in inspect.signature(model).parameters:
        raise TypeError(f"{model.__name__} does not yield\n{STEP_HINT}")
    return partial(_answer_with_class, model)


class _StepFunction:
    def __init__(self, step: Callable[..., Any]) -> None:
        self.step = step
        parameters = inspect.signature(step).parameters
        if list(parameters)[1:2] != ["state"] or parameters["state"].default is inspect.Parameter.empty:
            raise TypeError(f"the second parameter of {step.__name__} must be `state`, with a default\n{STEP_HINT}")
        self.initial = _checked(parameters["state"].default, "the initial state")
        self.extras = [name for name in ["process"] if name in parameters]

    def answer(self, request: dict[str, Any]) -> Reply:
        if request["type"] == "init":
            return {"state": self.initial, "sees": ["result", *self.extras]}
        op = Step(request["f"], request["key"], request["value"], request["outcome"] == "ok", request["result"])
        states = self.step(op, request["state"], **{name: request[name] for name in self.extras})
        return {"states": [_checked(state, "a state") for state in states]}


def _answer_with_class(model: Model, request: dict[str, Any]) -> Reply:
    instance = model()
    if request["type"] == "init":
        return {"state": _attributes(instance)}
    vars(instance).clear()
    vars(instance).update(request["state"])
    fields = [] if request.get("value") is None else ["value"]
    try:
        result = find_method(instance, request["f"], None, fields)(*(request[field] for field in fields))
    except Failed:
        return None
    return {"state": _attributes(instance)} if result is ANY else {"state": _attributes(instance), "result": result}


def _attributes(instance: object) -> dict[str, object]:
    return {name: _checked(value, f"{type(instance).__name__}.{name}") for name, value in vars(instance).items()}


def _checked(value: object, subject: str) -> object:
    """Returns a copy of a state. The next step gets it back from JSON, which must not change it."""
    if value is None or isinstance(value, (str, int)):
        return value
    copy: object = json.loads(encode(value))
    if copy != value:
        raise TypeError(
            f"{subject} is not JSON: {value!r:.100}\n"
            "hint: use lists instead of tuples and sets, and strings as the keys of a dict"
        )
    return copy
