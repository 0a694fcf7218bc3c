"""Unions of key ranges, to decide whether the ranges granted to a user cover a requested one.

A range is (start, stop), and a stop of None means that it has no end. Adjacent and overlapping ranges are merged. A query is O(log n).
Upstream: etcd ``pkg/adt/interval_tree.go`` (Contains), ``server/auth/range_perm_cache.go``.
"""

from bisect import bisect_right
from collections.abc import Iterable

Interval = tuple[bytes, bytes | None]


def interval_of(key: bytes, range_end: bytes | None) -> Interval:
    """Return the range of a request. An empty ``range_end`` means one key, and ``\\0`` all keys from ``key`` on.

    >>> interval_of(b"a", None)
    (b'a', b'a\\x00')
    """
    if not range_end:
        return key, key + b"\0"
    return key, None if range_end == b"\0" else range_end


class RangeUnion:
    """The union of some ranges.

    >>> RangeUnion([(b"a", b"b"), (b"b", b"c")]).covers((b"a", b"c"))
    True
    """

    __slots__ = ("starts", "stops")

    def __init__(self, intervals: Iterable[Interval] = ()) -> None:
        self.starts: list[bytes] = []
        self.stops: list[bytes | None] = []
        for start, stop in sorted(intervals, key=lambda interval: interval[0]):
            if stop is not None and stop <= start:
                continue
            last_stop = self.stops[-1] if self.stops else b""
            if self.starts and (last_stop is None or start <= last_stop):
                if last_stop is not None and (stop is None or stop > last_stop):
                    self.stops[-1] = stop
            else:
                self.starts.append(start)
                self.stops.append(stop)

    def covers(self, interval: Interval) -> bool:
        """Whether every key of a range is in the union. For a range that ends before it begins only its start counts, as in etcd."""
        start, stop = interval
        position = bisect_right(self.starts, start) - 1
        if position < 0:
            return False
        union_stop = self.stops[position]
        return union_stop is None or (start < union_stop and stop is not None and stop <= union_stop)
