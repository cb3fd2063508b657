"""Both families of history files give the same objects."""

from pathlib import Path

import ordeal
import pytest
from ordeal import Operation


def test_a_key_value_history():
    Path("h.jsonl").write_text("""\
{"ordeal-history":2,"model":"key-value","notes":{"final-reads":"7"}}
{"invoke":{"op":3,"client":1,"key":"x","time_ns":1,"call":{"write":"a"}}}
{"invoke":{"op":4,"client":2,"key":"x","time_ns":2,"call":{"cas":{"expected":null,"new":"b"}}}}
{"return":{"op":4,"time_ns":3,"ok":{"cas_failed":"a"},"node":"n2"}}
{"return":{"op":3,"time_ns":4,"unknown":"timeout"}}
{"invoke":{"op":5,"client":2,"key":"x","time_ns":5,"call":"delete"}}
{"return":{"op":5,"time_ns":6,"failed":"refused"}}
{"invoke":{"op":6,"client":2,"key":"x","time_ns":7,"call":"read"}}
{"return":{"op":6,"time_ns":8,"ok":{"value":"a"}}}
{"invoke":{"op":7,"client":2,"key":"x","time_ns":9,"call":{"append":"c"}}}
""")
    history = ordeal.read_history("h.jsonl")
    assert history == [
        Operation(3, 1, "write", "x", "a", 1, 4, "unknown", error="timeout"),
        Operation(4, 2, "cas", "x", [None, "b"], 2, 3, "ok", False, node="n2"),
        Operation(5, 2, "delete", "x", None, 5, 6, "fail", error="refused"),
        Operation(6, 2, "read", "x", None, 7, 8, "ok", "a", final=True),
        Operation(7, 2, "append", "x", "c", 9),
    ]
    assert [op.precedes(history[3]) for op in history] == [False, True, False, False, False]


def test_a_jepsen_history():
    Path("h.edn").write_text("""\
{:process 0, :type :invoke, :f :add, :value 1, :time 1, :ttl 9}
{:process :nemesis, :type :info, :f :start, :value nil, :time 2}
{:process 1, :type :invoke, :f :read, :value nil, :time 3, :final? true}
{:process 1, :type :ok, :f :read, :value [1], :time 4, :final? true, :node "n1"}
{:process 0, :type :info, :f :add, :value 1, :error :timeout, :time 5}
""")
    assert ordeal.read_history(Path("h.edn")) == [
        Operation(0, 0, "add", None, 1, 1, 5, "unknown", error="timeout", fields={"ttl": 9}),
        Operation(1, 1, "read", None, None, 3, 4, "ok", [1], node="n1", final=True),
    ]


@pytest.mark.parametrize("name", ["damaged.jsonl", "absent.jsonl"])
def test_a_bad_file_is_named(name):
    Path("damaged.jsonl").write_text('{"ordeal-history":2,"model":"key-value"}\nnonsense\n{}\n')
    with pytest.raises(ordeal.Error, match=name):
        ordeal.read_history(name)
