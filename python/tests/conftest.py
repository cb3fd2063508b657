"""The tests use the real binary, from ORDEAL_BIN or the PATH. They need user namespaces, iptables and /dev/fuse."""

import os
import subprocess
import sys
from pathlib import Path

import ordeal
import pytest


@pytest.fixture(autouse=True)
def isolated(tmp_path, monkeypatch):
    """Without PYTHONPATH, Ordeal's processes have only what the module arranges for them."""
    monkeypatch.setenv("ORDEAL_BIN", str(ordeal.find_binary()))
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.delenv("ORDEAL_STORE", raising=False)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def python():
    """Starts an interpreter that can import the module, and kills it after the test."""
    started = []

    def start(*arguments):
        env = {**os.environ, "PYTHONPATH": str(Path(ordeal.__file__).parent.parent)}
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        started.append(subprocess.Popen([sys.executable, *arguments], env=env, text=True, **pipes))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.wait()
