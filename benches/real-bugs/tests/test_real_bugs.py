"""Runs the benchmark's trials with the real binary on a small script, and checks the shipped rows and reports."""

import itertools
import json
import re
import subprocess
import sys
from collections import Counter
from dataclasses import replace

import manifest
import ordeal
import pytest
from manifest import Bug
from packages import HERE, ROOT, Release, install_ordeal
from results import Results
from scoring import Benchmark
from trials import Failure, Result, Trial, TrialError

NOTHING = Release("nothing")
BUG = Bug("bug", "A bug", "", "ordeal crash-test --system x --set a=1 --operations 9", "lost", NOTHING, NOTHING)


@pytest.fixture
def work(tmp_path):
    install_ordeal(ordeal.find_binary(), tmp_path)
    return tmp_path


def saves(style, **fields):
    return Trial("saves", f"examples/save-file/test.sh {style}", NOTHING, **fields)


def test_a_trial_stops_at_its_hit(work):
    result = saves("overwrite", seconds=60, anomaly="^failed check", cause="found version").run(work)
    assert result.hit and result.seconds < 60


@pytest.mark.parametrize("patterns", [{"anomaly": "^server exit"}, {"anomaly": "^failed check", "cause": "checksum"}])
def test_another_failure_is_no_hit_and_does_not_end_the_trial(work, patterns):
    result = saves("overwrite", seconds=2, **patterns).run(work)
    assert not result.hit and result.failures and result.seconds >= 2


def matches_row(name, signature, logs, directory, detail=""):
    for number, lines in enumerate(logs, 1):
        (directory / f"n{number}.log").write_text("\n".join([f"--- n{number} starts as pid 1 ---", *lines, ""]))
    [bug] = [bug for bug in manifest.bugs() if bug.name == name]
    trial = Benchmark(Results(directory / "results.json"), 600, [1]).searches(bug)[0]
    return trial.is_hit(Failure(signature, detail, [directory]))


@pytest.mark.parametrize(
    ("outcome", "fault", "is_hit"),
    [
        ("was acknowledged", "power failure of n1 n2 n3", True),
        ("was never acknowledged", "power failure of n1 n2 n3", False),
        ("was acknowledged", "power failure of n1", False),
        ("was acknowledged", "kill n1 n2 n3", False),
    ],
)
def test_nats_must_lose_an_acknowledged_message_in_a_run_with_a_shared_power_failure(tmp_path, outcome, fault, is_hit):
    events = [{"event": "phase"}, {"event": "fault_began", "name": fault}]
    (tmp_path / "events.jsonl").write_text("".join(f"{json.dumps(event)}\n" for event in events) + '{"event":')
    assert matches_row("nats-7564", "violation: lost message", [], tmp_path, f"Lost message: 4 {outcome}") == is_hit


@pytest.mark.parametrize(
    ("story", "other_log", "is_hit"),
    [
        ("NEWLEADER", "Truncating log to get in sync with the leader", True),
        ("NEWLEADER UPTODATE NEWLEADER", "Truncating log to get in sync with the leader", True),
        ("NEWLEADER UPTODATE", "Truncating log to get in sync with the leader", False),
        ("NEWLEADER", "Getting a diff from the leader", False),
    ],
)
def test_zookeepers_lost_commits_need_a_leader_that_had_not_synchronized(tmp_path, story, other_log, is_hit):
    leader = [f"Learner received {word} message" for word in story.split()] + ["LEADING - LEADER ELECTION TOOK"]
    assert matches_row("zookeeper-4643", "violation: lost write", [leader, [other_log]], tmp_path) == is_hit


@pytest.mark.parametrize(
    ("source", "proposal", "other_log", "is_hit"),
    [
        ("Using", "0x100000130 expected 0x1000000a8", "", True),
        ("Use txnlog and", "0x100000130 expected 0x1000000a8", "", False),
        ("Using", "0x200000001 expected 0x1000000a8", "", False),
        ("Using", "0x100000130 expected 0x1", "First digest mismatch", False),
        ("Using", "0x100000130 expected 0x1000000a8", "No space left on device", False),
        ("Using", "0x100000130 expected 0x1000000a8", "Input/output error", False),
    ],
)
def test_zookeepers_gap_must_be_in_a_diff_from_memory(tmp_path, source, proposal, other_log, is_hit):
    follower = ["[myid=1] Getting a diff from the leader 0x200000036", f"[myid=1] Got zxid {proposal}"]
    leader = [f"[handler] {source} committedLog for peer sid: 1", "[main] ...", "[handler] Sending DIFF zxid=0x200000036"]
    assert matches_row("zookeeper-4925", "violation: lost write", [follower, leader, [other_log]], tmp_path) == is_hit
    early_read = "violation: a value is lost if the power fails just after a client has seen a write"
    assert not matches_row("zookeeper-4925", early_read, [follower, leader, [other_log]], tmp_path)


@pytest.mark.parametrize(
    ("source", "first_proposal", "is_hit"),
    [
        ("Using", "0x400000850", True),
        ("Use txnlog and", "0x400000850", False),
        ("Using", "0x500000001", False),
    ],
)
def test_zookeepers_gap_may_show_as_a_truncation_inside_an_epoch(tmp_path, source, first_proposal, is_hit):
    follower = [
        "[myid=1] Truncating log to get in sync with the leader 0x400000834",
        f"[myid=1] Got zxid {first_proposal} expected 0x1",
    ]
    leader = [f"[handler] {source} committedLog for peer sid: 1", "[handler] Sending TRUNC zxid=0x400000834"]
    assert matches_row("zookeeper-4925", "violation: divergent replicas", [follower, leader], tmp_path) == is_hit


@pytest.mark.parametrize(
    ("story", "is_hit"),
    [
        ("begin restart compact begin finish restart", True),
        ("begin restart compact begin compact restart", True),
        ("begin finish restart compact begin finish restart", False),
        ("begin restart compact begin finish compact restart", False),
        ("begin restart compact begin finish", False),
    ],
)
def test_etcds_deleted_keys_need_two_restarts_of_one_node(tmp_path, story, is_hit):
    lines = {
        "begin": "starting to defragment",
        "finish": "finished defragmenting",
        "compact": "finished scheduled compaction",
        "restart": "--- n1 has ended: signal 9 ---\n--- n1 starts as pid 2 ---",
    }
    log = [lines[word] for word in story.split()]
    assert matches_row("etcd-11613", "violation: resurrected element", [log, []], tmp_path) == is_hit


def test_a_night_is_stopped_at_its_hit(work):
    profile = ["--read-level=stale", "--faults=partition", "--nodes=3", "--stop-at-violation"]
    test = "ordeal nightly --run-time 10s"
    result = Trial("stale", test, NOTHING, 600, profile=profile, anomaly="^violation").run(work)
    assert result.hit and result.runs > 0 and result.seconds < 500
    assert not any("interrupted" in error for error in result.errors)


def test_a_test_that_cannot_start_has_no_result(work):
    with pytest.raises(TrialError):
        saves("sync --no-such-flag", seconds=1).run(work)


@pytest.mark.parametrize("thread", ["threading.main_thread()", "threading.current_thread()"])
def test_a_signal_to_any_thread_of_the_runner_reaches_the_sessions_of_its_trials(thread):
    script = f"""
import os, sessions, signal, sys, threading
from concurrent.futures import ThreadPoolExecutor
child = "trap 'echo down >&2; exit' TERM; echo up >&2; for _ in $(seq 300); do sleep 0.1; done"
def send():
    input()
    signal.pthread_kill({thread}.ident, signal.SIGTERM)
with ThreadPoolExecutor() as pool, sessions.supervised():
    pool.submit(send)
    pool.submit(sessions.run, ["sh", "-c", child], ".", os.environ, sys.stdout).result()
"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", script], cwd=HERE, text=True, **pipes) as runner:
        assert runner.stdout.readline() == "up\n"
        assert "down\n" in runner.communicate("\n", timeout=60)[0]


def test_a_result_is_kept_until_its_trial_changes(tmp_path):
    trial = saves("sync", seconds=1)
    Results(tmp_path / "results.json").put(trial, Result(states=7), "build", 1)
    results = Results(tmp_path / "results.json")
    assert results.get(trial) == Result(states=7)
    assert results.get(replace(trial, seconds=2)) is None


def record_searches(benchmark, bug, times):
    """Gives each search that the benchmark asks for the time of its seed. A miss has none."""
    while pending := [trial for trial in benchmark.searches(bug) if not benchmark.results.get(trial)]:
        seconds = times[pending[0].seed - 1]
        benchmark.results.put(pending[0], Result(seconds=seconds or 600, hit=seconds and "lost"), "build", 1)


@pytest.mark.parametrize("seeds", range(1, 6))
def test_leaving_out_seeds_never_changes_whether_most_of_them_hit(tmp_path, seeds):
    for number, times in enumerate(itertools.product([10, None], repeat=seeds)):
        benchmark = Benchmark(Results(tmp_path / f"{number}.json"), 600, list(range(1, seeds + 1)))
        record_searches(benchmark, BUG, times)
        assert benchmark.is_shown(BUG) == (2 * times.count(10) > seeds), times


@pytest.mark.parametrize(("times", "seeds"), [([10, 10, 10], 2), ([None, None, 10], 2), ([None, 10, 10], 3)])
def test_the_third_seed_runs_only_if_the_first_two_disagree(tmp_path, times, seeds):
    benchmark = Benchmark(Results(tmp_path / "results.json"), 600, [1, 2, 3])
    record_searches(benchmark, BUG, times)
    assert len(benchmark.searches(BUG)) == seeds


@pytest.mark.parametrize(
    ("times", "control", "is_found"),
    [
        ([10, 50, None], Result(states=1), True),
        ([None, 50, 20], Result(states=1), True),
        ([10, 50, 20], Result(states=1, failures={"another bug": ""}), True),
        ([10, None, None], Result(states=1), False),
        ([10, 601, None], Result(states=1), False),
        ([10, 50, 20], Result(states=1, hit="lost"), False),
        ([10, 50, 20], Result(errors=["set-up error"]), False),
        ([10, 50, 20], Result(runs=3, weak_runs=2), True),
        ([10, 50, 20], Result(runs=3, weak_runs=3), False),
    ],
)
def test_a_bug_is_found_by_most_seeds_and_a_control_without_it(tmp_path, times, control, is_found):
    benchmark = Benchmark(Results(tmp_path / "results.json"), 600, [1, 2, 3])
    record_searches(benchmark, BUG, times)
    benchmark.results.put(benchmark.control(BUG), control, "build", 1)
    assert benchmark.is_found(BUG) == is_found


@pytest.mark.parametrize(("first", "seeds"), [(None, [1]), (Result(10, hit="lost"), [1]), (Result(600), [1, 2])])
def test_a_bug_that_was_found_before_gets_further_seeds_only_after_a_miss(tmp_path, first, seeds):
    benchmark = Benchmark(Results(tmp_path / "results.json"), 600, [1, 2, 3])
    bug = replace(BUG, found_before=True)
    if first:
        benchmark.results.put(benchmark.searches(bug)[0], first, "build", 1)
    assert [trial.seed for trial in benchmark.searches(bug)] == seeds
    assert benchmark.is_shown(bug) == bool(first and first.hit)


def test_the_baseline_keeps_only_the_target(tmp_path):
    baseline = Benchmark(Results(tmp_path / "results.json"), 600, [1]).baseline(BUG)
    assert baseline.test == "ordeal nightly --system x --set a=1 --strategy uniform --speed 1"
    assert (baseline.profile, baseline.seconds) == (["--nodes=1"], 600)


@pytest.mark.parametrize("test", ["tool/test.sh", "ordeal crash-test --system x --faults write-error"])
def test_there_is_no_baseline_that_cannot_reach_the_bug(tmp_path, test):
    assert Benchmark(Results(tmp_path / "results.json"), 600, [1]).baseline(replace(BUG, test=test)) is None


def test_rows_and_hunts_name_files_that_exist():
    bugs = manifest.bugs()
    for test in [bug.test for bug in bugs] + [test for hunt in manifest.hunts() for test in hunt.tests]:
        assert all((ROOT / path).exists() for path in re.findall(r"(?:benches|examples)/\S+", test)), test
    assert all(re.compile(bug.anomaly) and re.compile(bug.cause) for bug in bugs)
    assert len({bug.name for bug in bugs}) == len(bugs)
    assert Counter(bug.suite for bug in bugs) == {"bugs": 28, "job-queues": 8}
    assert Counter(bug.suite for bug in bugs if bug.held_out) == {"bugs": 4, "job-queues": 4}


def test_each_report_has_its_classification_and_a_check():
    findings = manifest.findings()
    assert [it.dir for it in findings] == sorted(report.parent for report in ROOT.glob("findings/*/README.md"))
    for it in findings:
        report = (it.dir / "README.md").read_text()
        assert all(f"\n| {row} | " in report for row in ["Severity", "Disk model", "Status"]), it.dir
        assert (it.exit is not None) == (it.dir / "export.tar.xz").exists(), it.dir
        assert it.exit or it.reproducer, it.dir
