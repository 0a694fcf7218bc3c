"""A plain simulator of shortest remaining time first, for jobs that ask only for whole GPUs. It makes the choices of the queue ``srtf``.

A Pod takes the first of the fullest nodes that have room, unless jobs were suspended for it: it then takes the room that was planned.
Each Pod of a gang must take over half of a node. A *row* is a node's number.

A job's *key* is a time with the job's number in its low bits, since integers compare faster than pairs. That time is the remaining time of
a waiting job, and the end of a running one. The lowest key goes first.
"""

from bisect import bisect_left, insort
from heapq import heappop, heappush
from itertools import accumulate

import numpy as np

NODE_GPUS = 8
JOB_BITS = 20
JOB_MASK = (1 << JOB_BITS) - 1
FREE = 1 << 62  # the key of a GPU without a job
TAKEN = [-1] * NODE_GPUS  # the keys of GPUs that a plan has given away


class SrtfLoop:
    """``pod_gpus`` has the GPUs of each Pod of each job, the largest first. The Pods of a job start and stop together."""

    def __init__(self, arrivals: list[int], durations: list[int], pod_gpus: list[list[int]], node_count: int) -> None:
        self.arrivals = arrivals
        self.durations = durations
        self.pod_gpus = pod_gpus
        self.ends = [0] * len(arrivals)
        self.rows: list[list[int]] = [[]] * len(arrivals)  # the node of each Pod of each job
        self.running: list[int] = []  # keys, sorted
        self.waiting: list[int] = []  # likewise
        self.now = 0
        self.holders: list[list[int]] = [[] for _ in range(node_count)]  # by row: the sorted keys of the jobs on its GPUs, one for each
        self.rows_with = [0] * NODE_GPUS + [(1 << node_count) - 1]  # by the number of free GPUs: a set of rows, as the bits of an integer
        # For a plan. ``prices[gpus - 1, row]`` is the lowest key that must give way for so many GPUs there.
        self.prices = np.full((NODE_GPUS, node_count), FREE)
        self.changed_rows: set[int] = set()  # their prices are outdated
        self.claimed: dict[int, int] = {}  # by row: the GPUs that the plan has given away
        self.displaced: list[int] = []  # a heap of the keys of the running jobs that have those GPUs
        self.too_many = 0  # a Pod with this many GPUs has found no room, so no later one will

    def run(self) -> list[int]:
        """Return the end of each job. All ends and arrivals of an instant make one decision."""
        arrivals = [*self.arrivals, FREE]
        running = self.running
        job = 0
        while self.waiting or arrivals[job] < FREE:
            self.now = now = min(arrivals[job], running[0] >> JOB_BITS) if running else arrivals[job]
            while running and running[0] >> JOB_BITS == now:
                self._leave_nodes(running.pop(0))
            while arrivals[job] == now:
                if self.pod_gpus[job][0]:
                    insort(self.waiting, self.durations[job] << JOB_BITS | job)
                else:  # it needs no room, but its end leads to a decision
                    self.ends[job] = now + self.durations[job]
                    insort(running, self.ends[job] << JOB_BITS | job)
                job += 1
            while self.waiting and not self._decide():
                pass
        return self.ends

    def _decide(self) -> bool:
        """Start and suspend jobs. Return False if the scheduler's choices have spoilt the plan, so that another is needed."""
        is_single_pod = len(self.waiting) == 1 and len(self.pod_gpus[self.waiting[0] & JOB_MASK]) == 1
        if is_single_pod and self._try_start(self.waiting[0], None):
            return True
        starts, victims = self._plan()
        for key in victims:
            insort(self.waiting, key)
        if not all(self._try_start(key, rows if victims else None) for key, rows in starts):
            return False
        follows_plan = all(self.rows[key & JOB_MASK] == rows for key, rows in starts)
        return follows_plan or not self._has_room_for_waiting()

    def _has_room_for_waiting(self) -> bool:
        """Return whether a waiting job fits now, as it may if a Pod has not taken its planned node."""
        counts = [rows.bit_count() for rows in reversed(self.rows_with)]
        node_counts = list(accumulate(counts))[::-1]  # by a number of GPUs: the nodes that have at least so many free
        for key in self.waiting:
            pod_gpus = self.pod_gpus[key & JOB_MASK]
            if node_counts[pod_gpus[0]] and all(node_counts[gpus] > pod for pod, gpus in enumerate(pod_gpus)):
                return True
        return False

    def _fullest(self, gpus: int) -> int:
        for rows in self.rows_with[gpus:]:
            if rows:
                return (rows & -rows).bit_length() - 1
        return -1

    def _try_start(self, waiting_key: int, planned_rows: list[int] | None) -> bool:
        job = waiting_key & JOB_MASK
        key = waiting_key + (self.now << JOB_BITS)
        rows = self.rows[job] = []
        for pod, gpus in enumerate(self.pod_gpus[job]):
            row = self._fullest(gpus) if planned_rows is None else planned_rows[pod]
            if row < 0:
                self._leave_nodes(key)
                return False
            self._set_holders(row, bisect_left(self.holders[row], key), 0, [key] * gpus)
            rows.append(row)
        self.ends[job] = key >> JOB_BITS
        insort(self.running, key)
        del self.waiting[bisect_left(self.waiting, waiting_key)]
        return True

    def _leave_nodes(self, key: int) -> None:
        job = key & JOB_MASK
        for row, gpus in zip(self.rows[job], self.pod_gpus[job]):
            self._set_holders(row, bisect_left(self.holders[row], key), gpus, [])

    def _set_holders(self, row: int, position: int, removed_count: int, added: list[int]) -> None:
        holders = self.holders[row]
        bit = 1 << row
        self.rows_with[NODE_GPUS - len(holders)] ^= bit
        holders[position : position + removed_count] = added
        self.rows_with[NODE_GPUS - len(holders)] ^= bit
        self.changed_rows.add(row)

    def _plan(self) -> tuple[list[tuple[int, list[int]]], list[int]]:
        """Go through the waiting jobs and those that they displace, and stop the victims. Return the starts and the victims' new keys."""
        starts: list[tuple[int, list[int]]] = []
        victims = []
        offset = self.now << JOB_BITS
        self.too_many = NODE_GPUS + 1
        for waiting_key in [*self.waiting, FREE]:
            while self.displaced and self.displaced[0] - offset < waiting_key:
                key = heappop(self.displaced)
                if self._stops(key):
                    victims.append(key - offset)
                    self._claim(key - offset, starts)
            if waiting_key < FREE and self.pod_gpus[waiting_key & JOB_MASK][0] < self.too_many:
                self._claim(waiting_key, starts)
            elif self.too_many == 1 and not self.displaced:
                break
        self.changed_rows.update(self.claimed)
        self.claimed.clear()
        return starts, victims

    def _stops(self, key: int) -> bool:
        """Stop a displaced job if it lacks its GPUs, although all later jobs give way. It may have been stopped already."""
        for row in self.rows[key & JOB_MASK]:
            kept_count = NODE_GPUS - self.claimed.get(row, 0)
            if key in self.holders[row][kept_count:]:
                del self.running[bisect_left(self.running, key)]
                self._leave_nodes(key)
                return True
        return False

    def _claim(self, waiting_key: int, starts: list[tuple[int, list[int]]]) -> None:
        """Plan the start of a job."""
        pod_gpus = self.pod_gpus[waiting_key & JOB_MASK]
        gpus, *others = pod_gpus
        if gpus >= self.too_many:
            return
        self._update_prices()
        if others:
            price, rows = self._cheapest_rows(pod_gpus)
        else:
            price_by_row = self.prices[gpus - 1]
            rows = [int(price_by_row.argmax())]
            price = price_by_row.item(rows[0])
        if price < waiting_key + (self.now << JOB_BITS):
            self.too_many = self.too_many if others else gpus
            return
        starts.append((waiting_key, rows))
        for row, gpus in zip(rows, pod_gpus):
            self.claimed[row] = self.claimed.get(row, 0) + gpus
            self.changed_rows.add(row)
            for key in set(self.holders[row][NODE_GPUS - self.claimed[row] :]):
                heappush(self.displaced, key)

    def _cheapest_rows(self, pod_gpus: list[int]) -> tuple[int, list[int]]:
        """Return the lowest key that must give way for a gang, and the first nodes that then have room for its Pods."""
        counts = {gpus: count for count, gpus in enumerate(pod_gpus, 1)}  # by size: the Pods that are at least as large
        price = min(int(np.partition(self.prices[gpus - 1], -count)[-count]) for gpus, count in counts.items())
        rows: list[int] = []
        for gpus, count in counts.items():
            with_room = np.flatnonzero(self.prices[gpus - 1] >= price)[:count].tolist()
            unused = [row for row in with_room if row not in rows]
            rows += unused[: count - len(rows)]
        return price, rows

    def _update_prices(self) -> None:
        for row in self.changed_rows:
            holders = self.holders[row]
            keys = [*TAKEN, *holders, *[FREE] * (NODE_GPUS - len(holders))]
            end = 2 * NODE_GPUS - self.claimed.get(row, 0)
            self.prices[::-1, row] = keys[end - NODE_GPUS : end]
        self.changed_rows.clear()
