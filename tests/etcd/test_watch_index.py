"""The index of watched ranges against a check of every range, and what an ended watch leaves behind."""

import random
import weakref
from itertools import product

import pytest

from kubesim._core.etcd.watch_index import WatchedRange, WatchIndex
from kubesim._core.store.revision_store import RevisionStore
from kubesim.etcd.watch import WatchHub
from kubesim.kernel import Kernel

KEYS = sorted(bytes(each) for size in (1, 2, 3) for each in product(b"\0ab\xff", repeat=size))


def test_each_range_gets_exactly_its_keys():
    store, index, changed = RevisionStore(), WatchIndex(), {}
    for key in KEYS:
        store.put(key, b"")
    ranges = [WatchedRange(key, stop, True, True) for key in KEYS for stop in [*KEYS, None] if stop is None or key < stop]
    for watched in ranges:
        index.add(watched)
    removed = set(random.Random(1).sample(ranges, 500))
    for watched in removed:
        index.remove(watched)
    index.distribute(store.changes(1), changed)
    assert changed.keys() == set(ranges) - removed
    for watched in changed:
        expected = [key for key in KEYS if watched.key <= key and (watched.stop is None or key < watched.stop)]
        assert [change.key for change in watched.recent] == expected


@pytest.mark.parametrize("start_revision", [0, 1])
def test_a_cancelled_watch_of_a_quiet_key_is_freed(start_revision):
    def on_ready():
        pass

    hub, callback = WatchHub(Kernel(), RevisionStore()), weakref.ref(on_ready)
    hub.watch(b"a")
    hub.watch(b"a", None, start_revision, on_ready).cancel()
    del on_ready
    assert callback() is None
