"""The etcd methods for users, shared by ``Store`` and the client of a ``Quorum``.

Each method validates its arguments and builds a request (see ``etcd/requests.py``), which the subclass executes. The helpers
``key_range`` and ``key_or_range`` turn a key, two bounds or a prefix into etcd's (key, range_end).
"""

from typing import Any, NamedTuple

from kubesim._core.etcd.errors import TooManyOperations
from kubesim._core.etcd.kv_types import OPERATIONS_MAX
from kubesim._core.store.plain_calls import KeyValues, key_or_range, key_range, key_values, to_bytes, to_key
from kubesim._core.store.records import KeyValue
from kubesim.etcd import requests
from kubesim.etcd.errors import LeaseNotFound
from kubesim.etcd.library.transactions import Conditions, Operations, Text, Txn, TxnResult, lease_id, whole_number
from kubesim.etcd.library.watch import Feed, Watch
from kubesim.etcd.requests import Request
from kubesim.kernel.durations import Duration, read_argument
from kubesim.kernel.time import SECOND
from kubesim.types import MaybeNone


class LeaseStatus(NamedTuple):
    """A lease's ``remaining`` and ``granted`` time to live in whole seconds, and its ``keys``."""

    remaining: int
    granted: int
    keys: list[bytes]


class Keyspace:
    """etcd's keys, transactions, watches and leases. Keys and values are ``str`` (stored as UTF-8) or ``bytes``, and come back as bytes.

    A read at a ``revision`` raises ``Compacted`` if that was compacted, and ``FutureRevision`` if it does not exist yet.
    """

    __slots__ = ()

    def _execute(self, request: Request) -> Any:
        """Execute a request and return its response."""
        raise NotImplementedError

    def _feed(self, key: bytes, range_end: bytes | None, revision: int, require_leader: bool) -> Feed:
        """Start a watch, and return the source of its events."""
        raise NotImplementedError

    @property
    def revision(self) -> int:
        """The current revision. It is 1 in a new store, and each change adds one."""
        return int(self._execute(requests.Range(b"\0")).revision)  # the response to a read of any key has the revision

    def put(self, key: Text, value: Text, *, lease: int | None = None) -> int:
        """Write a key and return the new revision. With a ``lease``, the key is deleted when the lease ends. Raises LeaseNotFound."""
        return int(self._execute(requests.Put(to_key(key), to_bytes(value, "value"), lease_id(lease))))

    def get(self, key: Text, *, revision: int = 0) -> KeyValue | MaybeNone:
        """Return the key's ``KeyValue``, now or at a ``revision``; None if it does not exist."""
        found = self._execute(requests.Range(to_key(key), revision=whole_number("revision", revision))).kvs
        return found[0] if found else None

    def range(
        self, start: Text | None = None, end: Text | None = None, *, prefix: Text | None = None, revision: int = 0, limit: int = 0
    ) -> KeyValues:
        """Return the keys in [start, end), or those with a ``prefix``, in key order, now or at a ``revision``. A missing bound is open.

        The result is a list with two attributes: ``revision`` is the store's current revision, and ``total`` is the number of keys in
        the range regardless of ``limit``.
        """
        request = requests.Range(*key_range(start, end, prefix), whole_number("revision", revision), whole_number("limit", limit))
        found = self._execute(request)
        return key_values(found.kvs, found.revision, found.count)

    def delete(self, key: Text | None = None, end: Text | None = None, *, prefix: Text | None = None) -> int:
        """Delete a key, the keys in [key, end), or those with a ``prefix``, in one revision. Return how many there were."""
        return int(self._execute(requests.DeleteRange(*key_or_range(key, end, prefix))).deleted)

    def txn(self, compare: Conditions = (), success: Operations = (), failure: Operations = ()) -> TxnResult:
        """Run ``success`` if all conditions hold, and ``failure`` otherwise, atomically and in one revision.

        Each argument is one item or a list of at most 128. A branch may write a key only once. If an operation fails, none has effect.

        Args:
            compare: Conditions on keys, such as ``Key("lock").version == 0``.
            success: ``Put``, ``Get``, ``Range``, ``Delete`` or ``Txn``.
            failure: Operations of the same kinds as in ``success``.
        """
        transaction = Txn(compare, success, failure)
        # etcd would refuse it too, but the client and its history walk a request by recursion.
        if transaction.depth > OPERATIONS_MAX:
            raise TooManyOperations
        return transaction.result(self._execute(requests.Txn(transaction.request)))

    def watch(
        self,
        key: Text | None = None,
        end: Text | None = None,
        *,
        prefix: Text | None = None,
        revision: int = 0,
        require_leader: bool = False,
    ) -> Watch:
        """Watch a key, the keys in [key, end), or those with a ``prefix``. Events start now, or at ``revision`` inclusive.

        On a quorum, one member opens the watch without asking the others, so "now" is that member's revision. With ``require_leader``,
        a member without a leader refuses it with ``Unavailable``, and reading raises that after three election timeouts without one.
        """
        first, range_end = key_or_range(key, end, prefix)
        if range_end not in (None, b"\0") and first >= range_end:
            raise ValueError(f"the range from {first!r} to {range_end!r} is empty; expected an end after the key")
        if whole_number("revision", revision) < 0:
            raise ValueError(f"revision is {revision}; expected 0 or more")
        return Watch(self._feed(first, range_end, int(revision), require_leader))

    def compact(self, revision: int) -> None:
        """Drop the history before a revision. Reads at that revision and watches from it still work."""
        self._execute(requests.Compact(whole_number("revision", revision)))

    def lease(self, ttl: Duration) -> int:
        """Grant a lease and return its ID. ``ttl`` is whole seconds, as a number or like ``"1m"``. As in etcd, the minimum is 2 s."""
        try:
            ttl_seconds, rest_ns = divmod(read_argument(ttl), SECOND)
        except ValueError as error:
            raise ValueError(f"ttl is {ttl!r}; {error}") from None
        if rest_ns:
            raise ValueError(f"ttl is {ttl!r}; expected whole seconds")
        return int(self._execute(requests.Grant(ttl_seconds)))

    def keep_alive(self, lease: int) -> int:
        """Restart a lease's time to live, and return it in seconds. Raises LeaseNotFound if the lease has ended."""
        ttl_seconds = self._execute(requests.KeepAlive(whole_number("lease", lease)))
        if not ttl_seconds:
            raise LeaseNotFound
        return int(ttl_seconds)

    def revoke(self, lease: int) -> int:
        """End a lease, delete its keys in one revision, and return the store's revision. Raises LeaseNotFound."""
        return int(self._execute(requests.Revoke(whole_number("lease", lease))))

    def time_to_live(self, lease: int) -> LeaseStatus | None:
        """Return a lease's remaining time and its keys; None if it has ended."""
        remaining, granted, keys = self._execute(requests.TimeToLive(whole_number("lease", lease)))
        return LeaseStatus(remaining, granted, keys) if granted else None
