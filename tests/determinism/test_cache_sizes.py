"""No result depends on the size of a cache: with one entry in each (``shrunk.py``), a scenario ends, and has its usual digest."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.determinism.overflows import OVERFLOWS
from tests.determinism.pinned import PINS, SCENARIOS

ROOT = Path(__file__).resolve().parents[2]
SHORT = [*SCENARIOS, "mass-deletion"]
LONG = [name for name in OVERFLOWS if name not in SHORT]


def run_shrunk(program):
    """Return what a program prints. It needs a new process, since most caches are built by an import."""
    command = [sys.executable, "-c", f"import tests.determinism.shrunk\n{program}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=300)
    assert done.returncode == 0, done.stderr
    return done.stdout


def usual_digest(name):
    return json.loads(PINS.read_text())[name] if name in SCENARIOS else OVERFLOWS[name]()


@pytest.mark.parametrize("names", [pytest.param(SHORT, id="short"), pytest.param(LONG, id="long", marks=pytest.mark.slow)])
def test_the_digests_are_the_usual_ones(names):
    program = f"""
from tests.determinism.overflows import OVERFLOWS
from tests.determinism.pinned import SCENARIOS
for name in {names}:
    print(SCENARIOS[name]().digest if name in SCENARIOS else OVERFLOWS[name]())
"""
    shrunk = dict(zip(names, run_shrunk(program).splitlines(), strict=True))
    assert shrunk == {name: usual_digest(name) for name in names}


@pytest.mark.slow
def test_each_kind_of_cache_is_shrunk():
    program = """
from kubesim.api import content_cache, memo, quantity
from kubesim.scheduler.runtime.cycle import STATES_MAX

entries = {}
by_identity = memo.IdentityMemo(len, 100)
by_content = content_cache.ContentCache()
for key in "abc":
    memo.evict_if_full(entries, 100)
    entries[key] = by_identity(key)
    by_content.of_text(key, list)
[lru_size] = {value.cache_info().maxsize for value in vars(quantity).values() if hasattr(value, "cache_info")}
print(len(entries), len(by_identity), len(by_content._entries), lru_size, STATES_MAX)
"""
    assert run_shrunk(program).split() == ["1"] * 5
