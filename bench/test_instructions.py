"""The workloads that are counted do their work, and a loss decides the exit status. Nothing runs under valgrind here."""

import json

import pytest
from click.testing import CliRunner

from bench import instructions
from bench.counted import COUNTED, WARM_UP_SCALE


@pytest.mark.parametrize("name", COUNTED)
def test_a_workload_reads_the_clock_that_the_counter_replaces(name, monkeypatch):
    readings = iter(range(0, 10_000, 1000))
    monkeypatch.setattr("time.process_time", lambda: next(readings))
    assert COUNTED[name](WARM_UP_SCALE) >= 1000


@pytest.mark.parametrize(("count", "verdict", "status"), [(980, "gain", 0), (1005, "same", 0), (1020, "loss", 1)])
def test_only_a_loss_beyond_the_noise_fails(count, verdict, status, monkeypatch, tmp_path):
    monkeypatch.setattr("shutil.which", lambda name: name)
    monkeypatch.setattr(instructions, "built_tree", lambda commit: tmp_path)
    monkeypatch.setattr(instructions, "count", lambda tree, names: {"store": 1000 if tree == tmp_path else count})
    result = CliRunner().invoke(instructions.main, ["store", "--json"])
    assert json.loads(result.stdout)["store"]["verdict"] == verdict
    assert result.exit_code == status


@pytest.mark.slow
def test_an_unknown_commit_is_no_loss(monkeypatch):
    monkeypatch.setattr("shutil.which", lambda name: name)
    result = CliRunner().invoke(instructions.main, ["--base", "no-such-commit"])
    assert result.exit_code == 2
    assert "cannot find the commit no-such-commit" in result.output
