"""A compaction in slices, between which the store is used, against one that is done at once."""

import random
from collections import deque

import pytest

from kubesim._core.etcd import history
from kubesim._core.etcd.backend import FILE_BYTES_MIN, stored_bytes
from kubesim._core.store.revision_store import Compacted, RevisionStore
from kubesim.etcd.state import State
from kubesim.quorum.checks.reference import comparable_response
from tests.etcd.reference.hashes import Hashes


def sliced_state():
    state, slices = State(), deque()
    state.work.schedule = slices.append
    return state, slices


def write(store, writes):
    store.begin()
    for key, value in writes:
        if value is None:
            store.delete(key)
        else:
            store.put(key, value)
    store.commit()


def check_a_loaded_copy(state):
    copy = State()
    copy.load(state.dump(), now_ns=0)
    assert copy.backend.used_bytes == state.backend.used_bytes
    copy.compact(copy.put(b"0", b""))
    assert copy.backend.used_bytes == FILE_BYTES_MIN + stored_bytes(copy.store.dump())


@pytest.mark.parametrize("seed", range(12))
def test_hashes_dumps_and_sizes_do_not_depend_on_the_slices(seed, monkeypatch):
    monkeypatch.setattr(history, "SLICE_RECORDS", 3)
    draw, keys = random.Random(seed), [b"%d" % number for number in range(1 + seed**2 // 2)]
    state, slices = sliced_state()
    store, hashes = RevisionStore(), Hashes()
    found, expected = [], []
    peak_bytes = 0
    for _ in range(200):
        writes = [(draw.choice(keys), draw.choice([None, b"", b"value"])) for _ in range(draw.randrange(4))]
        write(store, writes)
        write(state.store, writes)
        peak_bytes = max(peak_bytes, FILE_BYTES_MIN + stored_bytes(store.dump()))
        revision = draw.randint(max(store.compact_revision, 0), store.revision)
        if draw.random() < 0.2 and revision > store.compact_revision:
            hashes.compact(store, revision)
            state.compact(revision)
        expected.append(hashes.at(store, revision))
        state.work.add(state.hashes.at(revision), found.append)
        for _ in range(draw.randrange(40)):
            if slices:
                slices.popleft()()
        assert comparable_response(state.store.dump()) == comparable_response(store.dump())
        if draw.random() < 0.3:
            assert (state.backend.used_bytes, state.backend.file_bytes) == (FILE_BYTES_MIN + stored_bytes(store.dump()), peak_bytes)
            check_a_loaded_copy(state)
    while slices:
        slices.popleft()()
    state.store.check()
    assert found == expected
    assert state.backend.used_bytes == FILE_BYTES_MIN + stored_bytes(store.dump())


def test_old_revisions_are_refused_before_the_first_slice():
    state, slices = sliced_state()
    for _ in range(5_000):
        state.put(b"a", b"")
    state.compact(5_000)
    with pytest.raises(Compacted):
        state.store.get(b"a", 4_999)
    slice_count = 0
    while slices:
        slices.popleft()()
        slice_count += 1
    assert slice_count >= 10
