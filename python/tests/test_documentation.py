"""The Python blocks of docs/python.md. Only their budgets are cut, so a weak result passes here."""

import re
import subprocess
from pathlib import Path

import ordeal
import pytest

BLOCKS = re.findall(r"```python\n(.*?)```", (Path(__file__).parents[2] / "docs/python.md").read_text(), re.DOTALL)


def test_an_embedded_store_takes_at_most_25_lines():
    assert "ordeal.crash_test(" in BLOCKS[0] and len(BLOCKS[0].splitlines()) <= 25


@pytest.mark.parametrize("block", BLOCKS, ids=["store", "server", "workload"])
def test_the_block_passes(block, python):
    subprocess.run([ordeal.find_binary(), "system", "init", "kv"], check=True)
    # Each client is a Python process, and a busy machine takes seconds to start the default 36.
    budget = "states=2, operations=100" if "crash_test" in block else "time=1, clients=6"
    Path("test_block.py").write_text(block.replace(").assert_valid()", f", {budget}).assert_valid(allow_weak=True)"))
    process = python("-m", "pytest", "test_block.py")
    output = process.communicate()[0]
    assert process.returncode == 0, output
