"""Runs ``tools/tiny_search.py`` for the tests of tiny replays and tiny clusters."""

import secrets
import sys
from pathlib import Path

from hypothesis import settings

from tests import zygote

ROOT = Path(__file__).parents[2]


def search(*arguments):
    return zygote.run([sys.executable, *arguments], cwd=ROOT, timeout=7200)


def assert_search_passes(pytestconfig, fixed_count, new_count, *flags):
    """Search the first ``fixed_count`` cases, or under ``make seeds`` ``new_count`` others."""
    if settings().derandomize:
        first_seed = 0
        count = fixed_count
    else:
        first_seed = int(pytestconfig.getoption("--hypothesis-seed") or secrets.randbelow(10**9)) * new_count
        count = new_count
    done = search("-m", "tools.tiny_search", *flags, f"--first={first_seed}", f"--cases={count}")
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"tiny: {count:,} cases" in done.stdout
