"""The arguments of a constructor that have defaults are the parameters of its system, which `--set` can change."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Union

Scalar = Union[str, int, float, bool]


def declared_parameters(cls: type, skip: int = 0) -> dict[str, Scalar]:
    """Returns the arguments after the first `skip` whose default is a string, a number or a boolean."""
    # `inspect` would slow down each start of a store.
    init = getattr(cls, "__init__")  # noqa: B009
    if not hasattr(init, "__code__"):
        return {}
    names = init.__code__.co_varnames[1 + skip : init.__code__.co_argcount]
    defaults = {**dict(zip(reversed(names), reversed(init.__defaults__ or ()))), **(init.__kwdefaults__ or {})}
    return {name: value for name, value in defaults.items() if isinstance(value, (str, int, float))}


def parse_parameters(cls: type, texts: Mapping[str, str]) -> dict[str, Scalar]:
    """Converts each text to the type of the argument's default."""
    defaults = declared_parameters(cls)
    values: dict[str, Scalar] = {}
    for name, text in texts.items():
        kind = type(defaults.get(name, ""))
        try:
            values[name] = {"true": True, "false": False}[text.lower()] if kind is bool else kind(text)
        except (KeyError, ValueError):
            raise TypeError(f"the parameter {name} of {cls.__name__} takes a {kind.__name__}, not {text!r}") from None
    return values


def format_scalar(value: object) -> str:
    """Spells a value as Ordeal's flags and system files do."""
    return str(value).lower() if isinstance(value, bool) else str(value)
