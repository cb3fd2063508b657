"""Finds and runs the `ordeal` binary. It never outlives the call that started it."""

from __future__ import annotations

import ctypes
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Sequence
from pathlib import Path

from . import reference
from .errors import Error

PR_SET_PDEATHSIG = 1
# How long an interrupted run may take to stop its nodes and store its result.
GRACE_SECONDS = 20


def find_binary() -> Path:
    """Returns `ORDEAL_BIN`, or else `ordeal` in this environment's scripts directory or on the `PATH`."""
    if named := os.environ.get("ORDEAL_BIN"):
        if found := shutil.which(named):
            return Path(found).absolute()
        raise Error(f"ORDEAL_BIN={named} is not an executable file")
    scripts = [sysconfig.get_path("scripts")]
    if Path(__file__).is_relative_to(sysconfig.get_path("purelib", "posix_user")):
        scripts.insert(0, sysconfig.get_path("scripts", "posix_user"))
    if found := shutil.which("ordeal", path=os.pathsep.join(scripts)) or shutil.which("ordeal"):
        return Path(found).absolute()
    raise Error("the ordeal binary was not found\nhint: `pip install` Ordeal's checkout, or set ORDEAL_BIN")


def execute(arguments: Sequence[str], *, progress: bool = False) -> subprocess.CompletedProcess[str]:
    """Runs the binary and returns its output. With `progress`, its stderr is also copied to ours."""
    if reference.is_loading:
        raise Error(
            "importing the file starts a test, and Ordeal's processes import it\n"
            'hint: move the call into a test function, or under `if __name__ == "__main__":`'
        )
    command, errors = [str(find_binary()), *arguments], []
    prctl = ctypes.CDLL(None).prctl
    with tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as output:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            errors="replace",
            # Ctrl-C must reach it only once, through this process.
            start_new_session=True,
            # Covers the signals that end Python without an exception. The call takes no lock, so threads are safe.
            preexec_fn=lambda: prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGTERM)),  # noqa: PLW1509
        )
        try:
            for line in process.stderr or ():
                errors.append(line)
                if progress:
                    sys.stderr.write(line)
            process.wait()
        finally:
            _stop(process)
        output.seek(0)
        return subprocess.CompletedProcess(command, process.returncode, output.read(), "".join(errors))


def error_text(process: subprocess.CompletedProcess[str]) -> str:
    """Returns the error that the binary printed, without the progress before it."""
    lines = process.stderr.strip().splitlines()
    start = next((number for number, line in enumerate(lines) if line.startswith("error:")), 0)
    return "\n".join(lines[start:]).removeprefix("error: ") or f"ordeal ended with status {process.returncode}"


def _stop(process: subprocess.Popen[str]) -> None:
    try:
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=GRACE_SECONDS)
    except subprocess.TimeoutExpired:
        pass
    finally:
        # Its nodes die with it.
        process.kill()
        process.wait()
