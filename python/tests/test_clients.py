"""What a client process answers, and what a run makes of its mistakes."""

import json
import sys
import warnings

import ordeal
import pytest
import subjects


@pytest.fixture
def exchange(python):
    def exchange(requests, *parameters):
        process = python("-m", "ordeal", "client", f"{subjects.__file__}:Scripted", "host", "1", "500", *parameters)
        replies, log = process.communicate("".join(json.dumps({"id": 1, **it}) + "\n" for it in requests))
        return [json.loads(line) for line in replies.splitlines()], log

    return exchange


def reads(*keys):
    return [{"f": "read", "key": key} for key in keys]


def outcomes(replies):
    return [(reply["type"], reply.get("value", reply.get("error"))) for reply in replies]


def test_only_an_unknown_outcome_replaces_the_client(exchange):
    replies, log = exchange(reads("failed", "count", "reset", "count", "unknown", "count"))
    assert outcomes(replies) == [
        ("fail", "no"), ("ok", "1"), ("unknown", "OSError: reset"), ("ok", "2"), ("unknown", "maybe"), ("ok", "3"),
    ]
    assert log.count("closed") == 3


def test_nothing_is_sent_if_the_constructor_fails(exchange):
    replies, _ = exchange(reads("count", "count"), "refusals=1")
    assert outcomes(replies) == [("fail", "ConnectionRefusedError: refused"), ("ok", "2")]


def test_prints_go_to_the_log(exchange):
    replies, log = exchange(reads("count"))
    assert outcomes(replies) == [("ok", "1")]
    assert log.splitlines() == ["a print during the import", "a print", "a child", "closed"]


def test_a_method_with_the_prefix_of_the_workload_comes_first(exchange):
    replies, _ = exchange([{"workload": "set", "f": "read", "key": "s", "value": None}])
    assert outcomes(replies) == [("ok", [1, 2])]


@pytest.mark.parametrize(
    ("operation", "text"),
    [
        ({"f": "read", "key": "absent"}, "KeyError: 'absent'"),
        ({"f": "read", "key": "number"}, "Scripted.read returned 7"),
        ({"f": "cas", "key": "k", "expected": None, "value": "v"}, "def cas(self, key, expected, value)"),
        ({"f": "delete", "key": "k"}, "Scripted.delete is asynchronous"),
        ({"workload": "set", "f": "drain", "key": "k"}, "as JSON"),
    ],
)
def test_a_mistake_is_not_an_outcome(exchange, operation, text):
    replies, log = exchange([operation, *reads("count")])
    assert [type(reply) for reply in replies] == [str]
    assert text in log


def test_a_role_with_its_own_program_must_say_whether_it_serves_clients():
    def build(**keys):
        worker = {"name": "worker", "process": [{"command": ["work"]}], **keys}
        return ordeal.System.server(["db"], port=4000, client=subjects.Misspelt, role=[{"name": "db"}, worker])

    with pytest.warns(UserWarning, match="role worker .* client port 4000"):
        build()
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        build(ports={})
        build(ports={"client": 4000})
        build(once=True)


class Client(subjects.Misspelt):
    pass


@pytest.mark.parametrize(
    ("command", "name"),
    [
        (["/usr/bin/redis-server", "--port", 4000], "redis-server"),
        ([sys.executable, "-u", "{{ here }}/shop.py"], "shop"),
        (["env", "A=1", "python3", "-m", "http.server"], "http-server"),
        (["sh", "-c", "exec db"], "system"),
    ],
)
def test_a_system_whose_class_is_only_called_client_is_named_after_its_program(command, name):
    assert ordeal.System.server(command, port=4000, client=Client).table["name"] == name


def test_a_mistake_ends_the_run_with_its_traceback():
    command = [sys.executable, "-m", "http.server", "--bind={{ ip }}", "4000"]
    system = ordeal.System.server(command, port=4000, client=subjects.Misspelt)
    result = ordeal.run(system, faults="none", nodes=1, time=60)
    assert result.outcome is ordeal.Outcome.ERROR, result.explanation
    assert "self.conection.send(value)" in result.explanation
