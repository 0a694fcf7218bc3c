"""Every cache is shrunk by ``tests/determinism/shrunk.py`` or by the checked build, so that the tests overflow it.

A cache that a helper of ``api/memo.py`` bounds needs nothing more. Any other needs a size whose comment ends in "shrinks to N".
"""

import re
from pathlib import Path

import pytest

PACKAGE = Path(__file__).resolve().parents[2] / "kubesim"
COMPILED_SUFFIXES = (".pyx", ".pxd", ".pxi")
CONSTANT = re.compile(r"^(?: {4}|DEF |cdef \w+ )?(?P<name>_?[A-Z][A-Z0-9_]*) = (?P<value>\d[^#\n]*)(?P<comment>#.*)?$", re.MULTILINE)
# A test of a table's length, and, within three lines, a removal from that table. So code bounds a cache by hand, or skips the helper.
EVICTION = re.compile(
    r"len\((?P<table>[\w.]+)\) (?:>|>=|==) (?:\d+ \* )?(?P<bound>[\w.]+):.*\n(?:.*\n){0,2}?"
    r" *(?:del (?P=table)\[|(?P=table)\.(?:clear|pop\w*)\(|evict_if_full\((?P=table),)"
)
# Compiled code also has hash tables and buffers in C arrays, which only the name or the comment of their size betrays.
CACHE_WORDS = re.compile(r"(?<![a-z])(cache[sd]?(?![ _]line)|recent|buffer|ring|spares)(?![a-z])", re.IGNORECASE)
# These bounds look like a cache's, but are not shrunk.
NOT_SHRUNK = {
    "_core/api/trees.pyx self.size_max": "it is CACHED_CONTAINERS_MAX of api/plain.py, which shrinks",
    "_core/array_loop/score_index.pyx CHANGE_COST": "a cost",
    "_core/client/correlator.pyx CACHE_SIZE": "as in client-go, an eviction changes the Events",
    "_core/client/correlator.pyx EVICTED_TOGETHER": "the same",
    "_core/kernel/fingerprint.pyx CACHED_REFCOUNT_MIN": "a count of references",
    "_core/replay/prefetch.pxd EXITS_MIN": "it concerns the processor's cache",
    "kernel/rng.py SERIES_MAX": "a limit of the manual, beyond which Pods draw other values",
    "etcd/hashes.py CACHED_MAX": "as in etcd, it decides for which compactions a member still knows the hash",
    "etcd/simulated/machine.py FORWARDED_MAX": "the window in which a duplicate is detected",
    "cluster/programs/progress.py OBJECTS_MAX": "the window in which a write of only timestamps is detected",
    "network/proxy/modes/contract.py AFFINITIES_MAX": "the clients whose session affinity is kept",
    "server/apiserver/ui/history.py WRITES_MAX": "the writes that are shown",
}


def is_shrinking(constant):
    return re.fullmatch(r"[\d_]+ +", constant["value"]) and re.search(r" shrinks to \d+$", constant["comment"] or "")


def fixed_sizes(source, is_compiled):
    """Return the sizes of the caches in a source that nothing shrinks."""
    constants = list(CONSTANT.finditer(source))
    sizes = {eviction["bound"] for eviction in EVICTION.finditer(source)} - {"0", "1"}
    sizes |= {each["name"] for each in constants if "shrinks to" in each[0]}  # a comment in the wrong form would have no effect
    if is_compiled:
        sizes |= {each["name"] for each in constants if CACHE_WORDS.search(each[0])}
    return sizes - {each["name"] for each in constants if is_shrinking(each)}


@pytest.mark.slow
def test_every_cache_shrinks():
    found = set()
    for path in PACKAGE.rglob("*"):
        if path.suffix in (".py", *COMPILED_SUFFIXES):
            sizes = fixed_sizes(path.read_text(encoding="utf-8"), path.suffix in COMPILED_SUFFIXES)
            found |= {f"{path.relative_to(PACKAGE).as_posix()} {size}" for size in sizes}
    assert found == NOT_SHRUNK.keys(), 'use a helper of api/memo.py, or end the comment of the size with "shrinks to 1"'


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("if len(self.seen) >= SEEN_MAX:\n    self.seen.clear()", {"SEEN_MAX"}),
        ("while len(seen) > 500:\n    oldest = next(iter(seen))\n    del seen[oldest]", {"500"}),
        ("cdef enum:\n    SLOTS = 64  # of the cache", {"SLOTS"}),
        ("SEEN_MAX = 1 << 10  # shrinks to 1", {"SEEN_MAX"}),
        ("SEEN_MAX = 1024  # shrinks to 1\nif len(seen) == SEEN_MAX:\n    seen.popitem()", set()),
        ("evict_if_full(seen, SEEN_MAX)", set()),
    ],
)
def test_a_new_cache_is_noticed(source, expected):
    assert fixed_sizes(source, is_compiled=True) == expected
