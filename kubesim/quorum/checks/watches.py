"""What a watch has received, and the check that it is exactly the changes of its range, in order."""

from collections.abc import Sequence
from itertools import zip_longest

from kubesim._core.store.records import Change
from kubesim._core.store.revision_store import Compacted, RevisionStore
from kubesim.quorum.checks.reference import plain
from kubesim.quorum.checks.rules import Broken


class WatchRecord:
    """The batches of one watch. ``revision`` is the one up to which it has received everything."""

    def __init__(self, key: bytes, range_end: bytes | None, start_revision: int) -> None:
        self.key = key
        self.range_end = range_end
        self.start_revision = start_revision
        self.revision = start_revision - 1
        self.error: Exception | None = None
        self._batches: list[tuple[Sequence[Change], int]] = []

    def __str__(self) -> str:
        return f"the watch of {self.key!r} from revision {self.start_revision}"

    @property
    def event_count(self) -> int:
        """How many events it has received."""
        return sum(len(changes) for changes, _ in self._batches)

    def received(self, changes: Sequence[Change], revision: int) -> None:
        """Record a batch that claims to be complete up to a revision."""
        self._batches.append((changes, revision))
        self.revision = revision

    def ended(self, error: Exception) -> None:
        """Record the end."""
        self.error = error

    def check(self, history: RevisionStore) -> None:
        """Check it against a store that was never compacted. Raises Broken."""
        self._check_order()
        self._check_end()
        start = max(self.start_revision, history.compact_revision + 1)
        received = [change for changes, _ in self._batches for change in changes if change.revision >= start]
        expected = [change for change in history.changes(start - 1) if self._covers(change)]
        for change, wanted in zip_longest(received, expected):
            if plain(change) != plain(wanted):
                raise Broken("W7", f"{self} received {change!r} in place of {wanted!r}")
            if change.previous is not None and plain(change.previous) != plain(wanted.previous):  # None also after a compaction
                rule = "W9" if wanted.previous is None else "W8"
                raise Broken(rule, f"{self} received {change!r} with {change.previous!r} before it, not {wanted.previous!r}")

    def _check_order(self) -> None:
        before = self.start_revision - 1
        for changes, revision in self._batches:
            if revision < before:
                raise Broken("W5", f"{self} went back from revision {before} to {revision}")
            for change in changes:
                if not before < change.revision <= revision:
                    raise Broken("W2", f"{self} received {change!r} in the batch after revision {before} up to {revision}")
            before = revision

    def _check_end(self) -> None:
        if self.error is None:
            return
        if not isinstance(self.error, Compacted):
            raise Broken("W12", f"{self} ended with {self.error!r}")
        if self.error.compact_revision <= self.revision + 1:
            raise Broken("W11", f"{self} ended at revision {self.revision} because {self.error.compact_revision} was compacted")

    def _covers(self, change: Change) -> bool:
        if change.revision > self.revision:
            return False
        if self.range_end is None:
            return change.key == self.key
        return self.key <= change.key and (self.range_end == b"\0" or change.key < self.range_end)
