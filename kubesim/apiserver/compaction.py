"""Compacts etcd every five minutes, to the revision that it had at the previous round.

A list continuation or a watch can therefore resume for five to ten minutes. Upstream writes the key ``compact_rev_key`` in every round.
This implementation does not, and stops its timer once all history is compacted, so that an idle simulation has no events left.

Upstream: apiserver/pkg/storage/etcd3/compact.go.
"""

from collections.abc import Callable
from typing import Any

from kubesim.etcd.requests import Compact
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MINUTE
from kubesim.kernel.timer import Timer

INTERVAL_NS = 5 * MINUTE


class Compactor:
    """Runs compaction rounds from the first write until all history is compacted."""

    __slots__ = ("_etcd", "_previous_revision", "interval_ns", "is_armed", "on_round", "timer")

    def __init__(self, kernel: Kernel, etcd: Any, interval_ns: int = INTERVAL_NS) -> None:
        self.interval_ns = interval_ns
        self.timer = Timer(kernel)
        self.on_round: Callable[[], object] = lambda: None  # other upkeep, which is needed only after writes
        self._etcd = etcd
        self.is_armed = False  # a round is scheduled
        self._previous_revision = 0

    def on_write(self) -> None:
        """Schedule a round after a write, unless one is scheduled. O(1)."""
        if not self.is_armed:
            self.is_armed = True
            self.timer.start(self.interval_ns, self._compact)

    def _compact(self) -> None:
        self.on_round()
        store = self._etcd.store
        head, target = store.revision, self._previous_revision
        if target > max(store.compact_revision, 0):
            self._etcd.execute(Compact(target))
        self._previous_revision = head
        self.is_armed = head > store.compact_revision
        if self.is_armed:
            self.timer.start(self.interval_ns, self._compact)
