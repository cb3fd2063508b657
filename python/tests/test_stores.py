"""Embedded stores under real crash tests and runs."""

import os
import subprocess
import sys

import ordeal
import pytest
import subjects
from ordeal import Outcome

SMALL = {"seed": 1, "operations": 600, "skip_first_start": True, "recovery_timeout": "2m"}


def test_a_few_good_states_are_weak_and_do_not_pass_by_default():
    result = ordeal.crash_test(subjects.Sqlite, states=2, **SMALL)
    assert (result.outcome, [it.kind for it in result.weak]) == (Outcome.WEAK, ["untried-classes"]), result.explanation
    assert not result
    with pytest.raises(AssertionError, match=result.weak[0].reason):
        result.assert_valid()
    result.assert_valid(allow_weak=True)
    assert {op.f for op in result.history()} == {"read", "write", "append", "cas", "delete"}


def test_a_lost_write_is_explained_and_can_be_exported(monkeypatch):
    result = ordeal.crash_test(subjects.Sqlite, states=1, set={"sync": False}, **SMALL)
    assert result.outcome is Outcome.INVALID, result.explanation
    with pytest.raises(AssertionError) as failure:
        result.assert_valid(allow_weak=True)
    finding = result.summary["findings"][0]
    assert all(text in str(failure.value) for text in (finding["what"], finding["recheck"], str(result.report)))
    # An export does not search the directories above the class's file, where this checkout has the module.
    include = f"--include={ordeal.__path__[0]}"
    subprocess.run([ordeal.find_binary(), "export", result.directory, "-o", "bug", include], check=True)
    # The export names the interpreter without its path.
    monkeypatch.setenv("PATH", os.path.dirname(sys.executable), prepend=os.pathsep)
    recheck = subprocess.run([ordeal.find_binary(), "crash-test", "--recheck", "."], cwd="bug", check=False)
    assert recheck.returncode == 10


@pytest.mark.parametrize(("store", "text"), [(subjects.OpensOnce, "no recovery"), (subjects.ReadsOnce, "bad checksum")])
def test_an_exception_after_a_crash_is_reported(store, text):
    result = ordeal.crash_test(store, states=1, **SMALL)
    assert result.outcome is Outcome.CLUSTER_FAILURE, result.explanation
    assert f"OSError: {text}" in result.explanation


@pytest.mark.parametrize("workload", ["list-append", "rw-register"])
def test_a_store_with_transactions_has_their_workloads(workload):
    result = ordeal.crash_test(subjects.Sqlite, workload=workload, states=1, **SMALL)
    result.assert_valid(allow_weak=True)
    assert {(op.f, op.outcome) for op in result.history()} == {("txn", "ok")}


def test_an_operation_that_never_succeeds_gives_a_warning():
    with pytest.warns(UserWarning, match="`delete`.*wrong table"):
        ordeal.crash_test(subjects.NeverDeletes, states=1, **SMALL)


def test_a_missing_method_is_named():
    result = ordeal.crash_test(ordeal.System.embedded(subjects.Sqlite, workloads=["bank"]), states=1, **SMALL)
    assert result.outcome is Outcome.CLUSTER_FAILURE, result.explanation
    assert "Sqlite has no method for the operation 'open'" in result.explanation
