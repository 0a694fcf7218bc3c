"""Records the operations of a quorum's clients, and checks that this history is linearizable.

Deciding linearizability is NP-complete in general, but etcd's responses carry their revision, which gives the order. That leaves two
checks, each in near-linear time:

- ``check_responses`` compares each response with the ``Reference``, a separate copy of etcd's state that executes the committed log.
- ``check_order`` verifies that if operation A returned before B was called, B does not see an older revision than A.

A failed check raises ``Broken`` with the operations involved and a rule code from ``rules.py``, which is K1 (operations are
linearizable), K11 (a serializable read shows a past state) or K12 (a refused write has no effect).
"""

from collections.abc import Callable, Container, Iterator, Sequence
from itertools import accumulate
from types import SimpleNamespace
from typing import Any, cast

from kubesim._core.store.revision_store import Compacted, FutureRevision
from kubesim.etcd.errors import LeaseNotFound
from kubesim.etcd.kv import RangeResponse
from kubesim.etcd.requests import Grant, KeepAlive, Range, Request, Revoke
from kubesim.etcd.state import State
from kubesim.kernel.loop import Kernel
from kubesim.quorum.checks.operations import Note, Operation, format_span, revision_of
from kubesim.quorum.checks.plain_history import PlainHistory
from kubesim.quorum.checks.reference import AppliedEntry, Reference, comparable_response
from kubesim.quorum.checks.rules import Broken
from kubesim.quorum.checks.watches import WatchRecord

Done = Callable[[Any, Exception | None], object]
REVISION_CREATING_KINDS = ("put", "put_if", "delete_if")  # a nonzero response is a revision that the request created
# The requests whose tuple is put into the Raft log as the same object, so that their log entries can be found by identity.
# The kind "api" wraps a message that a real etcd client sent to the gRPC API.
LOGGED_KINDS = (*REVISION_CREATING_KINDS, "delete_range", "txn", "compact", "revoke", "api")


class History:
    """All operations in the order of their calls, and all watches. Their times count from ``start_ns`` on the clock of ``kernel``."""

    def __init__(self, kernel: Kernel, start_ns: int) -> None:
        self.operations: list[Operation] = []
        self.watches: list[WatchRecord] = []
        self.watch_notes: list[Note] = []  # the starts, ends and refusals of watches, for timelines
        self._returned: list[Operation] = []  # in the order of their responses
        self._kernel = kernel
        self._start_ns = start_ns

    def record(self, client: str, request: Request, done: Done, is_serializable: bool = False) -> Done:
        """Record a call that starts now. Return a callback that records the response and then calls ``done``."""
        operation = Operation(client, request, is_serializable, self._kernel.now_ns - self._start_ns, len(self._returned))
        self.operations.append(operation)

        def on_response(response: Any, error: Exception | None) -> None:
            operation.returned_ns = self._kernel.now_ns - self._start_ns
            operation.response = response
            operation.error = error
            if error is None:
                operation.revision = revision_of(request, response)
            self._returned.append(operation)
            done(response, error)

        return on_response

    def begin_watch(self, client: str, watch: WatchRecord) -> None:
        """Record a watch that a member has just confirmed."""
        self.watches.append(watch)
        self._note_watch(client, watch.key, watch.range_end, f"starts at revision {watch.start_revision}")

    def end_watch(self, client: str, watch: WatchRecord, cause: Exception | str) -> None:
        """Note that a watch ends now."""
        self._note_watch(client, watch.key, watch.range_end, f"ends after revision {watch.revision} -> {_format_cause(cause)}")

    def refuse_watch(self, client: str, key: bytes, range_end: bytes | None, cause: Exception | str) -> None:
        """Note that a watch ends before a member has confirmed it."""
        self._note_watch(client, key, range_end, f"does not start -> {_format_cause(cause)}")

    def _note_watch(self, client: str, key: bytes, range_end: bytes | None, text: str) -> None:
        time_ns = self._kernel.now_ns - self._start_ns
        self.watch_notes.append(Note(time_ns, f"{client}: watch {format_span(key, range_end)} {text}", client))

    # -- real time

    def check_order(self, stale_reads: bool = True) -> None:
        """Check that revisions respect real time (K1), from the responses alone. ``stale_reads`` exempts serializable reads."""
        ordered = [each for each in self.operations if each.revision and not (stale_reads and each.is_serializable)]
        self._check_order([(each, each.revision, each.request.kind in REVISION_CREATING_KINDS) for each in ordered])

    def _check_order(self, with_revisions: Sequence[tuple[Operation, int, bool]]) -> None:
        """Check the order of operations, each given as (operation, its revision, whether it created that revision)."""
        # newest_revisions[n] is the highest revision among the first n responses. ``operation.returned_count`` is the number of responses
        # that had arrived when the operation was called.
        newest_revisions = [0, *accumulate((each.revision for each in self._returned), max)]
        stale = []
        for operation, revision, created_it in with_revisions:
            seen_revision = revision - 1 if created_it else revision
            if seen_revision < newest_revisions[operation.returned_count]:
                stale.append((operation, seen_revision))
        if not stale:
            return
        for operation, seen_revision in stale:  # prefer to report two operations on the same key, which is easiest to understand
            for missed in self._missed_operations(operation, seen_revision):
                if missed.touches(operation):
                    raise self._order_violation(operation, seen_revision, missed)
        operation, seen_revision = stale[0]
        raise self._order_violation(operation, seen_revision, next(self._missed_operations(operation, seen_revision)))

    def _missed_operations(self, operation: Operation, seen_revision: int) -> Iterator[Operation]:
        """Return the operations that had returned a revision above ``seen_revision`` before ``operation`` was called."""
        return (each for each in self._returned[: operation.returned_count] if each.revision > seen_revision)

    def _order_violation(self, operation: Operation, seen: int, missed: Operation) -> Broken:
        """Return the error for an operation that saw the revision ``seen``, although ``missed`` had returned a later one."""
        writes = [each for each in self._returned if 0 < each.revision <= seen and not each.is_read and each.touches(operation)]
        shown = [*writes[-1:], missed, operation] if operation.is_read else [missed, operation]
        text = f"the last operation sees revision {seen}, although revision {missed.revision} had been returned before it was called"
        return _violation("K1", text, *shown)

    # -- the reference

    def check_responses(self, reference: Reference) -> None:
        """Check every response, error and watch event against the reference."""
        entries: dict[int, list[AppliedEntry]] = {}  # keyed by id(entry.request), since equal requests may be different calls
        for entry in reference.log:
            entries.setdefault(id(getattr(entry.request, "origin", entry.request)), []).append(entry)
        history = PlainHistory(reference.history)
        reads = sorted((each for each in self.operations if each.is_read), key=_revision_read)
        expected_responses = {read: _expected_response(read, history) for read in reads}
        with_revisions = []
        for operation in self.operations:
            if operation in expected_responses:
                _check_read(operation, expected_responses[operation], reference)
            elif isinstance(operation.request, Grant):
                _check_grant(operation, entries.get(id(operation.request), []))
            elif operation.request.kind in LOGGED_KINDS:
                effect = _check_write(operation, entries.get(id(operation.request), []))
                if effect is not None:
                    with_revisions.append((operation, effect.revision, effect.has_changed))
        self._check_order(with_revisions)
        for watch in self.watches:
            watch.check(history)

    def check_renewals(self, renewals: Container[int]) -> None:
        """Check each ``KeepAlive`` against ``renewals``, which has the ``id`` of those that renewed a lease."""
        for operation in self._returned:
            if isinstance(operation.request, KeepAlive):
                has_renewed = id(operation.request) in renewals
                if operation.response and not has_renewed:
                    raise _violation("K1", "an acknowledged renewal did not reach the leader", operation)
                if has_renewed and operation.is_refused:
                    raise _violation("K12", "a renewal that failed for certain has renewed the lease", operation)


def _format_cause(cause: Exception | str) -> str:
    return cause if isinstance(cause, str) else f"{type(cause).__name__} ({cause})"


def _violation(rule: str, text: str, *operations: Operation) -> Broken:
    return Broken(rule, text, tuple(map(str, operations)))


def _check_grant(operation: Operation, entries: list[AppliedEntry]) -> None:
    """Check a grant against its entries. There may be several, since clients retry it."""
    if operation.response is not None and all(operation.response != entry.response for entry in entries):
        raise _violation("K1", "an acknowledged lease is not in the log", operation)
    if entries and operation.is_refused:
        raise _violation("K12", "a lease was granted, although the request failed for certain", operation)


def _check_write(operation: Operation, entries: list[AppliedEntry]) -> AppliedEntry | None:
    """Check a write against the entries that carry its request, and return the entry with which it took effect."""
    may_be_retried = isinstance(operation.request, Revoke)  # clients retry a revoke, since only the first can have an effect
    if len(entries) > 1 and not may_be_retried:
        raise _violation("K1", f"a write was executed {len(entries)} times, at revisions {[each.revision for each in entries]}", operation)
    outcome = operation.response if operation.error is None else operation.error
    # If the client cannot know the outcome, the write may or may not be in the log.
    if operation.is_outcome_unknown or (may_be_retried and isinstance(operation.error, LeaseNotFound)):
        return entries[0] if entries else None
    if not entries:
        if operation.error is None:
            raise _violation("K1", "an acknowledged write is not in the log", operation)
        return None
    if operation.is_refused:
        raise _violation("K12", f"a write that failed for certain was executed at revision {entries[0].revision}", operation)
    if comparable_response(outcome) != entries[0].response:
        raise _violation("K1", f"a write should have returned {entries[0].response}", operation)
    return entries[0]


def _revision_read(read: Operation) -> int:
    """Return the revision whose state a read shows."""
    request = read.request
    return request.revision if isinstance(request, Range) and request.revision > 0 else read.revision


def _expected_response(read: Operation, history: PlainHistory) -> Any:
    """Execute a read again, at the revision that its response reports. Return None if there is no result to compare."""
    if not read.revision or read.request.kind == "barrier":
        return None  # the read failed, or it is a "barrier", which records only a revision
    past = SimpleNamespace(store=_StoreAtRevision(history, read.revision))
    try:
        return read.request.execute(cast(State, past), now_ns=0)
    except Compacted:
        return None  # the revision was compacted before the reference was created
    except FutureRevision as refusal:
        return refusal


def _check_read(operation: Operation, expected: Any, reference: Reference) -> None:
    """Check that the revision of a read has existed, and that its response is the ``expected`` one."""
    rule = "K11" if operation.is_serializable else "K1"
    error = operation.error
    if isinstance(error, Compacted) and error.compact_revision > reference.state.store.compact_revision:
        raise _violation(rule, f"a read is refused, but revision {error.compact_revision} was never compacted", operation)
    if operation.revision > reference.history.revision:
        raise _violation(rule, f"a read sees a revision after the last committed one, {reference.history.revision}", operation)
    if expected is not None and comparable_response(expected) != comparable_response(operation.response):
        text = f"a read differs from the store at revision {operation.revision}: {comparable_response(expected)}"
        raise _violation(rule, text, operation)


class _StoreAtRevision:
    """A view of a store as it was at ``revision``. It has only the methods that reads and read-only transactions use."""

    def __init__(self, history: PlainHistory, revision: int) -> None:
        self._history = history
        self.revision = revision
        self.compact_revision = history.compact_revision

    def range(self, key: bytes, range_end: bytes | None = None, revision: int = 0, limit: int = 0, count_only: bool = False) -> Any:
        """Read at the view's revision, or at an earlier one."""
        if revision > self.revision:
            raise FutureRevision(revision, self.revision)
        if revision <= 0:
            revision = self.revision
        if revision < self.compact_revision:
            raise Compacted(revision, self.compact_revision)
        records, count = self._history.read(key, range_end, revision, 1 if count_only else limit)
        if count_only:
            return RangeResponse([], count, False, self.revision)
        return RangeResponse(records, count, count > len(records), self.revision)
