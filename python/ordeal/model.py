"""Turns a class or a step function into the replies of a sequential model (docs/own-models.md).

Ordeal keeps the states as JSON, and sends one with each step. So a state must come back from JSON unchanged, and a step
must leave nothing behind in this process.
"""

from __future__ import annotations

import inspect
import json
from collections import deque
from collections.abc import Callable, Iterable
from copy import deepcopy
from typing import Any, Final, NamedTuple

from .channel import encode_in_order
from .dispatch import find_method
from .errors import Failed, format_exception
from .operation import Op, Step

ANY: Final = object()
"""Returned by a method of a model to accept any result."""

Model = Callable[..., object]
Request = dict[str, Any]

STEP_HINT = "hint: write `def step(op, state=INITIAL)`, and `yield` each possible next state"


class _Extra(NamedTuple):
    """The field of a request that fills a parameter, and the word of `sees` that asks for it."""

    field: str
    seen: str | None


_EXTRAS: Final = {
    "key": _Extra("key", None),
    "process": _Extra("process", "process"),
    "invoked_ns": _Extra("invoked", "times"),
    "returned_ns": _Extra("returned", "times"),
    "fields": _Extra("fields", "fields"),
}
_SCALARS: Final = frozenset([str, int, float, bool, type(None)])


def answerer(model: Model) -> Callable[[Request], str]:
    """Returns the function that answers a request with one line of JSON."""
    if inspect.isgeneratorfunction(model):
        return _StepFunction(model).answer
    # A returned list could be one state or several.
    if inspect.isfunction(model) and "state" in inspect.signature(model).parameters:
        raise TypeError(f"{model.__name__} does not yield\n{STEP_HINT}")
    return _Class(model).answer


class _Answerer:
    """The part of the protocol that is the same for both kinds of model."""

    def __init__(self, initial: object, sees: Iterable[str | None], partition: Callable[[Op], object] | None) -> None:
        self.init = {"state": initial}
        if seen := sorted({word for word in sees if word}):
            self.init["sees"] = seen
        if partition:
            self.init["partition"] = True
        self.partition = partition

    def answer(self, request: Request) -> str:
        if request["type"] == "init":
            return encode_in_order(self.init)
        if request["type"] == "partition" and self.partition:
            parts = self.partition(Op(request["f"], request["key"], request["value"]))
            if parts is None:
                return "null"
            return encode_in_order({"parts": list(parts) if isinstance(parts, (list, tuple, set)) else [parts]})
        try:
            return self.step(request)
        except Failed as refusal:
            return encode_in_order({"refused": str(refusal)}) if str(refusal) else "null"
        except Exception as error:  # noqa: BLE001
            # Only the search knows whether an order can reach this state.
            return encode_in_order({"error": format_exception(error)})

    def step(self, request: Request) -> str:
        raise NotImplementedError


class _StepFunction(_Answerer):
    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        parameters = inspect.signature(function).parameters
        if list(parameters)[1:2] != ["state"] or parameters["state"].default is inspect.Parameter.empty:
            raise TypeError(f"the second parameter of {function.__name__} must be `state`, with a default\n{STEP_HINT}")
        self.extras = [name for name in list(parameters)[2:] if name in _EXTRAS]
        initial = json.loads(_encode_state(parameters["state"].default, "the initial state"))
        sees = ["result", *(_EXTRAS[name].seen for name in self.extras)]
        super().__init__(initial, sees, getattr(function, "partition", None))

    def step(self, request: Request) -> str:
        op = Step(request["f"], request["key"], request["value"], request["outcome"] == "ok", request["result"])
        states = self.function(op, request["state"], **{name: request[_EXTRAS[name].field] for name in self.extras})
        # Each state is encoded at once, since the function may change it before it yields again.
        return '{"states":[' + ",".join([_encode_state(state, "a state") for state in states]) + "]}"


class _Method:
    """A method of a model's class, and the parts of an operation that its parameters ask for."""

    def __init__(self, method: Callable[..., object]) -> None:
        self.method = method
        parameters = inspect.signature(method).parameters.values()
        self.extras = [parameter.name for parameter in parameters if parameter.name in _EXTRAS]
        positional = [each for each in parameters if each.kind not in (each.KEYWORD_ONLY, each.VAR_KEYWORD)]
        # The value goes to the first parameter that asks for nothing else, or else to the first one.
        receivers = [parameter for parameter in positional if parameter.name not in _EXTRAS] or positional
        self.receiver = receivers[0] if receivers else None
        self.needs_value = (
            self.receiver is not None
            and self.receiver.name not in _EXTRAS
            and self.receiver.default is self.receiver.empty
            and self.receiver.kind is not self.receiver.VAR_POSITIONAL
        )
        self.is_value_first = bool(positional) and positional[0] is self.receiver

    def call(self, request: Request) -> object:
        value = request["value"]
        extras = {name: request[_EXTRAS[name].field] for name in self.extras} if self.extras else {}
        if self.receiver is None or (value is None and not self.needs_value):
            return self.method(**extras)
        extras.pop(self.receiver.name, None)
        if self.is_value_first:
            return self.method(value, **extras)
        return self.method(**extras, **{self.receiver.name: value})


class _Class(_Answerer):
    """One instance serves all steps, and gets the attributes of each step's state."""

    def __init__(self, model: Model) -> None:
        attributes = _class_attributes(model) if inspect.isclass(model) else {}
        self.shared = {name: deepcopy(value) for name, value in attributes.items()}
        self.instance = _instantiate(model, attributes)
        self.methods: dict[str, _Method] = {}
        cls = type(self.instance)
        functions = [function for name, function in inspect.getmembers(cls, inspect.isfunction) if name[0] != "_"]
        names = {name for function in functions for name in inspect.signature(function).parameters}
        # A plain method of this name is an operation.
        is_static = isinstance(inspect.getattr_static(cls, "partition", None), (staticmethod, classmethod))
        partition = getattr(cls, "partition", None) if is_static else None
        self.encode_attributes()
        sees = [extra.seen for name, extra in _EXTRAS.items() if name in names]
        super().__init__(deepcopy(vars(self.instance)), sees, partition)

    def answer(self, request: Request) -> str:
        reply = super().answer(request)
        for name, original in self.shared.items():
            if getattr(type(self.instance), name) != original:
                raise TypeError(
                    f"{type(self.instance).__name__}.{name} was changed, but all keys and steps share it\n"
                    f"hint: set self.{name} in __init__, and change only that"
                )
        return reply

    def step(self, request: Request) -> str:
        f = request["f"]
        if f not in self.methods:
            self.methods[f] = _Method(find_method(self.instance, f, None, [] if request["value"] is None else ["value"]))
        self.instance.__dict__ = request["state"]
        result = self.methods[f].call(request)
        state = self.encode_attributes()
        if result is ANY:
            return f'{{"state":{state}}}'
        return f'{{"state":{state},"result":{encode_in_order(result)}}}'

    def encode_attributes(self) -> str:
        """Encodes each attribute once, both to check it and to send it."""
        fields = []
        for name, value in self.instance.__dict__.items():
            if type(value) in _SCALARS:
                text = encode_in_order(value)
            else:
                text = _encode_state(value, f"{type(self.instance).__name__}.{name}")
            fields.append(f"{encode_in_order(name)}:{text}")
        return "{" + ",".join(fields) + "}"


def _class_attributes(cls: type) -> dict[str, object]:
    """Returns the data in the bodies of a class and its bases, as far as a change to it can be noticed."""
    attributes = {}
    for name, value in inspect.getmembers(cls):
        is_data = type(value) in _SCALARS or isinstance(value, (list, dict, set, deque, bytearray))
        try:
            if is_data and not name.startswith("__") and deepcopy(value) == value:
                attributes[name] = value
        except TypeError:
            continue  # It holds something that cannot be copied, such as a module.
    return attributes


def _instantiate(model: Model, class_attributes: dict[str, object]) -> object:
    """Returns an instance that has its own copy of each list and dict in the body of its class."""
    if not isinstance(model, type):
        return model()
    instance: Any = model.__new__(model)  # type: ignore[call-overload]
    for name, value in class_attributes.items():
        if type(value) in (list, dict) and _is_json(value):
            setattr(instance, name, deepcopy(value))
    instance.__init__()
    return instance


def _is_json(value: object) -> bool:
    try:
        _encode_state(value, "")
    except TypeError:
        return False
    return True


def _encode_state(value: object, subject: str) -> str:
    """Returns a state as JSON. The next step gets it back from that, which must not change it."""
    text = encode_in_order(value)
    if type(value) not in _SCALARS and json.loads(text) != value:
        raise TypeError(
            f"{subject} is not JSON: {value!r:.100}\n"
            "hint: use lists instead of tuples and sets, and strings as the keys of a dict"
        )
    return text
