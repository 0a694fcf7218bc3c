"""The clients' history, and the proof that it is linearizable.

Deciding linearizability is NP-complete in general, but etcd's responses name their revision, and that gives the order. What is left is
linear: each response must be the reference's at that revision (``check_responses``), and the order must respect real time, so that no
operation takes effect before one that had returned when it was called (``check_order``). A violation involves two or three operations.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from types import SimpleNamespace
from typing import Any, cast

from kubesim._core.store.revision_store import Compacted, FutureRevision, RevisionStore
from kubesim.etcd.kv import RangeResponse
from kubesim.etcd.requests import Request, execute
from kubesim.etcd.state import State
from kubesim.etcd.unavailable import ClusterError
from kubesim.kernel.loop import Kernel
from kubesim.quorum.checks.operations import Operation, revision_of
from kubesim.quorum.checks.reference import Applied, Reference, plain_response
from kubesim.quorum.checks.rules import Broken
from kubesim.quorum.checks.watches import WatchRecord

Done = Callable[[Any, Exception | None], object]
ALWAYS_CHANGE = ("put", "put_if", "delete_if")  # if their response is a revision
LOGGED = (*ALWAYS_CHANGE, "delete_range", "txn", "compact", "revoke", "api")  # their request is in the log as the same object


class History:
    """All recorded operations in the order of their calls, and all watches."""

    def __init__(self, kernel: Kernel, start_ns: int) -> None:
        self.operations: list[Operation] = []
        self.watches: list[WatchRecord] = []
        self._returned: list[Operation] = []
        self._kernel = kernel
        self._start_ns = start_ns

    def record(self, client: str, request: Request, done: Done, is_serializable: bool = False) -> Done:
        """Record a call that is made now. Return the callback for its response, which records that and calls ``done``."""
        operation = Operation(client, request, is_serializable, self._kernel.now_ns - self._start_ns, len(self._returned))
        self.operations.append(operation)

        def returned(response: Any, error: Exception | None) -> None:
            operation.returned_ns = self._kernel.now_ns - self._start_ns
            operation.response = response
            operation.error = error
            if error is None:
                operation.revision = revision_of(request, response)
            self._returned.append(operation)
            done(response, error)

        return returned

    # -- real time

    def check_order(self, stale_reads: bool = True) -> None:
        """Check that revisions respect real time (K1), from the responses alone. ``stale_reads`` exempts serializable reads."""
        ordered = [each for each in self.operations if each.revision and not (stale_reads and each.is_serializable)]
        self._check_order([(each, each.revision, each.request[0] in ALWAYS_CHANGE) for each in ordered])

    def _check_order(self, placed: Sequence[tuple[Operation, int, bool]]) -> None:
        """``placed`` has each operation with its revision, and whether it made that revision."""
        floors = [0, *accumulate((each.revision for each in self._returned), max)]
        late = [(each, revision - is_new) for each, revision, is_new in placed if revision - is_new < floors[each.returned_count]]
        if not late:
            return
        for operation, seen in late:  # a pair with a key in common is the clearest
            for missed in self._missed(operation, seen):
                if missed.touches(operation):
                    raise self._out_of_order(operation, seen, missed)
        operation, seen = late[0]
        raise self._out_of_order(operation, seen, next(self._missed(operation, seen)))

    def _missed(self, operation: Operation, seen: int) -> Iterator[Operation]:
        return (each for each in self._returned[: operation.returned_count] if each.revision > seen)

    def _out_of_order(self, operation: Operation, seen: int, missed: Operation) -> Broken:
        writes = [each for each in self._returned if 0 < each.revision <= seen and not each.is_read and each.touches(operation)]
        shown = [*writes[-1:], missed, operation] if operation.is_read else [missed, operation]
        text = f"the last operation sees revision {seen}, although revision {missed.revision} had been returned before it was called"
        return _broken("K1", text, *shown)

    # -- the reference

    def check_responses(self, reference: Reference) -> None:
        """Check every response, error and watch event against the reference."""
        entries: dict[int, list[Applied]] = {}  # by the identity of their request
        for entry in reference.log:
            entries.setdefault(id(entry.request), []).append(entry)
        granted = {entry.response for entry in reference.log if entry.request is not None and entry.request[0] == "grant"}
        placed = []
        for operation in self.operations:
            if operation.is_read:
                _check_read(operation, reference)
            elif operation.request[0] == "grant" and operation.response is not None and operation.response not in granted:
                raise _broken("K1", "an acknowledged lease is not in the log", operation)
            elif operation.request[0] in LOGGED and (effect := _check_write(operation, entries.get(id(operation.request), []))):
                placed.append((operation, effect.revision, effect.has_changed))
        self._check_order(placed)
        for watch in self.watches:
            watch.check(reference.history)


def _broken(rule: str, text: str, *operations: Operation) -> Broken:
    return Broken(rule, text, tuple(map(str, operations)))


def _check_write(operation: Operation, entries: list[Applied]) -> Applied | None:
    """Check a write against the entries that carry its request, and return the entry with which it took effect."""
    is_repeated = operation.request[0] == "revoke"  # clients send it again, since only the first can have an effect
    if len(entries) > 1 and not is_repeated:
        raise _broken("K1", f"a write was executed {len(entries)} times, at revisions {[each.revision for each in entries]}", operation)
    outcome = operation.response if operation.error is None else operation.error
    if operation.is_unknown or (is_repeated and operation.error is not None):
        return entries[0] if entries else None
    if not entries:
        if operation.error is None:
            raise _broken("K1", "an acknowledged write is not in the log", operation)
        return None
    if isinstance(operation.error, ClusterError):
        raise _broken("K12", f"a write that failed for certain was executed at revision {entries[0].revision}", operation)
    if plain_response(outcome) != entries[0].response:
        raise _broken("K1", f"a write should have returned {entries[0].response}", operation)
    return entries[0]


def _check_read(operation: Operation, reference: Reference) -> None:
    rule = "K11" if operation.is_serializable else "K1"
    error = operation.error
    if isinstance(error, Compacted) and error.compact_revision > reference.state.store.compact_revision:
        raise _broken(rule, f"a read is refused, but revision {error.compact_revision} was never compacted", operation)
    if operation.revision > reference.history.revision:
        raise _broken(rule, f"a read sees a revision after the last committed one, {reference.history.revision}", operation)
    if not operation.revision or operation.request[0] == "barrier":
        return
    past = SimpleNamespace(store=_Past(reference.history, operation.revision))
    try:
        expected = execute(cast(State, past), 0, operation.request)
    except Compacted:
        return  # before the reference began
    except FutureRevision as refusal:
        expected = refusal
    if plain_response(expected) != plain_response(operation.response):
        raise _broken(rule, f"a read differs from the store at revision {operation.revision}: {plain_response(expected)}", operation)


class _Past:
    """A store as it was at a revision, as far as reads and read-only transactions use one."""

    def __init__(self, store: RevisionStore, revision: int) -> None:
        self._store = store
        self.revision = revision
        self.compact_revision = store.compact_revision

    def range(self, key: bytes, range_end: bytes | None = None, revision: int = 0, limit: int = 0, count_only: bool = False) -> Any:
        """Read at that revision, or at an earlier one."""
        if revision > self.revision:
            raise FutureRevision(revision, self.revision)
        found = self._store.range(key, range_end, revision if revision > 0 else self.revision, limit, count_only)
        return RangeResponse(found.kvs, found.count, found.more, self.revision)

    def begin(self) -> None:
        """Do nothing."""

    def commit(self) -> int:
        """Return that revision."""
        return self.revision
