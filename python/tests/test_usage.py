"""Finding the binary and the user's code, wrong usage, and interrupts."""

import os
import signal
import sysconfig
import time
from contextlib import suppress
from pathlib import Path

import ordeal
import pytest
import subjects

STORE = """
import ordeal

class Memory(ordeal.Store):
    def __init__(self):
        self.data = {}

    def read(self, key):
        return self.data.get(key)

    def write(self, key, value):
        self.data[key] = value

"""


def test_the_order_in_which_the_binary_is_found(tmp_path, monkeypatch):
    paths = [tmp_path / place / "ordeal" for place in ("named", "scripts", "path")]
    for path in paths:
        path.parent.mkdir()
        path.touch(0o755)
    monkeypatch.setenv("ORDEAL_BIN", str(paths[0]))
    monkeypatch.setattr(sysconfig, "get_path", lambda *_: str(paths[1].parent))
    monkeypatch.setenv("PATH", str(paths[2].parent))
    assert ordeal.find_binary() == paths[0]
    paths[0].unlink()
    with pytest.raises(ordeal.Error, match="ORDEAL_BIN="):
        ordeal.find_binary()
    monkeypatch.delenv("ORDEAL_BIN")
    for path in paths[1:]:
        assert ordeal.find_binary() == path
        path.unlink()
    with pytest.raises(ordeal.Error, match="not found"):
        ordeal.find_binary()


def local_class():
    class Local(subjects.Sqlite):
        pass

    return Local


@pytest.mark.parametrize(
    ("system", "flags", "text"),
    [
        ("absent.toml", {}, "absent.toml"),
        (None, {"tiem": 3}, "--tiem"),
        (None, {"dry_run": True}, "--dry-run"),
        (None, {"set": "a=b"}, "not a dict"),
        (subjects.Sqlite, {"set": {"sync": "maybe"}}, "sync=maybe"),
        (subjects.Sqlite, {"workload": "bank"}, "bank"),
        (subjects.Tickets(), {}, "not a class"),
        (subjects.Tickets, {}, "no built-in workload"),
        (subjects.Misspelt, {}, "System.server"),
        (local_class(), {}, "top level"),
    ],
)
def test_wrong_usage_raises(system, flags, text):
    with pytest.raises(ordeal.Error, match=text):
        ordeal.run(system, **flags)


def test_named_workloads_need_no_known_methods():
    system = ordeal.System.embedded(subjects.Tickets, workloads=["ids"], defaults={"rate": 10})
    assert (system.table["workloads"], system.table["defaults"]) == (["ids"], {"clients": 4, "rate": 10})
    with pytest.raises(ordeal.Error, match="not an ordeal.Workload"):
        ordeal.System.embedded(subjects.Sqlite, workload="set")


def test_a_crash_test_of_shell_commands():
    result = ordeal.crash_test(setup="id > f", run="date > f", check="test -s f", fail_fast=True)
    assert result.outcome is ordeal.Outcome.INVALID, result.explanation
    assert result.summary["findings"][0]["recheck"] in result.explanation


def test_a_class_in_a_package_finds_its_imports(tmp_path, monkeypatch):
    for name, text in [
        ("some lib/base_library.py", "from subjects import Sqlite"),
        ("src/application/__init__.py", ""),
        ("src/application/base.py", "from base_library import Sqlite"),
        ("src/application/wrapper.py", "from .base import Sqlite\nclass Wrapper(Sqlite): pass"),
    ]:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path / "some lib")
    monkeypatch.syspath_prepend(tmp_path / "src")
    from application.wrapper import Wrapper

    result = ordeal.crash_test(Wrapper, states=1, operations=20, skip_first_start=True)
    assert (result.exit_code, result.summary["states"]["tried"]) == (0, 1), result.explanation


def test_a_script_without_a_main_guard_does_not_start_itself_again(python):
    Path("script.py").write_text(STORE + "print(ordeal.crash_test(Memory))")
    assert '__name__ == "__main__"' in python("script.py").communicate()[0]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["interrupt", "kill"])
def test_no_process_outlives_pytest(python, tmp_path, monkeypatch, number):
    Path("test_long.py").write_text(STORE + "def test(): ordeal.run(Memory, time='10m', faults='pause')")
    monkeypatch.setenv("TEST_MARKER", str(tmp_path))
    marker = f"TEST_MARKER={tmp_path}\0".encode()
    # A shell's background job ignores SIGINT, and children inherit that. They do not inherit a handler.
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    process = python("-m", "pytest", "test_long.py")
    signal.signal(signal.SIGINT, previous)
    wait_until(lambda: any(path.stat().st_size > 1000 for path in tmp_path.glob("ordeal-runs/*/history.jsonl")))
    assert len(processes_with(marker)) >= 3
    process.send_signal(number)
    process.communicate(timeout=60)
    if number == signal.SIGKILL:
        wait_until(lambda: not processes_with(marker))
    assert processes_with(marker) == []


def processes_with(variable):
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            found += [pid] if variable in Path("/proc", pid, "environ").read_bytes() else []
    return found


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_an_explanation_does_not_repeat_its_headline():
    outcome = {"headline": "No node started.", "problems": [{"what": "no node started"}, {"what": "the disk is full"}]}
    result = ordeal.Result(exit_code=10, summary={"outcome": outcome})
    assert result.explanation.splitlines() == ["invalid: No node started.", "also: the disk is full"]
