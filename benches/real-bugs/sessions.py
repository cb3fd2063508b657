"""Runs each test in a session of its own.

Linux divides the processors among sessions first (`sched_autogroup_enabled`), so a system with many busy threads cannot
crowd out the trials beside it. A terminal's signals do not reach other sessions, so they are passed on.
"""

import os
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

POLL_SECONDS = 1
RUNNING: set[int] = set()
LOCK, STOPPED = threading.Lock(), threading.Event()


def run(
    command: list[str], cwd: Path, env: Mapping[str, str], log: IO[str], is_done: Callable[[], bool] = lambda: False
) -> tuple[int, bytes]:
    """Returns the exit code and the standard output, which is empty if the tests have been stopped.

    The command gets SIGTERM once `is_done` holds.
    """
    with LOCK:
        if STOPPED.is_set():
            return 0, b""
        child = subprocess.Popen(command, cwd=cwd, env=env, stdout=subprocess.PIPE, stderr=log, start_new_session=True)
        RUNNING.add(child.pid)
    while child.returncode is None and not is_done():
        with suppress(subprocess.TimeoutExpired):
            child.communicate(timeout=POLL_SECONDS)
    child.terminate()
    output, _ = child.communicate()
    with LOCK:
        RUNNING.remove(child.pid)
    return child.returncode, b"" if STOPPED.is_set() else output


@contextmanager
def supervised() -> Iterator[None]:
    """Stops the running tests when the block ends, or when a signal arrives."""
    for number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    # A handler runs in the main thread, which sleeps on if the signal reaches another thread or comes just before a wait.
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer)
    watcher = threading.Thread(target=stop_when_readable, args=[reader])
    watcher.start()
    try:
        yield
    finally:
        signal.set_wakeup_fd(-1)
        os.close(writer)
        watcher.join()


def stop_when_readable(descriptor: int) -> None:
    with open(descriptor, "rb", buffering=0) as pipe:
        pipe.read(1)
        with LOCK:
            STOPPED.set()
            for pid in RUNNING:
                with suppress(ProcessLookupError):
                    # A job in the background inherits that SIGINT is ignored.
                    os.killpg(pid, signal.SIGTERM)
        # A later signal must still find a reader.
        pipe.read()
