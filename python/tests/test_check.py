"""Checks of a history by itself."""

import sys
from pathlib import Path

import ordeal
import pytest
import subjects
from ordeal import Outcome


def write_tickets(*tickets):
    entries = [f"{{:process 0, :type :invoke, :f :take}} {{:process 0, :type :ok, :f :take, :value {it}}}" for it in tickets]
    Path("h.edn").write_text("\n".join(entries))


@pytest.mark.parametrize(
    "judge",
    [{"model": subjects.Desk}, {"model": subjects.increasing}, {"checker": subjects.check}],
    ids=["class", "function", "checker"],
)
def test_a_file_is_checked_with_python_code(judge):
    write_tickets(1, 2, 3)
    ordeal.check("h.edn", **judge).assert_valid()
    write_tickets(1, 2, 2)
    result = ordeal.check("h.edn", **judge)
    assert (result.outcome, result.counterexample) == (Outcome.INVALID, [2, 1]), result
    assert result.history()[2].result == 2


def test_a_broken_program_is_no_verdict_and_a_wrong_flag_raises():
    write_tickets(1)
    result = ordeal.check("h.edn", model=[sys.executable, "-c", "raise SystemExit('boom')"])
    assert result.outcome is Outcome.ERROR and "boom" in result.explanation
    with pytest.raises(ordeal.Error, match="stack"):
        ordeal.check("h.edn", model="stack")


@pytest.mark.parametrize("directory", ["python=3", "it's a $HOME"])
def test_a_program_runs_wherever_it_lies(directory, monkeypatch):
    write_tickets(1, 2, 2)
    Path(directory).mkdir()
    python = Path(directory, "python").absolute()
    python.symlink_to(sys.executable)
    monkeypatch.setattr(sys, "executable", str(python))
    assert ordeal.check("h.edn", model=subjects.Desk).outcome is Outcome.INVALID
    assert "boom" in ordeal.check("h.edn", model=[python, "-c", "raise SystemExit('bo' + 'om')"]).explanation
