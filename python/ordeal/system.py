"""Describes a system in Python, and writes its system file (docs/systems.md)."""

from __future__ import annotations

import inspect
import json
import os
import re
import site
import sys
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .errors import Error
from .model import Model
from .parameters import declared_parameters, format_scalar
from .reference import locate, split
from .store import Store
from .workload import Checker, FinalReads, Generator, OnComplete

# The built-in workloads, with the default first, and the methods that each needs.
NATIVE = {
    "mixed": "read write append cas",
    "cas": "read write cas",
    "append": "read write append",
    "register": "read write",
    "list-append": "write txn",
}
EMULATED = {"set": "read write append", **dict.fromkeys(["log", "queue", "counter", "ids", "lock"], "read write cas")}
# These are offered if the class has a method with their prefix, such as `bank_transfer`.
PREFIXED = [*EMULATED, "watch", "listing", "bank", "rw-register", "jobs"]
# Runs the words after it, whatever they contain. `env` would take a path with `=` for a variable.
EXEC = ["sh", "-c", 'exec "$@"', "sh"]
# These programs say nothing about the system that they run.
INTERPRETER = re.compile(r"(python|pypy|node|java|ruby|perl|php|sh|bash|env)[0-9.]*")


@dataclass(frozen=True)
class Workload:
    """A generator, and either a checker or a model. A model is a class, a step function, or the name of a built-in one."""

    name: str
    generator: Generator
    checker: Checker | None = None
    model: Model | str | None = None
    final_reads: FinalReads | None = None
    on_complete: OnComplete | None = None

    def __post_init__(self) -> None:
        if not isinstance(self.name, str):
            raise Error("the first argument of a Workload is its name")
        if (self.checker is None) == (self.model is None):
            raise Error(f"the workload {self.name} needs either a checker or a model")


class System:
    """The contents of a system file. Create one with `embedded` or `server`.

    Their other keyword arguments are keys of the file, such as `disk="strict"`. A table is merged into the generated
    one, and any other value replaces it. `{{ here }}` is the directory from which the class is imported.

    Classes and functions must be defined at the top level of a file. A run keeps the system file in `systems` below
    its store. An export needs the same libraries in the reader's Python, and `--include` for code above `{{ here }}`.
    """

    def __init__(self, table: Mapping[str, Any]) -> None:
        self.table = dict(table)

    @classmethod
    def embedded(cls, store: type, *, workload: Workload | None = None, **keys: Any) -> System:
        """One node that opens `store()` in its data directory."""
        table, commands = _describe(store, 0, workload, keys)
        table["features"] += ["large-values"] if "mixed" in table["workloads"] else []
        table["client"]["builtin"] = "json"
        table.update(
            max_nodes=1,
            fails_over=False,
            defaults={"clients": 4},
            ports={"client": 4000},
            ready={"log": "listening on {{ ip }}:{{ ports.client }}$"},
            process=[{"command": commands.node("store", store, table["parameters"]), "env": commands.env}],
        )
        return cls(_merge(table, keys))

    @classmethod
    def server(
        cls, command: Sequence[Any], *, port: int, client: type, workload: Workload | None = None, **keys: Any
    ) -> System:
        """Nodes that run `command` and listen on `port`, where `client(host, port, timeout_seconds)` reaches them.

        With `role`, there are only the nodes of those roles, and `command` and `port` are their defaults.
        """
        if isinstance(command, str):
            raise Error(f"the command {command!r} is a string\nhint: pass a list of words, since no shell is involved")
        table, commands = _describe(client, 3, workload, keys)
        arguments = commands.node("client", client, table["parameters"], "{{ timeout_ms }}")
        table["client"].update(command=arguments, env=commands.env)
        table.update(ports={"client": port}, process=[{"command": list(command)}])
        if table["name"] == "client":
            table["name"] = _program_name(command)
        _warn_of_inherited_port(keys.get("role"), port)
        return cls(_merge(table, keys))

    def toml(self) -> str:
        """Returns the text of the system file."""
        return "".join(f"{_toml_key(key)} = {_toml(value)}\n" for key, value in self.table.items())

    def write(self, path: str | os.PathLike[str]) -> Path:
        """Writes the system file, for commands such as `ordeal nightly --system PATH`."""
        Path(path).write_text(self.toml(), encoding="utf-8")
        return Path(path)


def command_of(role: str, definition: object) -> list[str]:
    """Returns the command that runs a model or a checker outside a system file."""
    file, name = locate(definition)
    variables = [f"{key}={value}" for key, value in _Commands(split(file)[0]).env.items()]
    return ["env", *variables, *EXEC, sys.executable, "-m", "ordeal", role, f"{file}:{name}"]


class _Commands:
    """Builds commands that import the user's code as this process did."""

    def __init__(self, here: str) -> None:
        self.here = here
        # The interpreter finds its own directories, and the loader adds that of the user's file.
        known = [Path(prefix) for prefix in (sys.base_prefix, sys.prefix)]
        known = [*(prefix / lib for prefix in known for lib in ("lib", "lib64")), *map(Path, site.getsitepackages())]
        known += [Path(site.getusersitepackages()), Path(sys.executable).parent]
        paths = dict.fromkeys(os.path.abspath(path) for path in [str(Path(__file__).parent.parent), *sys.path])
        extra = [it for it in paths if it != here and os.path.exists(it) and not any(map(Path(it).is_relative_to, known))]
        self.env = {"PYTHONPATH": os.pathsep.join(extra)} if extra else {}

    def reference(self, definition: object) -> str:
        file, name = locate(definition)
        is_near = Path(file).is_relative_to(self.here)
        return f"{{{{ here }}}}/{os.path.relpath(file, self.here)}:{name}" if is_near else f"{file}:{name}"

    def python(self, role: str, definition: object, *arguments: str) -> list[str]:
        return [sys.executable, "-m", "ordeal", role, self.reference(definition), *arguments]

    def node(self, role: str, cls: type, parameters: Mapping[str, object], *arguments: str) -> list[str]:
        assignments = [f"{name}={{{{ {name} }}}}" for name in parameters]
        return self.python(role, cls, "{{ ip }}", "{{ ports.client }}", *arguments, *assignments)

    def workload(self, workload: Workload) -> dict[str, object]:
        hooks = {"final_reads": workload.final_reads, "on_complete": workload.on_complete}
        named = [f"{name}={self.reference(hook)}" for name, hook in hooks.items() if hook]
        table: dict[str, object] = {"generator": self.python("generator", workload.generator, *named), "env": self.env}
        if workload.checker:
            table["checker"] = self.python("checker", workload.checker)
        else:
            table["model"] = workload.model if isinstance(workload.model, str) else self.python("model", workload.model)
        return table


def _describe(
    cls: type, positional: int, workload: Workload | None, keys: Mapping[str, Any]
) -> tuple[dict[str, Any], _Commands]:
    """Returns the keys that follow from a class and its methods."""
    if not isinstance(cls, type):
        raise Error(f"{cls!r} is not a class\nhint: pass the class itself, since Ordeal creates it in another process")
    if not isinstance(workload, (Workload, type(None))):
        raise Error(f"{workload!r} is not an ordeal.Workload\nhint: name a built-in workload in the call of the test")
    commands = _Commands(split(locate(cls)[0])[0])
    try:
        inspect.signature(cls).bind(*[None] * positional)
    except TypeError as error:
        raise Error(
            f"cannot create {cls.__name__}: {error}\n"
            "hint: an embedded store takes no arguments, and the client of a System.server takes (host, port, timeout)"
        ) from None
    methods = {name for name in dir(cls) if callable(getattr(cls, name))}
    if issubclass(cls, Store):
        methods -= {name for name in ("read", "write") if getattr(cls, name) is getattr(Store, name)}
        methods -= {"txn"} if cls.txn is Store.txn and "transaction" not in methods else set()
    native = [name for name, needs in NATIVE.items() if methods.issuperset(needs.split())]
    native += ["rw-register"] if issubclass(cls, Store) and "list-append" in native else []
    native += [it for it in PREFIXED if any(name.startswith(it.replace("-", "_") + "_") for name in methods)]
    # In a client of other workloads, `submit` may be a helper.
    native += ["jobs"] if not native and "submit" in methods else []
    emulated = [name for name, needs in EMULATED.items() if name not in native and methods.issuperset(needs.split())]
    if workload:
        native, emulated = [workload.name], []
    elif not native and "workloads" not in keys:
        raise Error(
            f"{cls.__name__} has the methods of no built-in workload\n"
            "hint: define read(self, key) and write(self, key, value), or pass a workload of your own"
        )
    table = {
        "name": _slug(cls.__name__),
        "here": commands.here,
        "workloads": list(dict.fromkeys(native + emulated)),
        "features": ["write-once", *({"delete"} & methods)] if "mixed" in native else [],
        "parameters": {
            name: [format_scalar(value), format_scalar(not value)] if isinstance(value, bool) else format_scalar(value)
            for name, value in declared_parameters(cls, positional).items()
        },
        "client": {"emulate": emulated},
        "workload": {workload.name: commands.workload(workload)} if workload else {},
    }
    return table, commands


def _slug(name: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", name.lower()).strip("-") or "system"


def _program_name(command: Sequence[Any]) -> str:
    """Returns the name of the program, script or module that a command runs."""
    for word in command:
        name = os.path.basename(word) if isinstance(word, (str, os.PathLike)) else ""
        if re.fullmatch(r"\w[\w.-]*", name) and not INTERPRETER.fullmatch(name):
            return _slug(re.sub(r"\.(py|js|jar|rb|pl|php|sh)$", "", name))
    return "system"


def _warn_of_inherited_port(roles: object, port: int) -> None:
    """A role that runs another program probably does not listen on the port, but clients would be sent there."""
    tables = [role for role in roles if isinstance(role, Mapping)] if isinstance(roles, (list, tuple)) else []
    for role in tables:
        if len(tables) > 1 and {"process", "image"} & set(role) and "ports" not in role and not role.get("once"):
            warnings.warn(
                f"the role {role.get('name')} has its own program, but inherits the client port {port}\n"
                f'hint: give it "ports": {{}} if it serves no clients, and otherwise "ports": {{"client": {port}}}',
                stacklevel=3,
            )


def _merge(table: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    merged = dict(table)
    for key, value in changes.items():
        # The keys of a probe exclude each other.
        is_table = isinstance(value, Mapping) and isinstance(table.get(key), Mapping) and key != "ready"
        merged[key] = _merge(table[key], value) if is_table else value
    return merged


def _toml(value: object) -> str:
    if isinstance(value, (str, os.PathLike)):
        return json.dumps(os.fspath(value), ensure_ascii=False).replace("\x7f", "\\u007f")
    if isinstance(value, (int, float)):
        return format_scalar(value)
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_toml_key(key)} = {_toml(each)}" for key, each in value.items()) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + ", ".join(map(_toml, value)) + "]"
    raise Error(f"a system file cannot hold {value!r}")


def _toml_key(key: str) -> str:
    return key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else _toml(key)
