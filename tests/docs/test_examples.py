"""Every program in examples/ runs."""

from pathlib import Path
from runpy import run_path

import pytest

NEED_A_TRACE = {"openb.py"}
SMALLER = {"availability.py": {"seeds": 20}}  # make soak runs it in full
EXAMPLES = sorted((Path(__file__).parents[2] / "examples").glob("*.py"))
PROGRAMS = [path for path in EXAMPLES if "def main(" in path.read_text() and path.name not in NEED_A_TRACE]


@pytest.mark.parametrize("path", PROGRAMS, ids=lambda path: path.name)
def test_an_example_runs_and_prints_something(path, capsys):
    run_path(str(path), run_name="example")["main"](**SMALLER.get(path.name, {}))
    assert capsys.readouterr().out.strip()
