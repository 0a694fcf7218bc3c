"""The history of a store in plain lists and dicts, from which the checks derive what each read and each watch should have seen.

It takes only the list of records from the store. It uses neither the store's index nor its reads, so that it cannot share their bugs.
"""

from bisect import bisect_left, bisect_right, insort
from functools import cached_property
from operator import attrgetter

from kubesim._core.store.records import Change, KeyValue
from kubesim._core.store.revision_store import RevisionStore

CHANGES_PER_KEY = 8  # searching the changes of one key costs about as much as testing this many changes against a range

_revision_of = attrgetter("mod_revision")


class PlainHistory:
    """All records of a store, from its ``compact_revision`` on. ``key`` and ``range_end`` are as in ``RevisionStore.range``."""

    def __init__(self, store: RevisionStore) -> None:
        self.revision = store.revision
        self.compact_revision = store.compact_revision
        self._changes = store.dump()  # first those before ``compact_revision``, by key; then the others, by revision
        # Ranges are read from a replay of the changes, which moves only forwards.
        self._replayed_count = 0
        self._live_keys: list[bytes] = []  # sorted
        self._live_records: dict[bytes, KeyValue] = {}

    @cached_property
    def _changes_by_key(self) -> dict[bytes, list[Change]]:
        by_key: dict[bytes, list[Change]] = {}
        for change in self._changes:
            by_key.setdefault(change.key, []).append(change)
        return by_key

    @cached_property
    def _keys(self) -> list[bytes]:
        """Every key that has ever existed, sorted."""
        return sorted(self._changes_by_key)

    def changes(self, key: bytes, range_end: bytes | None, first_revision: int, last_revision: int) -> list[Change]:
        """Return the changes of a range in order. It searches the range's keys or the revisions' changes, whichever is cheaper."""
        key_span = _key_span(self._keys, key, range_end)
        change_span = _revision_span(self._changes, first_revision, last_revision)
        if len(change_span) < CHANGES_PER_KEY * len(key_span):
            lowest = self._keys[key_span[0]]
            highest = self._keys[key_span[-1]]
            return [change for change in self._changes[change_span.start : change_span.stop] if lowest <= change.key <= highest]
        found: list[Change] = []
        for position in key_span:
            own_changes = self._changes_by_key[self._keys[position]]
            own_span = _revision_span(own_changes, first_revision, last_revision)
            found += own_changes[own_span.start : own_span.stop]
        return sorted(found, key=attrgetter("mod_revision", "sub"))

    def read(self, key: bytes, range_end: bytes | None, revision: int, limit: int) -> tuple[list[KeyValue], int]:
        """Return the records of a range at a revision, at most ``limit`` if that is positive, and their number without the limit.

        Calls are cheapest in the order of their revisions. A call that goes back searches each key that the range has ever had.
        """
        stop = limit if limit > 0 else None
        change_count = bisect_right(self._changes, revision, key=_revision_of)
        if range_end is None or change_count < self._replayed_count:
            records = self._read_by_key(key, range_end, revision)
            return records[:stop], len(records)
        self._replay(change_count)
        span = _key_span(self._live_keys, key, range_end)
        return [self._live_records[self._live_keys[position]] for position in span[:stop]], len(span)

    def _read_by_key(self, key: bytes, range_end: bytes | None, revision: int) -> list[KeyValue]:
        records = []
        for position in _key_span(self._keys, key, range_end):
            own_changes = self._changes_by_key[self._keys[position]]
            count = bisect_right(own_changes, revision, key=_revision_of)
            if count and not own_changes[count - 1].is_delete:
                records.append(own_changes[count - 1])
        return records

    def _replay(self, change_count: int) -> None:
        """Advance the replay until it has applied ``change_count`` changes."""
        for change in self._changes[self._replayed_count : change_count]:
            key = change.key
            if not change.is_delete:
                if key not in self._live_records:
                    insort(self._live_keys, key)
                self._live_records[key] = change
            elif key in self._live_records:  # a compaction keeps a delete at its own revision, but not the record before it
                del self._live_records[key]
                del self._live_keys[bisect_left(self._live_keys, key)]
        self._replayed_count = change_count


def _key_span(keys: list[bytes], key: bytes, range_end: bytes | None) -> range:
    """Return the positions of those sorted ``keys`` that are in a range."""
    start = bisect_left(keys, key)
    if range_end is None:
        return range(start, bisect_right(keys, key, start))
    return range(start, len(keys) if range_end == b"\0" else bisect_left(keys, range_end, start))


def _revision_span(changes: list[Change], first_revision: int, last_revision: int) -> range:
    """Return the positions of the changes from one revision to another, both included."""
    start = bisect_left(changes, first_revision, key=_revision_of)
    return range(start, bisect_right(changes, last_revision, start, key=_revision_of))
