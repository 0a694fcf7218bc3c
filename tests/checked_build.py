"""``make test-checked`` runs on the checked build, and so do the processes that its tests start.

These tests fail on the ordinary build. The file's name keeps them out of both suites, so they never need to skip.
"""

import subprocess
import sys
from importlib import import_module
from pathlib import Path

import numpy as np
import pytest

from kubesim._core.scheduler.changes import LOG_ENTRIES_MAX
from kubesim._core.tables.task_events import TaskEvents
from tests import zygote

ROOT = Path(__file__).resolve().parents[1]
CHECKED = ROOT / "build/checked"


def test_every_extension_comes_from_the_checked_build():
    sources = [source.relative_to(ROOT) for source in ROOT.glob("kubesim/_core/**/*.pyx")]
    names = ["kubesim._core._cython", *(".".join(source.with_suffix("").parts) for source in sources)]
    assert len(names) > 100
    assert [name for name in names if not Path(import_module(name).__file__).is_relative_to(CHECKED)] == []


def test_the_buffers_are_shrunk():
    assert LOG_ENTRIES_MAX == 2


def test_a_read_past_the_end_of_an_array_raises():
    """``add`` trusts its caller's order of the events."""
    floats = np.zeros(1)
    integers = np.zeros(1, np.int64)
    past_the_end = integers + 1
    with pytest.raises(IndexError, match="Out of bounds"):
        TaskEvents().add(past_the_end, floats, floats, integers, floats, integers, np.zeros(1, np.uint8))


@pytest.mark.parametrize("run", [subprocess.check_output, lambda command: zygote.run(command).stdout.encode()], ids=["spawned", "forked"])
def test_a_child_process_gets_the_checked_build(run):
    output = run([sys.executable, "-c", "from kubesim._core.tables import sums; print(sums.__file__, end='')"])
    assert Path(output.decode()).is_relative_to(CHECKED)
