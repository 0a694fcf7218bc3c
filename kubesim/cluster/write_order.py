"""Puts the writes that several apiservers report to the audit hooks into etcd's order.

An apiserver reports a write when etcd has answered it. So a paused one reports late, and one that is killed in between never does.
"""

from collections.abc import Callable

from kubesim._core.store.records import Change
from kubesim._core.store.revision_store import RevisionStore
from kubesim.apiserver.registry import Resource


class WriteOrder:
    """Follows the reports from now on, for one reader of ``resource``. ``store`` returns a store with each acknowledged write."""

    def __init__(self, store: Callable[[], RevisionStore], resource: Resource) -> None:
        self._store = store
        self._key_range = resource.whole_range
        self._revision = store().revision  # the reader has all changes up to this one

    def is_late(self, revision: int) -> bool:
        """Whether the reader has the write of this revision already."""
        return revision <= self._revision

    def advance(self, revision: int) -> list[Change]:
        """Take note of a report that is not late, and return the resource's earlier changes that nobody has reported."""
        known_revision = self._revision
        self._revision = revision
        if revision == known_revision + 1:
            return []
        store = self._store()
        start, end = self._key_range
        changes = store.changes(max(known_revision, store.compact_revision - 1))
        return [change for change in changes if change.mod_revision < revision and start <= change.key < end]
