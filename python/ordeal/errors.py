"""The module's exceptions, and how an exception of the user's code is printed."""

from __future__ import annotations

import os
import sys

from .operation import Operation


class Error(Exception):
    """Ordeal was used wrongly, or its input is missing or damaged."""


class Failed(Exception):
    """The operation had no effect, and never will."""


class Unknown(Exception):
    """The operation may have taken effect, or may still do so. From a checker: it cannot decide."""


class Violation(Exception):
    """A checker found a violation. `operations` is the counterexample, with the offending operation first."""

    def __init__(self, reason: str, *operations: Operation) -> None:
        super().__init__(reason)
        if not all(isinstance(operation, Operation) for operation in operations):
            raise TypeError("Violation takes a reason and operations of the history: Violation(reason, first, second)")
        self.operations = operations


def log_exception(error: BaseException) -> None:
    """Prints a traceback in one write, since all clients share a log."""
    sys.stderr.write(format_exception(error))
    sys.stderr.flush()


def format_exception(error: BaseException) -> str:
    """Returns a traceback without this package's frames, because Ordeal quotes only the last lines of one."""
    import traceback

    report = traceback.TracebackException.from_exception(error)
    hidden = (os.path.dirname(__file__) + os.sep, "<frozen ")
    report.stack[:] = [frame for frame in report.stack if not frame.filename.startswith(hidden)]
    lines = "".join(report.format()).splitlines(keepends=True)
    # Lines of carets would take the place of useful ones.
    return "".join(line for line in lines if line.strip(" ^~\n"))
