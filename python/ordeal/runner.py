"""Starts a run, a crash test or a check. Keyword arguments are the flags of the command, with `_` for `-`."""

from __future__ import annotations

import hashlib
import json
import os
import shlex
import tempfile
import warnings
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Union

from .binary import error_text, execute
from .errors import Error
from .model import Model
from .parameters import Scalar, format_scalar
from .result import CheckResult, Result
from .system import EXEC, System, command_of
from .workload import Checker

Target = Union[System, type, str, "os.PathLike[str]", None]
Flag = Union[Scalar, "os.PathLike[str]", Sequence[str], None]

DURATIONS = {"time", "op_timeout", "failover", "audit_time", "check_time", "recovery_timeout", "timeout"}
# The others take a list as one argument with commas.
REPEATED = {"set", "node_arg", "require", "key"}
# The others take `=false`.
SWITCHES = {"fail_fast", "skip_first_start", "stop_at_violation", "pcap", "verbose", "strict", "negative_balances"}
# These print something other than one result.
UNSUPPORTED = {"dry_run", "scenario", "json", "help", "version"}
WRONG_USAGE, BAD_INPUT = 2, 3


def run(
    system: Target = None,
    *,
    workload: str | None = None,
    faults: str | Sequence[str] | None = None,
    time: float | str | None = None,
    seed: int | None = None,
    nodes: int | None = None,
    set: Mapping[str, Scalar | os.PathLike[str]] | None = None,
    **flags: Flag,
) -> Result:
    """Runs `ordeal run` on a `System`, the class of an embedded store, a system file, a preset or the built-in store.

    Durations are seconds, or text such as `"2m"`. Wrong flags and bad files raise `Error`.
    """
    __tracebackhide__ = True
    flags.update(workload=workload, faults=faults, time=time, seed=seed, nodes=nodes)
    return _test("run", system, set, flags)


def crash_test(
    system: Target = None,
    *,
    workload: str | None = None,
    faults: str | Sequence[str] | None = None,
    time: float | str | None = None,
    states: int | None = None,
    seed: int | None = None,
    fail_fast: bool = False,
    skip_first_start: bool = False,
    set: Mapping[str, Scalar | os.PathLike[str]] | None = None,
    **flags: Flag,
) -> Result:
    """Runs `ordeal crash-test` on a system as for `run`, or on the shell commands `setup`, `run` and `check`."""
    __tracebackhide__ = True
    flags.update(workload=workload, faults=faults, time=time, states=states, seed=seed)
    flags.update(fail_fast=fail_fast, skip_first_start=skip_first_start)
    return _test("crash-test", system, set, flags)


def check(
    history: str | os.PathLike[str] = "latest",
    *,
    model: Model | str | Sequence[str | os.PathLike[str]] | None = None,
    checker: Checker | str | Sequence[str | os.PathLike[str]] | None = None,
    **flags: Flag,
) -> CheckResult:
    """Runs `ordeal check` on a history file of any format, or on a run.

    `model` and `checker` are as for a `Workload`, or a command as a list of words. Wrong flags and bad files raise `Error`.
    """
    __tracebackhide__ = True
    for role, program in (("model", model), ("checker", checker)):
        if program is None or isinstance(program, (str, os.PathLike)):
            flags[role] = program
        elif isinstance(program, Sequence):
            flags[role] = shlex.join([*EXEC, *(os.fspath(word) for word in program)])
        else:
            flags[role] = shlex.join(command_of(role, program))
    arguments = [argument for name, value in flags.items() for argument in _arguments(name, value)]
    process = execute(["check", "--json", *arguments, "--", os.fspath(history)])
    if process.returncode in (WRONG_USAGE, BAD_INPUT) or not process.stdout.endswith("\n"):
        raise Error(error_text(process))
    return CheckResult(process.returncode, json.loads(process.stdout))


def _test(command: str, system: Target, parameters: Mapping[str, object] | None, flags: dict[str, Flag]) -> Result:
    __tracebackhide__ = True
    if not isinstance(parameters, (Mapping, type(None))):
        raise Error(f'set={parameters!r} is not a dict\nhint: write set={{"name": "value"}}')
    flags["set"] = [f"{name}={format_scalar(value)}" for name, value in (parameters or {}).items()]
    arguments = [argument for name, value in flags.items() for argument in _arguments(name, value)]
    if not isinstance(system, (System, str, os.PathLike, type(None))):
        system = System.embedded(system)
    store = Path(str(flags.get("store") or os.environ.get("ORDEAL_STORE") or "ordeal-runs"))
    file = _save(system, store) if isinstance(system, System) else system
    process = execute([command, "--json", *_arguments("system", file), *arguments], progress=True)
    if process.returncode in (WRONG_USAGE, BAD_INPUT):
        raise Error(error_text(process))
    if process.returncode != 0 and not process.stdout.endswith("\n"):
        return Result(process.returncode, {}, error_text(process))
    result = Result(process.returncode, json.loads(process.stdout))
    if isinstance(system, System) and result.exit_code == 0:
        # Nobody reads the explanation of a test that passes.
        for sentence in result.stuck_operations:
            warnings.warn(sentence, stacklevel=3)
    return result


def _arguments(name: str, value: Flag) -> Iterator[str]:
    flag = "--" + name.replace("_", "-")
    if value is None or (value is False and name in SWITCHES):
        return
    if name in UNSUPPORTED:
        raise Error(f"{name} is not available from Python\nhint: run the ordeal command with {flag}")
    if value is True and name != "independent":
        yield flag
    elif isinstance(value, (int, float)) and name in DURATIONS:
        yield f"{flag}={round(value * 1000)}ms"
    elif isinstance(value, os.PathLike):
        yield f"{flag}={os.path.abspath(value)}"
    elif isinstance(value, (str, int, float)):
        yield f"{flag}={format_scalar(value)}"
    elif not isinstance(value, (list, tuple)):
        hint = "\nhint: pass a Workload to System.embedded or System.server" if name == "workload" else ""
        raise Error(f"{name} cannot be a {type(value).__name__}{hint}")
    elif name in REPEATED:
        yield from (f"{flag}={each}" for each in value)
    else:
        yield f"{flag}={','.join(value)}"


def _save(system: System, store: Path) -> Path:
    """Keeps the system file beside the runs, whose schedules name it. Concurrent tests may write the same file."""
    directory = store / "systems"
    path = directory / f"{hashlib.sha256(system.toml().encode()).hexdigest()[:12]}.toml"
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=directory) as scratch:
        return system.write(Path(scratch, path.name)).replace(path)
