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
Placements = Mapping[int, Mapping[int, str]]  # job -> bound Pod -> node


class Reservation(NamedTuple):
    """When the first job fits, how many of its Pods each node can take then, and by how many that exceeds its need."""

    time_ns: int
    copies_N: Any
    spare: int


class Backfill:
    """The estimated ends of the running jobs: their time limit, or else their duration."""

    def __init__(self, trace: Trace, capacity: Capacity) -> None:
        self._capacity, self._size_J = capacity, trace.size_J
        self._total_JR = capacity.least_JR * trace.size_J[:, None]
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

    def choose(self, first: int, need: int, later_Q: Any, nodes_of: Placements, now_ns: int) -> int | None:
        """Return the place of the earliest later job that may start now. ``first`` needs room for ``need`` Pods."""
        capacity, free_RN = self._capacity, self._capacity.free_RN()
        places = (self._total_JR[later_Q] <= np.add.reduce(free_RN, axis=1)).all(axis=1).nonzero()[0]
        reservation = None
        for place, job in zip(places.tolist(), later_Q[places].tolist()):
            copies_N = capacity.copies_N(job, free_RN)
            if np.add.reduce(copies_N) < self._size_J[job]:
                continue
            reservation = reservation or self._reserve(first, need, free_RN.copy(), nodes_of, now_ns)
            if (
                self._estimate_ns_J[job] <= reservation.time_ns - now_ns
                or self._loss(job, copies_N, first, reservation) <= reservation.spare
            ):
                return int(place)
        return None

    def _reserve(self, job: int, need: int, free_RN: Any, nodes_of: Placements, now_ns: int) -> Reservation:
        capacity, time_ns = self._capacity, now_ns
        least_R, total_R = capacity.least_JR[job] * need, np.add.reduce(free_RN, axis=1)
        for end_ns, running in self._ends:
            if end_ns > time_ns and (total_R >= least_R).all() and capacity.count(job, free_RN) >= need:
                break
            rows = [row for row in map(capacity.table.find, nodes_of[running].values()) if row >= 0]
            np.add.at(free_RN.T, rows, capacity.most_JR[running])
            total_R += capacity.most_JR[running] * len(rows)
            time_ns = max(time_ns, end_ns)
        copies_N = capacity.copies_N(job, free_RN)
        spare = int(np.add.reduce(copies_N)) - need
        return Reservation(time_ns if spare >= 0 else ENDLESS_NS, copies_N, spare)

    def _loss(self, job: int, copies_N: Any, first: int, reservation: Reservation) -> int:
        """At most how many places for Pods of the first job this one takes."""
        mine_R, theirs_R = self._capacity.most_JR[job], self._capacity.least_JR[first]
        per_pod = int((-(-mine_R[theirs_R > 0] // theirs_R[theirs_R > 0])).max())
        return min(per_pod * int(self._size_J[job]), int(np.minimum(reservation.copies_N, copies_N * per_pod).sum()))
