"""EASY backfilling: a later job starts now if that cannot delay the first one in the queue.

The first job gets a reservation at the earliest time at which it fits, if the running jobs end as estimated. A later job may start if it
ends before that time, or leaves enough for the first job wherever the scheduler puts its Pods. Jobs of one shape differ only in their
estimate, so the nodes are examined once for each shape, however long the queue is.

Dimension key: N rows of the node table, J jobs, Q held jobs, S shapes among them, R resources and Pod slots.
"""

from bisect import bisect_left, insort
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np

from kubesim.studies.replay.batch.capacity import Capacity
from kubesim.studies.replay.batch.waiting import equal_rows
from kubesim.workload.traces.trace import NEVER, Trace

ENDLESS_NS = 2**62
BLOCK_CELLS = 2**15  # shapes times nodes that are examined at once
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
        self._shape_J = equal_rows(trace.template_J, trace.size_J, *capacity.least_JR.T, *capacity.most_JR.T)
        self._place_of_shape = np.zeros(trace.job_count, np.int64)
        self._ends: list[tuple[int, int]] = []  # (time, job), sorted
        self._end_ns: dict[int, int] = {}
        self._rows_of: dict[int, tuple[object, list[int]]] = {}

    def started(self, job: int, now_ns: int) -> None:
        """A Pod of the job was bound. The job is expected to end with its latest Pod."""
        self.ended(job)
        self._end_ns[job] = now_ns + int(self._estimate_ns_J[job])
        insort(self._ends, (self._end_ns[job], job))

    def ended(self, job: int) -> None:
        """The job has no Pod on a node any more."""
        self._rows_of.pop(job, None)
        if job in self._end_ns:
            del self._ends[bisect_left(self._ends, (self._end_ns.pop(job), job))]

    def choose(self, first: int, need: int, later_Q: Any, nodes_of: Placements, now_ns: int) -> int | None:
        """Return the place of the earliest later job that may start now. ``first`` needs room for ``need`` Pods."""
        shape_Q, free_RN = self._shape_J[later_Q], self._capacity.free_RN()
        place_Q = np.arange(len(later_Q))
        self._place_of_shape[shape_Q] = place_Q  # any one job stands for its shape
        sample_Q = self._place_of_shape[shape_Q]
        places_S = (sample_Q == place_Q).nonzero()[0]
        places_S = places_S[self._may_fit_S(later_Q[places_S], free_RN)]
        if not len(places_S):
            return None
        rows = (free_RN >= self._capacity.least_JR[later_Q[places_S]].min(axis=0)[:, None]).all(axis=0).nonzero()[0]
        longest_ns_Q = np.full(len(later_Q), -1)  # the longest estimate with which a job of each sample's shape may start
        reservation, step = None, max(BLOCK_CELLS // (len(rows) + 1), 1)
        for start in range(0, len(places_S), step):
            places = places_S[start : start + step]
            jobs = later_Q[places]
            copies_SN = self._capacity.copies_SN(jobs, free_RN, rows)
            if (fits_S := np.add.reduce(copies_SN, axis=1) >= self._size_J[jobs]).any():
                reservation = reservation or self._reserve(first, need, free_RN.copy(), nodes_of, now_ns)
                is_harmless_S = self._loss_S(jobs, copies_SN, first, reservation.copies_N[rows]) <= reservation.spare
                longest_ns_Q[places[fits_S]] = np.where(is_harmless_S[fits_S], ENDLESS_NS, reservation.time_ns - now_ns)
        if reservation is None:
            return None
        may_start_Q = self._estimate_ns_J[later_Q] <= longest_ns_Q[sample_Q]
        return place if may_start_Q[place := int(may_start_Q.argmax())] else None

    def _may_fit_S(self, jobs_S: Any, free_RN: Any) -> Any:
        """A quick bound: all nodes together have room for the job, and for each resource some node has enough for a Pod."""
        has_total_SR = self._total_JR[jobs_S] <= np.add.reduce(free_RN, axis=1)
        return (has_total_SR & (self._capacity.least_JR[jobs_S] <= np.maximum.reduce(free_RN, axis=1))).all(axis=1)

    def _reserve(self, job: int, need: int, free_RN: Any, nodes_of: Placements, now_ns: int) -> Reservation:
        capacity, time_ns = self._capacity, now_ns
        lacking_R = (capacity.least_JR[job] * need - np.add.reduce(free_RN, axis=1)).tolist()
        rows: list[int] = []  # of the Pods that have ended by then, and are not yet in free_RN
        jobs: list[int] = []
        for end_ns, running in self._ends:
            if end_ns > time_ns and max(lacking_R) <= 0:
                self._give_back(free_RN, rows, jobs)
                if capacity.count(job, free_RN) >= need:
                    break
            own_rows = self._rows(running, nodes_of[running])
            rows += own_rows
            jobs += [running] * len(own_rows)
            lacking_R = [each - amount * len(own_rows) for each, amount in zip(lacking_R, capacity.most_JR[running].tolist())]
            time_ns = max(time_ns, end_ns)
        self._give_back(free_RN, rows, jobs)
        copies_N = capacity.copies_N(job, free_RN)
        spare = int(np.add.reduce(copies_N)) - need
        return Reservation(time_ns if spare >= 0 else ENDLESS_NS, copies_N, spare)

    def _give_back(self, free_RN: Any, rows: list[int], jobs: list[int]) -> None:
        """Add the requests of some Pods to their nodes, and empty the lists."""
        if rows:
            row_array = np.array(rows)
            for free_N, amounts in zip(free_RN, self._capacity.most_JR[jobs].T):
                np.add.at(free_N, row_array, amounts)
            rows.clear()
            jobs.clear()

    def _rows(self, job: int, nodes: Mapping[int, str]) -> list[int]:
        """The row of the node of each bound Pod of a job."""
        stamp = (self._capacity.version, len(nodes))
        if (known := self._rows_of.get(job)) is None or known[0] != stamp:
            known = self._rows_of[job] = stamp, [row for row in map(self._capacity.table.find, nodes.values()) if row >= 0]
        return known[1]

    def _loss_S(self, jobs_S: Any, copies_SN: Any, first: int, reserved_N: Any) -> Any:
        """At most how many places for Pods of the first job each of these jobs takes."""
        mine_SR, theirs_R = self._capacity.most_JR[jobs_S], self._capacity.least_JR[first]
        per_pod_S = (-(-mine_SR[:, theirs_R > 0] // theirs_R[theirs_R > 0])).max(axis=1)
        return np.minimum(per_pod_S * self._size_J[jobs_S], np.minimum(reserved_N, copies_SN * per_pod_S[:, None]).sum(axis=1))
