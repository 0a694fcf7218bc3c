"""The history that ``Quorum.check`` reads equals the store's plain model, whichever way it searches.

- A read gives the keys of its revision and their count, in any order of revisions.
- The changes of a range between two revisions are those of the log.
"""

from random import Random
from unittest.mock import patch

from kubesim._core.store.revision_store import RevisionStore
from kubesim.quorum.checks import plain_history
from tests.etcd.plain_store import PlainStore, covers, plain
from tests.property.seeded import for_seeds

KEYS = (b"\0", b"a", b"a\0", b"ab", b"b", b"\xff")


def draw_stores(rng):
    """Return a store and its model. The store of a cluster may be compacted before the checks attach to it."""
    store = RevisionStore()
    model = PlainStore()
    for _ in range(40):
        keys = rng.choices(KEYS, k=rng.choice((1, 1, 3)))
        deletes = [rng.random() < 0.4 for _ in keys]
        for each in (store, model):
            each.begin()
            for key, is_delete in zip(keys, deletes, strict=True):
                if is_delete:
                    each.delete_range(key, None)
                else:
                    each.put(key, b"")
            each.commit()
    if rng.random() < 0.5:
        store.compact(rng.randint(1, store.revision))
    return store, model


@for_seeds(25)
def test_reads_and_changes_equal_the_model(seed):
    rng = Random(seed)
    store, model = draw_stores(rng)
    history = plain_history.PlainHistory(store)
    revisions = [rng.randint(max(store.compact_revision, 1), store.revision) for _ in range(20)]
    for revision in rng.choice((revisions, sorted(revisions))):
        key = rng.choice(KEYS)
        range_end = rng.choice((None, b"\0", rng.choice(KEYS)))
        limit = rng.randint(-1, 2)
        records, count = history.read(key, range_end, revision, limit)
        assert ([plain(each) for each in records], count) == model.range(key, range_end, revision, limit)[:2]

        last_revision = rng.choice(revisions)
        with patch.object(plain_history, "CHANGES_PER_KEY", rng.choice((0, 1000))):
            changes = history.changes(key, range_end, revision + 1, last_revision)
        expected = [each for each in model.log if revision < each.revision <= last_revision and covers(key, range_end, each.key)]
        assert [plain(each) for each in changes] == expected
