"""Fair share on one pool, written by hand. The next job is the earliest of the owners with the smallest share."""

from array import array
from bisect import insort
from collections import deque
from heapq import heappop, heappush
from math import inf, log
from typing import Any

CORES = 512
MEMORY_GIB = 2048
OWNER_COUNT = 6
HALF_LIFE_SECONDS = 7 * 86_400
Jobs = dict[str, Any]  # columns


class Holdings:
    """What each owner holds, and its dominant share of that."""

    def __init__(self) -> None:
        self.cpus = [0] * OWNER_COUNT
        self.memories = [0] * OWNER_COUNT
        self.shares = [0.0] * OWNER_COUNT

    def add(self, owner: int, cpu: int, memory: int) -> None:
        """Add a job's requests, or remove them if they are negative."""
        self.cpus[owner] += cpu
        self.memories[owner] += memory
        self.shares[owner] = max(self.cpus[owner] / CORES, self.memories[owner] / MEMORY_GIB)


def drf_starts(jobs: Jobs) -> list[float]:
    """Return the start of each job in a blocking queue by dominant resource fairness. Only the first job of each owner is compared."""
    arrivals, durations, cpus, memories, owners = (jobs[name].tolist() for name in ("arrival", "duration", "cpu", "memory_gib", "owner"))
    queues: list[deque[int]] = [deque() for _ in range(OWNER_COUNT)]
    held = Holdings()
    starts = [inf] * len(arrivals)
    arrivals.append(inf)
    ends = [(inf, -1)]
    arrived_count = 0
    while (now := min(arrivals[arrived_count], ends[0][0])) < inf:
        while arrivals[arrived_count] == now:
            queues[owners[arrived_count]].append(arrived_count)
            arrived_count += 1
        while ends[0][0] == now:
            _, job = heappop(ends)
            held.add(owners[job], -cpus[job], -memories[job])
        while heads := [(share, queue[0]) for share, queue in zip(held.shares, queues) if queue]:
            _, job = min(heads)
            if sum(held.cpus) + cpus[job] > CORES or sum(held.memories) + memories[job] > MEMORY_GIB:
                break
            queues[owners[job]].popleft()
            held.add(owners[job], cpus[job], memories[job])
            starts[job] = now
            heappush(ends, (now + durations[job], job))
    return starts


class FairShareLoop:
    """Orders the jobs by their owners' decayed usage, and backfills around the first (EASY). Each job's duration is known."""

    def __init__(self, jobs: Jobs) -> None:
        self._arrivals = [*jobs["arrival"].tolist(), inf]
        self._durations, self._cpus, self._memories, self._owners = (
            jobs[name].tolist() for name in ("duration", "cpu", "memory_gib", "owner")
        )
        self._queues: list[list[int]] = [[] for _ in range(OWNER_COUNT)]
        self._held = Holdings()
        # Later seconds count for more, in place of a decay of earlier ones. So an owner's usage is ``offset + held * clock``.
        self._cpu_offsets = [0.0] * OWNER_COUNT
        self._memory_offsets = [0.0] * OWNER_COUNT
        self._clock = 0.0
        self._ends: list[tuple[float, int]] = [(inf, -1)]  # sorted
        self._now = 0.0

    def starts(self) -> list[float]:
        """Return the start of each job."""
        starts = [inf] * len(self._durations)
        arrived_count = 0
        while (now := min(self._arrivals[arrived_count], self._ends[0][0])) < inf:
            self._now = now
            self._clock = 2 ** (now / HALF_LIFE_SECONDS) - 1
            while self._arrivals[arrived_count] == now:
                self._queues[self._owners[arrived_count]].append(arrived_count)
                arrived_count += 1
            while self._ends[0][0] == now:
                self._hold(self._ends.pop(0)[1], -1)
            used_shares = self._used_shares() if any(self._queues) else []
            while (job := self._next_job(used_shares)) >= 0:
                self._queues[self._owners[job]].remove(job)
                self._hold(job, 1)
                starts[job] = now
                insort(self._ends, (now + self._durations[job], job))
        return starts

    def _hold(self, job: int, sign: int) -> None:
        owner = self._owners[job]
        self._held.add(owner, sign * self._cpus[job], sign * self._memories[job])
        self._cpu_offsets[owner] -= sign * self._cpus[job] * self._clock
        self._memory_offsets[owner] -= sign * self._memories[job] * self._clock

    def _used_shares(self) -> list[float]:
        clock = self._clock
        to_seconds = HALF_LIFE_SECONDS / log(2) / (1 + clock)
        accounts = zip(self._cpu_offsets, self._held.cpus, self._memory_offsets, self._held.memories)
        shares = [
            max((cpu_offset + cpu * clock) / CORES, (offset + memory * clock) / MEMORY_GIB) for cpu_offset, cpu, offset, memory in accounts
        ]
        return array("f", [share * to_seconds for share in shares]).tolist()  # rounded as the queue rounds them

    def _next_job(self, used_shares: list[float]) -> int:
        """Return the first job if it fits, or else the first that does not delay it, or -1."""
        heads = sorted((used, held, queue[0]) for used, held, queue in zip(used_shares, self._held.shares, self._queues) if queue)
        free_cpu = CORES - sum(self._held.cpus)
        free_memory = MEMORY_GIB - sum(self._held.memories)
        if not heads or not free_cpu or not free_memory:
            return -1
        cpus, memories, durations = self._cpus, self._memories, self._durations
        first = heads[0][2]
        if cpus[first] <= free_cpu and memories[first] <= free_memory:
            return first
        seconds, spare_cpu, spare_memory = self._reserve(free_cpu - cpus[first], free_memory - memories[first])
        best = (inf, inf, -1)
        for used, held, head in heads:
            if (used, held, head) > best:
                break
            for job in self._queues[self._owners[head]]:
                if cpus[job] > free_cpu or memories[job] > free_memory:
                    continue
                if durations[job] <= seconds or (cpus[job] <= spare_cpu and memories[job] <= spare_memory):
                    best = min(best, (used, held, job))
                    break
        return best[2]

    def _reserve(self, spare_cpu: int, spare_memory: int) -> tuple[float, int, int]:
        """Given what would be left beside the first job now, return the seconds until it fits, and what is left then."""
        due = inf
        for end, job in self._ends:
            if end > due:
                break
            spare_cpu += self._cpus[job]
            spare_memory += self._memories[job]
            if spare_cpu >= 0 and spare_memory >= 0:
                due = end
        return due - self._now, spare_cpu, spare_memory


def fairshare_starts(jobs: Jobs) -> list[float]:
    """Return the start of each job by ``FairShareLoop``."""
    return FairShareLoop(jobs).starts()
