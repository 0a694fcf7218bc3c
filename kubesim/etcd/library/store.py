"""``kubesim.Store``: an in-memory etcd for direct use from Python, without Raft or a network.

Its methods come from ``Keyspace``. The compiled base class ``CompiledStoreMethods`` overrides the most frequent of them with faster
versions.
"""

from typing import Any, Self

from kubesim._core.kernel.event_queue import TIME_NS_MAX
from kubesim._core.store.plain_calls import CompiledStoreMethods
from kubesim._core.store.records import KeyValue
from kubesim._core.store.revision_store import Compacted
from kubesim._core.store.transactions import transact
from kubesim.etcd.library.keyspace import Keyspace
from kubesim.etcd.library.transactions import Conditions, Operation, Operations, TxnResult
from kubesim.etcd.library.watch import Feed
from kubesim.etcd.local import LocalEtcd
from kubesim.etcd.requests import Request
from kubesim.etcd.watch import Watcher
from kubesim.kernel.durations import Duration, duration_ns
from kubesim.kernel.loop import Kernel


class Store(CompiledStoreMethods, Keyspace):
    """etcd's multi-version key-value store, in memory and without a network. It has the methods of ``kubesim.etcd.Keyspace``.

    Its clock moves only in ``run_for`` and ``Watch.wait``, so that is where leases expire. It is not thread-safe.

    Examples:
        >>> store = Store()
        >>> store.put("a", "1"), store.put("a", "2")
        (2, 3)
        >>> store.get("a").value, store.get("a", revision=2).value
        (b'2', b'1')
    """

    __slots__ = ("_etcd", "_kernel", "_state")

    def __init__(self) -> None:
        self._kernel = Kernel()
        self._etcd = LocalEtcd(self._kernel)
        self._state = self._etcd.state
        super().__init__(self._etcd.state)

    def __repr__(self) -> str:
        return f"<Store: {len(self._etcd.store):,} keys at revision {self.revision:,}>"

    def txn(self, compare: Conditions = (), success: Operations = (), failure: Operations = ()) -> TxnResult:
        """Run ``success`` if all conditions hold, and ``failure`` otherwise, atomically and in one revision; see ``Keyspace.txn``."""
        return transact(self._state, Operation, TxnResult, compare, success, failure)

    def compact(self, revision: int) -> None:
        """Drop the history before a revision. Reads at that revision and watches from it still work."""
        super().compact(revision)
        self._kernel.run_due(self._kernel.now_ns)  # the watches release the compacted values in an event of this instant

    def run_for(self, duration: Duration) -> Self:
        """Advance the clock, such as by ``"30s"``, and return the store. Leases expire at their deadlines."""
        self._kernel.run_due(_deadline_ns(self._kernel, duration_ns("duration", duration)))
        return self

    def _execute(self, request: Request) -> Any:
        """Execute one etcd request. The methods of ``Keyspace`` are built on this and on ``_feed``."""
        return self._etcd.execute(request)

    def _feed(self, key: bytes, range_end: bytes | None, revision: int, require_leader: bool) -> Feed:
        """Start watching a key or a range, and return the source of its events."""
        return _StoreFeed(self._kernel, self._etcd.watches.watch(key, range_end, revision))


class _StoreFeed:
    """The source of a ``Watch``'s events. It reads past events when it is created, so that a later compaction cannot drop them."""

    def __init__(self, kernel: Kernel, watcher: Watcher) -> None:
        self._kernel = kernel
        self._watcher = watcher
        self._past_events = watcher.take()
        self._error: Compacted | None = None

    def take(self, timeout_ns: int | None) -> list[KeyValue]:
        """Return the new events. While there are none, advance the clock up to the timeout, so that leases can expire."""
        kernel = self._kernel
        if not timeout_ns:
            is_quiet = not self._past_events and self._watcher.skip_if_quiet()  # most polls of many watches find nothing
            return [] if is_quiet else self._take_until(kernel.now_ns)
        deadline_ns = _deadline_ns(kernel, timeout_ns)
        events = self._take_until(kernel.now_ns)
        while not events and kernel.now_ns < deadline_ns and not self._watcher.is_over:
            next_ns = kernel.next_time()  # the time of the next timer, such as a lease's expiry; -1 if there is none
            events = self._take_until(next_ns if 0 <= next_ns < deadline_ns else deadline_ns)
        return events

    def _take_until(self, time_ns: int) -> list[KeyValue]:
        """Advance the clock to ``time_ns``, and return the events that have not been returned yet. Raises Compacted."""
        if self._error is not None:
            raise self._error
        self._kernel.run_due(time_ns)
        try:
            events = self._past_events + self._watcher.take()
        except Compacted as error:
            self._error = error
            raise
        self._past_events = []
        return events

    def cancel(self) -> None:
        """Stop delivering events."""
        self._past_events = []
        self._watcher.cancel()


def _deadline_ns(kernel: Kernel, span_ns: int) -> int:
    if kernel.now_ns + span_ns > TIME_NS_MAX:
        raise ValueError("the duration is too long; virtual time ends in the year 2262")
    return kernel.now_ns + span_ns
