"""The rules for locks are those of one table, in the code and in the manual."""

import subprocess
import sys
from pathlib import Path

import pytest

from kubesim.hosting.threads.patches import locks
from tests.hosting.lock_rules import ROWS, table_in

pytestmark = pytest.mark.slow
ROOT = Path(__file__).parents[2]


def test_each_row_has_its_outcome_in_a_new_process():
    done = subprocess.run([sys.executable, "-m", "tests.hosting.lock_rules"], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.stdout.splitlines() == [f"{len(ROWS)} of {len(ROWS)} rows pass"], done.stderr


def test_the_manual_has_the_same_table():
    assert table_in((ROOT / "docs/reference/programs.md").read_text()) == table_in(locks.__doc__)
