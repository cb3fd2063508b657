"""Validates the real output of commands against docs/schema.json.

The published schema allows unknown fields, because a later release may add some. These tests forbid them, so that a
new field must be added to the schema.
"""

import json
import subprocess
from pathlib import Path

import ordeal
import pytest
from jsonschema import Draft202012Validator

SCHEMA = json.loads((Path(__file__).parents[2] / "docs/schema.json").read_text())
SHORT_RUN = "run --nodes 3 --time 2s --rate 100 --strategy uniform --seed 1"

STALE_READ = """client,op,key,value,result,start,end
1,put,x,a,,1,2
1,put,x,b,,3,4
2,get,x,,a,5,6
"""

WRITE_SKEW = """
{:process 0, :type :ok, :f :txn, :value [[:r :x []] [:append :y 1]]}
{:process 1, :type :ok, :f :txn, :value [[:r :y []] [:append :x 1]]}
"""


def strict_validator(entry):
    definitions = {}
    for name, definition in SCHEMA["$defs"].items():
        definitions[name] = {"additionalProperties": False, **definition} if "properties" in definition else definition
    return Draft202012Validator({"$defs": definitions, "$ref": f"#/$defs/{entry}"})


def validate(entry, text):
    """Validates JSON lines, and returns the first. It also proves that the entry rejects something."""
    objects = [json.loads(line) for line in text.splitlines()]
    assert objects, f"no output to validate as {entry}"
    validator = strict_validator(entry)
    for value in objects:
        errors = [f"{error.json_path}: {error.message}" for error in validator.iter_errors(value)]
        assert not errors, f"{entry}: {errors}"
    first = objects[0]
    assert not validator.is_valid({}), f"{entry} requires no field"
    assert not validator.is_valid({key: [[[None]]] for key in first}), f"{entry} accepts any type"
    if SCHEMA["$defs"][entry].get("additionalProperties") is not True:
        assert not validator.is_valid({**first, "unlisted": 1}), f"{entry} accepts any field"
    return first


def execute(line, *arguments):
    return subprocess.run([ordeal.find_binary(), *line.split(), *arguments], capture_output=True, text=True, check=False)


def output(entry, line, *arguments):
    result = execute(line, *arguments, "--json")
    assert result.stdout, f"`{line}` exited with {result.returncode}: {result.stderr}"
    return validate(entry, result.stdout)


def validate_files(directory):
    """Validates the files of a run that the schema defines, and returns their names."""
    names = set()
    for path in Path(directory).iterdir():
        if path.suffix and path.name in SCHEMA["$defs"] and (text := path.read_text()):
            validate(path.name, text if path.suffix == ".jsonl" else json.dumps(json.loads(text)))
            names.add(path.name)
    return names


def subschemas(value):
    if isinstance(value, dict):
        yield value
        for child in value.values():
            yield from subschemas(child)
    elif isinstance(value, list):
        for child in value:
            yield from subschemas(child)


def test_the_schema_is_well_formed():
    Draft202012Validator.check_schema(SCHEMA)
    for schema in subschemas(SCHEMA):
        if "$ref" in schema:
            assert schema["$ref"].removeprefix("#/$defs/") in SCHEMA["$defs"]
        if schema.get("type") == "object":
            assert "properties" in schema or "additionalProperties" in schema, schema
            assert set(schema.get("required", [])) <= set(schema.get("properties", [])), schema


def test_a_passing_and_a_failing_run():
    passing = output("run", f"{SHORT_RUN} --faults none")
    assert passing["exit"] == 0
    assert {"verdict.json", "plan.json", "workload.json", "events.jsonl"} <= validate_files(passing["dir"])

    # No machine completes this many operations at this rate.
    failing = output("run", f"{SHORT_RUN} --faults kill --require-ops 1000000")
    assert failing["exit"] != 0 and failing["problems"]
    assert "problems.json" in validate_files(failing["dir"])
    failing["problems"][0]["unlisted"] = 1
    assert not strict_validator("run").is_valid(failing), "a nested object accepts any field"

    output("run", "show latest")
    output("check", "check latest")
    output("list", "list")
    output("logs", "logs latest")
    output("show-count", "show latest --by node,function,outcome,error,fault")
    output("compare", "compare", passing["dir"], failing["dir"])
    output("replay", "replay --times 1", passing["dir"])
    Path("limit.schedule").write_text("set nodes 1\nset time 1s\nset require-ops 1000000\n")
    assert output("regress", "regress limit.schedule")["findings"][0]["verdict"] == "present"


def test_history_files():
    Path("stale.csv").write_text(STALE_READ)
    Path("skew.edn").write_text(WRITE_SKEW)
    assert {"failing", "diagnosis", "origins", "promises"} <= set(output("check", "check stale.csv"))
    assert "core" in output("check", "check stale.csv -c regular")
    assert output("check", "check skew.edn --model list-append")["isolation"]["violated"]
    assert "error" in output("check", "check absent.edn")
    validate("check-total", execute("check stale.csv stale.csv --separately --json").stdout.splitlines()[-1])
    output("show-file", "show stale.csv")
    output("show-operation", "show stale.csv --failing")
    output("convert", "convert stale.csv stale.edn")


def test_a_night_with_a_failure():
    Path("night.toml").write_text("""
        canary = []

        [[profile]]
        name = "failing"
        args = ["--nodes=1", "--faults=none", "--rate=100", "--require-ops=1000000"]
    """)
    assert output("nightly", "nightly --config night.toml --budget 10m --run-time 1s --jobs 1 --fail-fast")["groups"]


def test_a_crash_test():
    summary = output("crash-test", "crash-test --setup", "echo a > f", "--run", "echo b > f", "--check", "test -s f")
    assert summary["findings"]


def test_the_store():
    try:
        assert execute("cluster up --detach --nodes 1").returncode == 0
        for line in ["put a b", "get a", "get absent", "list --values", "health", "status"]:
            output("kv", f"kv {line}")
        output("cluster-status", "cluster status")
        output("logs", "cluster logs")
        output("cluster-send", "cluster send n1 read a")
    finally:
        execute("cluster down")
    output("node-inspect-wal", "node inspect wal ordeal-cluster/n1")
    Path("words").write_text("a\n")
    output("mr", "mr run --input words --output counts --mapper cat")


@pytest.mark.parametrize(
    ("entry", "line"),
    [
        ("plan", "run --dry-run"),
        ("doctor", "doctor"),
        ("catalog", "catalog"),
        ("system-list", "system list etcd"),
    ],
)
def test_a_command_that_needs_no_input(entry, line):
    output(entry, line)
