"""An apiserver's copy of etcd, updated from a watch. Its reads, admission plugins and watch cache use it, and it can lag.

It has the read interface of a local etcd, so ``ApiServer`` works with either. Writes go to the quorum.
"""

from collections.abc import Callable, Sequence
from typing import Any

from kubesim._core.store.records import KeyValue
from kubesim._core.store.revision_store import RevisionStore
from kubesim.etcd.requests import READS, Request, execute
from kubesim.etcd.state import State


class Replica:
    """The copy. ``pass_on(request)`` sends a compaction on to etcd."""

    def __init__(self, pass_on: Callable[[Request], object]) -> None:
        self.state = State()
        self._pass_on = pass_on

    @property
    def store(self) -> RevisionStore:
        """The store, for reads, ``changes`` and ``on_change``."""
        return self.state.store

    def fill(self, records: Sequence[KeyValue], revision: int) -> None:
        """Load the result of a full range read at ``revision``. Earlier revisions count as compacted. O(n log n)."""
        self.store.load(sorted(records, key=lambda record: (record.mod_revision, record.sub)), revision, revision)

    def execute(self, request: Request) -> Any:
        """Serve a read, or compact both the copy and etcd. Raises ValueError for any other write."""
        if request[0] in READS:
            return execute(self.state, 0, request)
        if request[0] != "compact":
            raise ValueError(f"{request[0]!r} must go to etcd; a replica serves only {', '.join(sorted(READS))}")
        execute(self.state, 0, request)
        self._pass_on(request)
        return None
