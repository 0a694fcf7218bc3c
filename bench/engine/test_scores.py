"""The benchmark of scores at a small size."""

import pytest
from click.testing import CliRunner

from bench.engine import scores


def test_each_replay_chooses_as_its_loop():
    result = CliRunner().invoke(scores.main, ["--rounds", "1", "--scale", "0.02"], catch_exceptions=False)
    assert result.output.count(scores.NUMPY) == len(scores.CASES)


def test_a_loop_with_other_nodes_is_noticed(monkeypatch):
    loop = scores.numpy_loop
    monkeypatch.setattr(scores, "numpy_loop", lambda *arguments: loop(*arguments)[::-1])
    with pytest.raises(AssertionError, match="different nodes"):
        scores.seconds_per_job(scores.Case(node_count=20, job_count=100), scores.NUMPY, rounds=1)
