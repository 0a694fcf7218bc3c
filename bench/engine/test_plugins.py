"""The benchmark of plugins at a small size."""

import pytest
from click.testing import CliRunner

from bench.engine import plugins


def test_both_plugins_choose_as_their_loops():
    result = CliRunner().invoke(plugins.main, ["--rounds", "1", "--scale", "0.02"], catch_exceptions=False)
    assert result.output.count("Best fit") == 4


@pytest.mark.parametrize("loop", [plugins.python_loop, plugins.calling_loop, plugins.numpy_loop])
def test_a_loop_notices_a_worse_node(loop):
    with pytest.raises(AssertionError):
        loop(plugins.NODE_SIZES, [(8000, 2**30)], chosen=[2])
