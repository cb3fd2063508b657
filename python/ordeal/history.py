"""Reads a stored history. The binary parses and validates it, and converts it to one of two JSON forms."""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Literal

from .binary import error_text, execute
from .errors import Error
from .operation import Fields, Operation

OUTCOMES: dict[str, Literal["ok", "fail", "unknown"]] = {"ok": "ok", "fail": "fail", "info": "unknown"}
STANDARD_FIELDS = {"index", "time", "process", "type", "f", "key", "value"}


def read_history(source: str | os.PathLike[str] = "latest") -> list[Operation]:
    """Returns the operations of a run, given by name or path, or of a file of any format, in the order of invocation."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "history")
        # Only Ordeal's format keeps ids and tells a delete from a write, and only Jepsen's has other operations.
        if _convert(source, path, "elle") not in ("ordeal", "binary"):
            return _from_jepsen(json.loads(path.read_bytes()))
        _convert(source, path, "ordeal")
        header, *events = map(json.loads, path.read_bytes().splitlines())
        return _from_ordeal(header, events)


def _convert(source: str | os.PathLike[str], path: Path, to: str) -> str:
    """Returns the format of the source."""
    process = execute(["convert", "--json", "--force", f"--to={to}", "--", os.fspath(source), str(path)])
    if process.returncode != 0:
        raise Error(error_text(process))
    return str(json.loads(process.stdout)["from"])


def _from_jepsen(entries: Iterable[dict[str, Any]]) -> list[Operation]:
    operations: list[Operation] = []
    pending: dict[int, int] = {}
    for entry in entries:
        process, kind, time = entry.get("process"), entry["type"], entry.get("time", 0)
        if not isinstance(process, int):
            continue  # A fault.
        if kind == "invoke" or process not in pending:
            pending[process] = len(operations)
            request = entry["f"], entry.get("key"), entry.get("value")
            operations.append(Operation(len(operations), process, *request, time, final=bool(entry.get("final?"))))
        index = pending[process]
        others = {name: entry[name] for name in entry if name not in STANDARD_FIELDS and not name.startswith("ordeal/")}
        operations[index] = operations[index]._replace(fields=Fields.of({**operations[index].fields, **others}))
        if kind != "invoke":
            del pending[process]
            error = entry.get("error")
            operations[index] = operations[index]._replace(
                returned_ns=time,
                outcome=OUTCOMES[kind],
                result=entry.get("value") if kind == "ok" else None,
                error=None if error is None else str(error),
                node=entry.get("node"),
            )
    return operations


def _from_ordeal(header: dict[str, Any], events: Iterable[dict[str, Any]]) -> list[Operation]:
    final_times = set(header.get("notes", {}).get("final-reads", "").replace(",", " ").split())
    operations: dict[int, Operation] = {}
    for event in events:
        if it := event.get("invoke"):
            f, value = _variant(it["call"])
            value = [value["expected"], value["new"]] if f == "cas" else value
            is_final = f in ("read", "txn") and str(it["time_ns"]) in final_times
            operations[it["op"]] = Operation(it["op"], it["client"], f, it["key"], value, it["time_ns"], final=is_final)
        elif it := event.get("return"):
            operations[it["op"]] = operations[it["op"]]._replace(
                returned_ns=it["time_ns"],
                outcome="ok" if "ok" in it else "fail" if "failed" in it else "unknown",
                result=_result(*_variant(it.get("ok", "done"))),
                error=it.get("failed", it.get("unknown")),
                node=it.get("node"),
            )
    return list(operations.values())


def _variant(tagged: str | dict[str, Any]) -> tuple[str, Any]:
    return (tagged, None) if isinstance(tagged, str) else next(iter(tagged.items()))


def _result(kind: str, value: object) -> object:
    return kind == "cas_done" if kind.startswith("cas_") else value
