"""Which rows of the node table changed, for caches that update only those."""

LOG_ENTRIES_MAX = 1 << 16


class ChangeLog:
    """Row numbers in the order they changed. A reader keeps a position; one that is too old (``start``) must look at every row."""

    __slots__ = ("end", "entries", "start")

    def __init__(self) -> None:
        self.entries: list[int] = []
        self.start = 0
        self.end = 0  # the position after the last entry

    def append(self, row: int) -> None:
        """Write a row; drops everything when the log is full."""
        self.entries.append(row)
        self.end += 1
        if len(self.entries) > LOG_ENTRIES_MAX:
            self._drop()

    def extend(self, rows: list[int]) -> None:
        """Write rows."""
        self.entries.extend(rows)
        self.end += len(rows)
        if len(self.entries) > LOG_ENTRIES_MAX:
            self._drop()

    def rewind(self, end: int) -> None:
        """Take back what was written from a position on, which nobody has read: the rows are as they were then."""
        if end >= self.start:
            del self.entries[end - self.start :]
            self.end = end

    def since(self, position: int) -> list[int] | None:
        """What was written from a position on, None when it is too old. O(entries since)."""
        return None if position < self.start else self.entries[position - self.start :]

    def _drop(self) -> None:
        self.start += len(self.entries)
        self.entries = []
