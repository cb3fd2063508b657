"""A class with `submit` is a client of the workload `jobs`."""

import socket
import sys
from pathlib import Path

import ordeal

NODE = Path(__file__).parents[2] / "tests/job_queue/node.py"


class Producer:
    def __init__(self, host, port, timeout):
        self.address, self.timeout = (host, port), timeout

    def submit(self, job):
        with socket.create_connection(self.address, self.timeout) as connection:
            connection.sendall(f"add {job}".encode())
            if not connection.recv(100):
                raise ordeal.Unknown("the broker hung up")


class KeyValueClient(Producer):
    def read(self, key): ...

    def write(self, key, value): ...


def test_a_job_that_runs_twice_is_found():
    broker = {"name": "broker", "ports": {"client": 4000}, "process": [{"command": [sys.executable, NODE, "broker"]}]}
    worker = {
        "name": "worker",
        "ports": {},
        "after": {"broker": "ready"},
        "process": [{"command": [sys.executable, NODE, "worker", "repeat"]}],
    }
    system = ordeal.System.server(
        ["true"], port=4000, client=Producer, role=[broker, worker], jobs={"promise": "at-most-once"}
    )
    result = ordeal.run(system, faults="none", time=1)
    assert result.exit_code == 10, result.explanation
    assert "job 3 ran twice" in result.explanation


def test_a_client_of_other_workloads_may_have_a_helper_named_submit():
    assert ordeal.System.server(["true"], port=4000, client=KeyValueClient).table["workloads"] == ["register"]
