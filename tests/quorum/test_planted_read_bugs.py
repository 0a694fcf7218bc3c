"""``Quorum.check`` finds bugs in the shortcuts of ranges and watches. It reads a plain history, so it does not repeat them."""

import pytest

from kubesim import Quorum
from kubesim._core.store.revision_store import RevisionStore
from kubesim.etcd import Put
from kubesim.etcd.kv import RangeResponse
from kubesim.etcd.requests import Range
from kubesim.etcd.watch import Watcher
from kubesim.quorum import Broken
from tests.etcd.schedules.bugs.switch import Bug, Patch


def run_a_queue():
    """Take some jobs, read an old page, and then watch the few jobs from an old revision, among many changes of other keys."""
    quorum = Quorum(members=1, seed=1)
    client = quorum.client()
    client.txn(success=[Put("jobs/2", "x"), Put("jobs/1", "x")])
    old_revision = client.put("jobs/3", "x")
    for _ in range(2):
        client.delete(client.range(prefix="jobs/", limit=1)[0].key)
    client.range(prefix="jobs/", revision=old_revision, limit=1)
    for _ in range(160):
        client.put("other", "x")
    client.watch(prefix="jobs/", revision=2).wait("1s")
    return quorum


def in_ranges(name, distort):
    """Return a bug in the members' ranges. ``distort`` gets a store, the request and its result, and returns the records and the count."""

    def make(original):
        def execute(request, state, now_ns):
            found = original(request, state, now_ns)
            if request.range_end is None or not isinstance(state.store, RevisionStore):
                return found
            records, count = distort(state.store, request, found)
            return RangeResponse(records, count, count > len(records), found.revision)

        return execute

    return Bug(name, "rule K1", name, ("K1",), (Patch(Range, "execute", make),))


def in_late_watches(name, distort):
    """Return a bug in the changes that a watcher reads by following its keys."""

    def make(original):
        def read_by_key(watcher, hub, limit):
            changes = original(watcher, hub, limit)
            return changes and distort(changes)

        return read_by_key

    return Bug(name, "rule W7", name, ("W7",), (Patch(Watcher, "_read_by_key", make),))


def skip_a_live_key(store, request, found):
    records = store.range(request.key, request.range_end, request.revision).kvs
    return records[1:2], found.count


def skip_keys_deleted_since(store, request, found):
    records = store.range(request.key, request.range_end, request.revision).kvs
    return [each for each in records if store.get(each.key)][:1], found.count


def count_the_present_keys(store, request, found):
    return found.kvs, store.range(request.key, request.range_end).count


BUGS = (
    in_ranges("a range skips a live key", skip_a_live_key),
    in_ranges("an old page skips the keys deleted since", skip_keys_deleted_since),
    in_ranges("an old page counts the present keys", count_the_present_keys),
    in_late_watches("a late watch misses deletes", lambda changes: [each for each in changes if not each.is_delete]),
    in_late_watches("a late watch misses its last change", lambda changes: changes[:-1]),
    in_late_watches("a late watch orders a revision by key", lambda changes: sorted(changes, key=lambda each: (each.revision, each.key))),
)


def test_the_correct_run_passes():
    run_a_queue().check()


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_a_planted_bug_is_found(bug):
    with bug.switched_on(), pytest.raises(Broken) as broken:
        run_a_queue().check()
    assert broken.value.rule in bug.rules
