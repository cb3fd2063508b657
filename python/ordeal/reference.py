"""Names a class or a function as `FILE:NAME`, so that another process can import it."""

from __future__ import annotations

import os
import sys
from functools import reduce
from importlib import import_module
from typing import Any

from .errors import Error

is_loading = False


def locate(definition: object) -> tuple[str, str]:
    """Returns the file and the qualified name of a definition."""
    name = getattr(definition, "__qualname__", "<instance>")
    module = sys.modules.get(getattr(definition, "__module__", ""))
    file = getattr(module, "__file__", None) or ""
    if not os.path.isfile(file) or _find(module, name) is not definition:
        raise Error(
            f"another process cannot import {definition!r}\n"
            "hint: pass a class or a function that is defined at the top level of a .py file"
        )
    return os.path.abspath(file), name


def split(file: str) -> tuple[str, str]:
    """Returns the directory from which a file is imported, and its module name there."""
    root, name = os.path.split(os.path.splitext(os.path.abspath(file))[0])
    names = [] if name == "__init__" else [name]
    while os.path.isfile(os.path.join(root, "__init__.py")) and root != os.sep:
        root, package = os.path.split(root)
        names.insert(0, package)
    return root, ".".join(names)


def load(reference: str) -> Any:
    """Imports the definition that `FILE:NAME` names."""
    global is_loading
    file, _, name = reference.rpartition(":")
    if not os.path.isfile(file):
        raise ImportError(f"{reference} is not of the form FILE:NAME, or the file does not exist")
    root, module_name = split(file)
    if root not in sys.path[:1]:
        sys.path.insert(0, root)
    is_loading = True
    try:
        module = import_module(module_name)
    except Error as error:
        raise ImportError(str(error)) from None
    finally:
        is_loading = False
    definition = _find(module, name)
    if definition is None:
        raise ImportError(f"importing {module_name} from {root} does not define {name}")
    return definition


def _find(module: object, name: str) -> object:
    return reduce(lambda parent, part: getattr(parent, part, None), name.split("."), module)
