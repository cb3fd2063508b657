"""Generators, checkers and models."""

import json
import subprocess

import ordeal
import pytest
import subjects
from ordeal import Outcome

HOOKS = {"final_reads": subjects.final_reads, "on_complete": subjects.on_complete}
OPERATION = {
    "id": 0, "process": 0, "f": "take", "key": "a", "value": None, "outcome": "ok", "result": 1, "error": None,
    "node": "n1", "final": False, "invoked": 1, "returned": 2,
}


@pytest.fixture
def exchange(python):
    def exchange(role, name, messages):
        process = python("-m", "ordeal", role, f"{subjects.__file__}:{name}")
        replies, log = process.communicate("".join(json.dumps(message) + "\n" for message in messages))
        return [json.loads(line) for line in replies.splitlines()], log, process.returncode

    return exchange


@pytest.mark.parametrize("judge", [{"checker": subjects.check}, {"model": subjects.Desk}], ids=["checker", "model"])
def test_a_workload_accepts_a_correct_store_and_rejects_a_wrong_one(judge):
    workload = ordeal.Workload("tickets", subjects.generate, **judge, **HOOKS)
    system = ordeal.System.embedded(subjects.Tickets, workload=workload)
    good = ordeal.run(system, faults="none", time=1)
    assert good.exit_code == 0, good.explanation
    assert {op.f for op in good.history() if op.final} == {"read"}

    bad = ordeal.run(system, faults="none", time=1, set={"wrap": 3})
    assert bad.outcome is Outcome.INVALID, bad.explanation
    if "checker" in judge:
        second, first = (bad.history()[id] for id in bad.summary["anomalies"][0]["operations"])
        assert first.result == second.result and f"ticket {first.result} twice" in bad.explanation
    assert subprocess.run([ordeal.find_binary(), "check", bad.directory], cwd="/", check=False).returncode == 10


@pytest.mark.parametrize(
    ("name", "reply"),
    [
        ("check", {"valid": True}),
        ("asserts", {"valid": False, "reason": "`assert len(history) == 2` failed in asserts"}),
        ("gives_up", {"valid": "unknown", "reason": "too short"}),
    ],
)
def test_the_verdicts_of_a_checker(exchange, name, reply):
    assert exchange("checker", name, [OPERATION])[0] == [reply]


def test_a_checker_that_returns_false_does_not_pass(exchange):
    replies, log, code = exchange("checker", "returns_false", [OPERATION])
    assert (replies, code) == ([], 1) and "ordeal.Violation" in log


def test_a_broken_checker_is_an_error_that_shows_its_cause():
    workload = ordeal.Workload("tickets", subjects.generate, subjects.returns_false)
    result = ordeal.run(ordeal.System.embedded(subjects.Tickets, workload=workload), faults="none", time=1)
    assert result.outcome is Outcome.ERROR, result.explanation
    assert "the checker returned False" in result.explanation and "stderr" not in result.explanation


def test_a_generator_must_return_an_operation(exchange):
    init = {"type": "init", "seed": 1, "clients": 1, "nodes": 1, "keys": 1}
    replies, log, code = exchange("generator", "returns_false", [init, {"type": "next", "client": 0}])
    assert (replies, code) == ([], 1) and "ordeal.Op" in log


def test_the_steps_of_a_model(exchange):
    steps = [("take", None), ("give-back", 4), ("give-back", 3), ("index", None)]
    messages = [{"type": "step", "state": {"last": 4}, "f": f, "key": "a", "value": value} for f, value in steps]
    replies, log, code = exchange("model", "Desk", [{"type": "init"}, *messages])
    assert replies[:-1] == [{"state": {"last": 0}}, {"state": {"last": 5}, "result": 5}, {"state": {"last": 3}}, None]
    assert "Desk.last is not JSON" in replies[-1]["error"]
    assert code == 0, log
