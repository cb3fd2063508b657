"""Checks the yardstick's scoring on made-up runs. `yardstick.py --check` tests the ladders on real ones."""

import json
import random
import shutil

import ladders
import pytest
import ratios
import sides
import timelines
from manifest import ManifestError
from nights import Night
from packages import HERE
from ratios import Pair, Run
from timelines import Event, Source

LADDERS = {ladder.name: ladder for system in ladders.load() for ladder in system.ladders}
RUNGS = [
    {"name": "first", "steps": [{"log": "begin"}, {"log": "crash", "unless": "finish"}]},
    {"name": "second", "steps": [{"log": "gap", "on": "other", "unless_other": "repair"}]},
    {"name": "failure", "steps": [{"failure": "lost"}]},
]


def timeline(story):
    events = []
    for at_ns, entry in enumerate(story.split(", ")):
        node, _, text = entry.rpartition(":")
        events.append(Event(at_ns, Source.LOG if node else Source.FAILURE, node, text))
    return events


@pytest.mark.parametrize(
    ("story", "counts"),
    [
        ("n1:begin, n1:crash, n2:gap, lost, lost", [1, 1, 1]),
        ("n1:begin, n1:crash, n1:begin, n1:crash, n2:gap, n2:gap", [2, 1, 0]),
        ("n1:begin, n1:crash, n2:begin, n2:crash, n3:gap", [2, 1, 0]),
        ("n1:begin, n1:finish, n1:crash", [0, 0, 0]),
        ("n1:begin, n2:finish, n1:crash, n1:gap", [1, 0, 0]),
        ("n1:begin, n1:crash, n2:repair, n2:gap", [1, 0, 0]),
        ("n1:begin, n2:crash, n2:gap, lost", [0, 0, 0]),
        ("n1:crash, n1:begin", [0, 0, 0]),
    ],
)
def test_steps_count_only_in_order_and_on_their_node(story, counts):
    assert ladders.parse_ladder("bug", "system", RUNGS).count(timeline(story)) == counts


def test_a_conclusive_failure_needs_no_lower_rung():
    assert ladders.parse_ladder("bug", "system", RUNGS, conclusive=True).count(timeline("lost")) == [0, 0, 1]


@pytest.mark.parametrize(("term", "counts"), [(3, [1, 1, 0]), (4, [1, 0, 0])])
def test_a_step_can_be_bounded_by_an_earlier_number(term, counts):
    events = timeline(f"n1:term=1, n1:term=3, n1:term=0, n1:leader=True term={term}")
    assert LADDERS["pysyncobj-201"].count(events) == counts


def test_each_ladder_has_a_schedule():
    assert {ladder.schedule() for ladder in LADDERS.values()} == set(HERE.glob("schedules/*.schedule"))


@pytest.mark.parametrize(("old", "new"), [("unless =", "until ="), ('log = "', 'log = "('), ("failure =", "log =")])
def test_a_malformed_ladder_is_named(tmp_path, old, new):
    (tmp_path / "ladders.toml").write_text((HERE / "ladders.toml").read_text().replace(old, new))
    with pytest.raises(ManifestError, match="etcd-11613"):
        ladders.load(tmp_path / "ladders.toml")


def test_a_deleted_run_keeps_what_it_wrote_after_the_capture(tmp_path):
    records = [
        {"event": "fault_began", "kind": "partition", "name": "isolate n1 (n1 | n2)", "evidence": [{"asked_ns": 2}]},
        {"event": "phase", "phase": "stop", "at_ns": 4},
    ]
    files = {
        "stdout.txt": json.dumps({"problems": [{"code": 10, "signature": "lost", "text": "k1"}]}),
        "2020/events.jsonl": "\n".join(map(json.dumps, records)),
        "2020/nodes/n1/log": "a\nb\nc",
        "2020/nodes/n1/log.times": "ordeal-log-times 1 0\n0 1\n2 3\n4 5",
    }
    store = tmp_path / "store"
    (store / "2020/nodes/n1").mkdir(parents=True)
    for name in files:
        (store / name).touch()
    timelines.capture(store, tmp_path / "captured")
    for name, text in files.items():
        (store / name).write_text(f"{text}\n")
    shutil.rmtree(store)
    timelines.save(timelines.read_captured(tmp_path / "captured"), tmp_path / "run.gz")
    texts = [event.text for event in timelines.load(tmp_path / "run.gz")]
    assert texts == ["a", "partition: isolate n1 (n1 | n2)", "b", "lost: k1"]


def runs(*counts, seconds=60):
    return [Run(seconds, {"bug": [count]}) for count in counts]


@pytest.mark.parametrize(
    ("first", "second", "ratio"),
    [(runs(5, 6), runs(1, 2), 3), (runs(4), runs(0), 5), (runs(8, seconds=120), runs(4), 1), (runs(0, 0), runs(0), 1)],
)
def test_the_ratio_compares_smoothed_rates(first, second, ratio):
    assert ratios.compare([Pair(first, second)]).ratio == pytest.approx(ratio)
    assert ratios.compare([Pair(second, first)]).ratio == pytest.approx(1 / ratio)


def test_bugs_weigh_the_same_however_many_rungs_they_have():
    pair = Pair([Run(1, {"a": [3, 3, 3], "b": [0]})], [Run(1, {"a": [0, 0, 0], "b": [0]})])
    assert ratios.compare([pair]).ratio == pytest.approx(2)


@pytest.mark.parametrize(("counts", "is_ahead"), [([5] * 8, True), ([1] + [0] * 7, False)])
def test_one_lucky_run_is_no_lead(counts, is_ahead):
    score = ratios.compare([Pair(runs(*counts), runs(*[0] * 8))])
    assert (score.over_runs.low > 1) == is_ahead


def test_equal_searches_are_seldom_told_apart(monkeypatch):
    monkeypatch.setattr(ratios, "RESAMPLES", 200)
    generator = random.Random(1)
    ties = 0
    for _ in range(100):
        counts = generator.choices([0, 0, 1, 2, 6], k=24)
        interval = ratios.compare([Pair(runs(*counts[:12]), runs(*counts[12:]))]).over_runs
        ties += interval.low < 1 < interval.high
    assert ties >= 85


def test_kept_nights_are_not_mixed_with_those_of_another_build(tmp_path):
    binary = tmp_path / "ordeal"
    binary.write_text("old")
    text = f"mine=A=1 {binary} --speed 2"
    side = sides.define(text, tmp_path, None, again=False)
    assert (side.env, side.args) == ({"A": "1"}, ["--speed", "2"])
    record = side.dir / "nights/one/night.json"
    record.parent.mkdir(parents=True)
    record.touch()
    binary.write_text("new")
    assert sides.define("mine", tmp_path, None, again=False) == side
    with pytest.raises(sides.SideError):
        sides.define(text, tmp_path, None, again=False)
    assert sides.define(text, tmp_path, None, again=True).build != side.build
    assert not record.exists()


def test_sides_share_their_seeds_but_systems_and_nights_do_not(tmp_path):
    def first_seeds(name):
        side = sides.Side(tmp_path / name, "build", [], {})
        return [Night(side, system, 12, seed).first_run_seed() for system in ladders.load() for seed in (1, 2)]

    seeds = first_seeds("search")
    assert seeds == first_seeds("random")
    assert len(set(seeds)) == len(seeds)
