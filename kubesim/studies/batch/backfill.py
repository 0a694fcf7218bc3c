"""EASY backfilling: a later job starts now if that cannot delay the first one in the queue.

The first job gets a reservation at the earliest time at which it fits, if the running jobs end as estimated. A later job may start if it
ends before that time, or leaves enough for the first job wherever the scheduler puts its Pods.

Dimension key: N rows of the node table, J jobs, Q held jobs, R resources and Pod slots.
"""

from bisect import bisect_left, insort
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np

from kubesim.studies.batch.capacity import Capacity
from kubesim.workload.trace import NEVER, Trace

ENDLESS_NS = 2**62


class Reservation(NamedTuple):
    """When the first job fits, how many of its Pods each node can take then, and by how many that exceeds its need."""

    time_ns: int
    copies_N: Any
    spare: int


class Backfill:
    """The estimated ends of the running jobs: their time limit, or else their duration."""

    def __init__(self, trace: Trace, capacity: Capacity) -> None:
        self._capacity, self._size_J = capacity, trace.size_J
        estimate_ns_J = np.where(trace.time_limit_ns_J != NEVER, trace.time_limit_ns_J, trace.duration_ns_J)
        self._estimate_ns_J = np.where(estimate_ns_J == NEVER, ENDLESS_NS, estimate_ns_J)
        self._ends: list[tuple[int, int]] = []  # (time, job), sorted
        self._end_ns: dict[int, int] = {}

    def started(self, job: int, now_ns: int) -> None:
        """A Pod of the job was bound. The job is expected to end with its latest Pod."""
        self.ended(job)
        self._end_ns[job] = now_ns + int(self._estimate_ns_J[job])
        insort(self._ends, (self._end_ns[job], job))

    def ended(self, job: int) -> None:
        """The job has no Pod on a node any more."""
        if job in self._end_ns:
            del self._ends[bisect_left(self._ends, (self._end_ns.pop(job), job))]

    def choose(self, first: int, need: int, later_Q: Any, rows_of: Mapping[int, Mapping[int, int]], now_ns: int) -> int | None:
        """Return the place of the earliest later job that may start now.

        ``first`` needs room for ``need`` Pods. ``rows_of`` has the row of each bound Pod, by job.
        """
        capacity, free_NR = self._capacity, self._capacity.free_NR()
        least_QR, size_Q = capacity.least_JR[later_Q], self._size_J[later_Q]
        may_fit_Q = ((least_QR * size_Q[:, None] <= np.maximum(free_NR, 0).sum(axis=0)) & (least_QR <= free_NR.max(axis=0))).all(axis=1)
        if not may_fit_Q.any():
            return None
        reservation = self._reserve(first, need, free_NR.copy(), rows_of, now_ns)
        is_short_Q = self._estimate_ns_J[later_Q] <= reservation.time_ns - now_ns
        for place in np.flatnonzero(may_fit_Q).tolist():
            job = int(later_Q[place])
            copies_N = capacity.copies_N(job, free_NR)
            if copies_N.sum() >= size_Q[place] and (
                is_short_Q[place] or self._loss(job, copies_N, first, reservation) <= reservation.spare
            ):
                return int(place)
        return None

    def _reserve(self, job: int, need: int, free_NR: Any, rows_of: Mapping[int, Mapping[int, int]], now_ns: int) -> Reservation:
        copies_N, time_ns = self._capacity.copies_N(job, free_NR), now_ns
        for end_ns, running in self._ends:
            if end_ns > time_ns and copies_N.sum() >= need:
                break
            rows = np.fromiter(rows_of[running].values(), np.int64)
            np.add.at(free_NR, rows, self._capacity.most_JR[running])
            copies_N[rows], time_ns = self._capacity.copies_N(job, free_NR[rows], rows), max(time_ns, end_ns)
        spare = int(copies_N.sum()) - need
        return Reservation(time_ns if spare >= 0 else ENDLESS_NS, copies_N, spare)

    def _loss(self, job: int, copies_N: Any, first: int, reservation: Reservation) -> int:
        """At most how many places for Pods of the first job this one takes."""
        mine_R, theirs_R = self._capacity.most_JR[job], self._capacity.least_JR[first]
        per_pod = int((-(-mine_R[theirs_R > 0] // theirs_R[theirs_R > 0])).max())
        return min(per_pod * int(self._size_J[job]), int(np.minimum(reservation.copies_N, copies_N * per_pod).sum()))
