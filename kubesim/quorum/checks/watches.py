"""Records what a client's watch has received, and checks that it is exactly the changes in the watched range, in order.

A violation raises ``Broken`` with the code of the rule: W2 event order, W5 progress never goes back, W7 no event is missing or wrong, W8
the previous value is right, W9 a new key has no previous value, W11 only a needed compaction ends a watch, W12 no other error ends it.
"""

from collections.abc import Collection, Sequence
from itertools import zip_longest

from kubesim._core.store.records import Change
from kubesim._core.store.revision_store import Compacted, RevisionStore
from kubesim.quorum.checks.plain_history import PlainHistory
from kubesim.quorum.checks.reference import comparable_record
from kubesim.quorum.checks.rules import Broken


class WatchRecord:
    """The batches of events that one watch has received. The server claims to have sent every event up to ``revision``.

    ``filters`` are those of etcd's API, "NOPUT" and "NODELETE".
    """

    def __init__(self, key: bytes, range_end: bytes | None, start_revision: int, filters: Collection[str] = ()) -> None:
        self.key = key
        self.range_end = range_end
        self.start_revision = start_revision
        self.revision = start_revision - 1
        self.error: Exception | None = None
        self._filters = filters
        self._previous: list[Change | None] = []  # the previous value in each event
        self._batches: list[tuple[Sequence[Change], int]] = []  # (changes, the revision up to which the batch is complete)

    def __str__(self) -> str:
        return f"the watch of {self.key!r} from revision {self.start_revision}"

    def received(self, changes: Sequence[Change], revision: int, previous: Sequence[Change | None] | None = None) -> None:
        """Record a batch that claims to be complete up to a revision. ``previous`` is what the client got as each previous value."""
        self._previous += [change.previous for change in changes] if previous is None else previous
        self._batches.append((changes, revision))
        self.revision = revision

    def ended(self, error: Exception) -> None:
        """Record the error with which the watch has ended."""
        self.error = error

    def check(self, history: RevisionStore | PlainHistory) -> None:
        """Check the received events against a store that is never compacted. Several watches share its ``PlainHistory``. Raises Broken."""
        if isinstance(history, RevisionStore):
            history = PlainHistory(history)
        self._check_order()
        self._check_end()
        start = max(self.start_revision, history.compact_revision + 1)
        changes = (change for changes, _ in self._batches for change in changes)
        received = [(change, previous) for change, previous in zip(changes, self._previous, strict=True) if change.revision >= start]
        expected = [change for change in history.changes(self.key, self.range_end, start, self.revision) if self._wants(change)]
        for event, wanted in zip_longest(received, expected):
            change, previous = event or (None, None)
            if comparable_record(change) != comparable_record(wanted):
                raise Broken("W7", f"{self} received {change!r} in place of {wanted!r}")
            # A missing ``previous`` is accepted, since a compaction may have dropped it.
            if previous is not None and comparable_record(previous) not in _previous_values(wanted):
                rule = "W9" if wanted.previous is None else "W8"
                raise Broken(rule, f"{self} received {change!r} with {previous!r} before it, not {wanted.previous!r}")

    def _check_order(self) -> None:
        previous_revision = self.start_revision - 1
        for changes, revision in self._batches:
            if revision < previous_revision:
                raise Broken("W5", f"{self} went back from revision {previous_revision} to {revision}")
            for change in changes:
                if not previous_revision < change.revision <= revision:
                    raise Broken("W2", f"{self} received {change!r} in the batch after revision {previous_revision} up to {revision}")
            previous_revision = revision

    def _check_end(self) -> None:
        """Check that the watch ended, if at all, only because events that it had not received were compacted."""
        if self.error is None:
            return
        if not isinstance(self.error, Compacted):
            raise Broken("W12", f"{self} ended with {self.error!r}")
        if self.error.compact_revision <= self.revision + 1:
            raise Broken("W11", f"{self} ended at revision {self.revision} because {self.error.compact_revision} was compacted")

    def _wants(self, change: Change) -> bool:
        return ("NODELETE" if change.is_delete else "NOPUT") not in self._filters


def _previous_values(change: Change) -> list[object]:
    """Return what may count as the value before a change. If its transaction has written the key before, the API skips that write."""
    previous = change.previous
    values: list[object] = [comparable_record(previous)]
    while previous is not None and previous.revision == change.revision:
        previous = previous.previous
        values.append(comparable_record(previous))
    return values
