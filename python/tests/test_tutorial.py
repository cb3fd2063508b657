"""Finds the bug of docs/tutorial.md. `.ci/slow` also runs this file alone, against an installed package."""

import subprocess

import ordeal
import pytest


def test_the_cache_fallback_serves_stale_reads(tmp_path):
    subprocess.run([ordeal.find_binary(), "system", "init", tmp_path / "kv"], check=True)
    server = tmp_path / "kv/server.py"
    server.write_text(server.read_text().replace("CACHE_FALLBACK = False", "CACHE_FALLBACK = True"))

    result = ordeal.run(tmp_path / "kv/system.toml", faults="partition", time=5, seed=1, store=tmp_path / "runs")

    assert result.outcome is ordeal.Outcome.INVALID, result.explanation
    with pytest.raises(AssertionError) as failure:
        result.assert_valid()
    assert result.summary["sentence"] in str(failure.value)
    assert str(result.directory / "report.html") in str(failure.value)
    history = {op.id: op for op in result.history()}
    assert "read" in [history[id].f for id in result.summary["anomalies"][0]["operations"]]
    assert any(op.final for op in history.values())
