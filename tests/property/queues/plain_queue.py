"""The rules of docs/reference/queue-rules.md as a plain model. It shares no code with kubesim, and has no shortcut.

Each decision reads only the present, which plain_room.py holds. A selector and a filter both just give a job its ``nodes``. All nodes
score alike, so each Pod takes the first node that it may. A drain stands for a failure: it closes a node, and ends its jobs at once.
"""

from collections import Counter
from copy import copy
from math import inf
from typing import NamedTuple

from tests.property.queues.plain_preemption import preemption
from tests.property.queues.plain_room import Hold, Room, pods_of

NEVER = Hold(inf)  # the reservation of a job for which the others leave no start. It too moves only after an end


class Outage(NamedTuple):
    node: int
    start: int
    end: int
    evicts: bool


class Queue(Room):
    """``play`` returns the job, the time and the node of each start of a Pod."""

    def __init__(self, nodes, quotas):
        super().__init__(nodes, quotas)
        self.done = Counter()  # the work that suspensions have saved
        self.starts = []

    def decide(self, has_ended):
        """Start jobs. Return whether one has preempted, after which the queue decides again."""
        raise NotImplementedError

    def key(self, job):
        return -job.priority, job

    # ---- time ----------------------------------------------------------------------------------------------------------------------

    def play(self, jobs, outages):
        jobs = [job for job in jobs if self.fits(job) and self.quotas.admit(job, ()) and job.cancel_after]  # no queue sees the others
        times = {job.arrival for job in jobs} | {time for outage in outages for time in (outage.start, outage.end)}
        while (now := min([*times, *map(self.end_of, self.running), *self.due_times(), *self.cancel_times(), inf])) < inf:
            self.now = now
            times.discard(now)
            self.run_instant([job for job in jobs if job.arrival == now], outages)
        return sorted(self.starts)

    def due_times(self):
        return [hold.start for hold in self.reserved.values()]

    def cancel_times(self):
        return [job.arrival + job.cancel_after for job in self.present()]

    def cancel(self):
        """Remove the jobs whose time is up, with their reservations, and return them. That is like an early end."""
        cancelled = [job for job in self.present() if job.arrival + job.cancel_after == self.now]
        for job in cancelled:
            self.running.pop(job, None)
            self.reserved.pop(job, None)
        self.waiting = [job for job in self.waiting if job not in cancelled]
        return cancelled

    def end_of(self, job):
        start = self.running[job].start if job in self.running else self.now
        return start + job.duration - self.done[job]

    def run_instant(self, arrived, outages):
        """All that happens in an instant makes one decision, unless it concerns no job."""
        drained = {outage.node for outage in outages if outage.evicts and outage.start == self.now}
        evicted = {pod.job for pod in self.running_pods() if pod.node in drained}  # even if it would end now
        self.evict(evicted)
        ended = [job for job in self.running if self.end_of(job) == self.now]
        for job in ended:
            del self.running[job]
        ended += self.cancel()
        self.waiting += arrived
        was_open = self.open
        self.open = set(range(len(self.nodes))) - {outage.node for outage in outages if outage.start <= self.now < outage.end}
        has_other_nodes = any(any(self.fitting(job, nodes=was_open ^ self.open)) for job in self.present())
        if has_other_nodes:
            self.reserved.clear()
        if ended or arrived or has_other_nodes or self.now in self.due_times():
            self.choose_model()
            has_ended = bool(ended)
            while self.decide(has_ended):  # a preemption leads to another decision
                has_ended = True
                self.choose_model()

    def choose_model(self):
        """Count slots if the jobs are alike, and no reservation has nodes. Reserved slots get nodes in the order of their starts."""
        counted_slots = self.counts_slots
        self.counts_slots = self.are_alike() and not pods_of(self.reserved)
        if counted_slots and not self.counts_slots:
            old = sorted(self.reserved, key=lambda job: (self.reserved[job].start, self.key(job)))
            starts = {job: self.reserved.pop(job).start for job in old}
            for job, start in starts.items():
                if start == inf:
                    self.reserved[job] = NEVER
                else:
                    assert self.reserve(job, [start])

    # ---- the order -----------------------------------------------------------------------------------------------------------------

    def in_order(self):
        return sorted(self.waiting, key=self.key)

    def traversals(self):
        """Return for each pass over the queue whether its jobs may borrow. Jobs within their own quota go first."""
        return (False, True) if self.quotas.borrowing else (False,)

    def borrows(self, job):
        return not self.quotas.admit(job, self.running, may_borrow=False)

    def is_kept_out(self, job, nodes=None):
        """Return whether the endless jobs leave a job too little room or quota. By default closed nodes count, since they will open."""
        endless = {other: hold for other, hold in self.running.items() if other.limit == inf}
        if not self.quotas.admit(job, endless):
            return True
        if self.quotas.admit(job, endless, may_borrow=False):
            endless = {other: hold for other, hold in endless.items() if other.priority >= job.priority}
        return not self.fits(job, pods_of(endless), nodes or job.nodes)

    # ---- starting, preempting and reserving ----------------------------------------------------------------------------------------

    def start(self, job, pods=()):
        """Without ``pods``, the scheduler may use any node."""
        placed = []
        for pod in pods or self.take(job, self.fitting(job, self.running_pods())):
            placed.append(self.placed(pod, [*self.running_pods(), *placed]))
        assert len(placed) == job.pods
        self.waiting.remove(job)
        self.running[job] = Hold(self.now, tuple(placed))
        self.starts += [(job.number, self.now, pod.node) for pod in placed]

    def try_start(self, job):
        """Start a job if it delays no reservation."""
        room = self.room(job, self.now)
        if not self.holds(job, room) or not self.has_quota(job, self.now):
            return False
        self.start(job, () if self.counts_slots else self.take(job, self.room_for_scheduler(job, room)))
        return True

    def room_for_scheduler(self, job, room):
        """On a node that has room for the whole job beside the reservations, all that is free counts as room."""
        free = self.fitting(job, self.running_pods())
        return [count if count < job.pods else free[node] for node, count in enumerate(room)]

    def evict(self, jobs):
        for job in jobs:
            del self.running[job]
            self.waiting.append(job)

    def try_preempt(self, job):
        """Start a job in place of Pods of lower priority. A job that borrows does not preempt."""
        if self.borrows(job) or not self.fits(job, [pod for pod in self.running_pods() if pod.job.priority >= job.priority]):
            return False
        pods, victims = preemption(self, job)
        self.evict(victims)
        self.start(job, pods)
        return True

    def reserve(self, job, times):
        """Reserve the first of these starts that has quota and room: slots, or else the nodes that are fullest now."""
        for time in times:
            if self.has_quota(job, time) and self.holds(job, room := self.room(job, time)):
                self.reserved[job] = Hold(time, () if self.counts_slots else self.take(job, room, key=lambda node: -self.fullness(node)))
                return True
        return False


class Fifo(Queue):
    """A job that lacks nodes holds back all later jobs, and one that lacks quota holds back those of its owner."""

    def decide(self, has_ended):
        for may_borrow in self.traversals():
            held_owners = set()
            for job in self.in_order():
                if job.owner in held_owners or self.is_kept_out(job):
                    continue
                if not self.quotas.admit(job, self.running, may_borrow):
                    held_owners.add(job.owner)
                elif not self.try_start(job):
                    return self.try_preempt(job)
        return False


class Sjf(Fifo):
    def key(self, job):
        return -job.priority, job.duration, job


class Backfill(Queue):
    """The first job that lacks only nodes reserves them, with its quota. The first job of each other owner reserves its quota."""

    def __init__(self, nodes, quotas):
        super().__init__(nodes, quotas)
        self.overtaken = {}  # by job: whether it borrowed then. It stays eligible even if its quota is taken

    def decide(self, has_ended):
        has_preempted = self.scan()
        self.reserved.clear()
        return has_preempted

    def scan(self):
        is_first = True  # a job that needs a closed node can reserve nothing, but stays the first
        for job in self.turns():
            borrowers = {first for first in self.reserved if self.borrows(first)}
            if self.try_start(job):
                self.overtaken.pop(job, None)
                for first in self.reserved:
                    self.overtaken[first] = self.overtaken.get(first, True) and first in borrowers
            elif not self.reserved:
                if is_first and self.has_quota(job, self.now) and self.try_preempt(job):
                    self.overtaken.pop(job, None)
                    return True
                is_first = False
                self.reserve(job, self.ends())
        return False

    def turns(self):
        """Yield each eligible job once. A start may make an earlier job eligible, by putting off the first job of its owner."""
        left = self.in_order()
        for may_borrow in self.traversals():
            while job := next((job for job in left if self.is_eligible(job, may_borrow)), None):
                left.remove(job)
                yield job

    def is_eligible(self, job, may_borrow):
        was_eligible = job in self.overtaken and (may_borrow or not self.overtaken[job])
        has_quota = was_eligible or self.quotas.admit(job, self.running, may_borrow)
        return has_quota and not self.is_kept_out(job) and not self.delays_its_owner(job)

    def delays_its_owner(self, job):
        """Return whether a job would put off the time at which its owner's first job gets its quota."""
        owned = (other for other in self.in_order() if other.owner == job.owner)
        first = next(other for other in owned if other == job or not self.is_kept_out(other, self.open))
        if first == job or first in self.reserved:
            return False
        for time in (self.now, *self.ends()):
            others = [other for other, hold in self.running.items() if hold.start + other.limit > time]
            if self.quotas.admit(first, others):
                return self.now + job.limit > time and not self.quotas.admit(first, [*others, job])
        return False


class Conservative(Queue):
    """Each job keeps a reservation, which may move up after an end."""

    def __init__(self, nodes, quotas):
        super().__init__(nodes, quotas)
        self.seen = set()  # the waiting jobs that have had a turn
        self.evicted_at = {}

    def evict(self, jobs):
        self.evicted_at |= dict.fromkeys(jobs, self.now)
        super().evict(jobs)

    def decide(self, has_ended):
        self.unbook_overtaken()
        before = self.booked()
        first = None  # of the jobs that have their quota, and cannot start
        for job in self.turns():
            old = self.reserved.pop(job, None)
            may_move = has_ended or not old
            if old and old.start == self.now:
                self.start(job, old.pods)  # it takes its reserved nodes, whoever scores
            elif self.is_kept_out(job):
                continue
            elif not (may_move and self.try_start(job)) and not first:
                self.start_before_lower(job)
            if job in self.running:
                if first and self.preempts(first):  # it may have waited for this job's reservation
                    return True
                continue
            if not first and self.quotas.admit(job, self.running):
                if self.preempts(job):
                    return True
                first = job
            earlier_times = [time for time in self.ends() if not old or time < old.start]
            if not (may_move and self.reserve(job, earlier_times)):
                self.reserved[job] = old or NEVER
        self.seen = set(self.waiting)
        # If nothing will end, no decision would come to let the earlier jobs move up.
        return all(job.limit == inf for job in self.running) and self.booked() != before

    def booked(self):
        return {job: hold for job, hold in self.reserved.items() if hold != NEVER}

    def turns(self):
        left = self.in_order()
        if self.quotas.borrowing:
            for job in list(left):
                if not self.borrows(job):
                    left.remove(job)
                    yield job
        yield from left

    def unbook_overtaken(self):
        """A promise holds only against jobs that come later in the order."""
        order = self.in_order()
        while order and (order[0] in self.seen or self.is_kept_out(order[0])):
            del order[0]
        for job in order:
            self.reserved.pop(job, None)

    def start_before_lower(self, job):
        """Start the first job if only reservations of lower priority are in its way. Those jobs are booked again."""
        all_reserved = self.reserved
        higher = {other: hold for other, hold in all_reserved.items() if other.priority >= job.priority}
        if len(higher) < len(all_reserved) and not self.try_start(job):
            self.reserved = higher
            if not self.try_start(job):
                self.reserved = all_reserved

    def preempts(self, job):
        """A job that waits only for a reservation evicts nothing. After a preemption, all jobs are booked again."""
        if self.fits(job, self.running_pods()) or self.would_wait_anyway(job) or not self.try_preempt(job):
            return False
        self.reserved.clear()
        self.seen = set()
        return True

    def would_wait_anyway(self, job):
        """Return whether a job would have room, but wait for a reservation, without the jobs of lower priority that have overtaken it."""
        since = self.evicted_at.get(job, job.arrival)
        without = copy(self)
        without.running = {other: hold for other, hold in self.running.items() if other.priority >= job.priority or hold.start < since}
        without.reserved = {other: hold for other, hold in self.reserved.items() if other != job and other.priority >= job.priority}
        could_start = sum(without.room(job, self.now)) >= job.pods and without.has_quota(job, self.now)
        return without.fits(job, without.running_pods()) and not could_start


class Srtf(Queue):
    """Running jobs are ranked too, and the resources go to the jobs in that order."""

    def key(self, job):
        return -job.priority, self.end_of(job), job

    def decide(self, has_ended):
        order = sorted(self.present(), key=self.key)
        later = {job: self.running[job] for job in order if job in self.running}
        kept = {}
        self.is_blocked = False
        for may_borrow in self.traversals():
            for job in list(order):
                if self.quotas.admit(job, kept, may_borrow):
                    order.remove(job)
                    old = later.pop(job, None)
                    if hold := self.keep_slots(job, old, kept) if self.counts_slots else self.keep_nodes(job, old, kept, later):
                        kept[job] = hold
                    elif self.blocks(job, kept):
                        self.is_blocked = True
        suspended = [job for job, hold in self.running.items() if kept.get(job) is not hold]
        for job in suspended:
            self.done[job] += self.now - self.running[job].start
        self.evict(suspended)
        starting = [job for job in kept if job not in self.running]
        for job in starting:
            self.start(job, kept[job].pods)
        return self.is_blocked and any(job.limit == inf for job in starting)  # it may keep the blocking job out

    def blocks(self, job, kept):
        return False

    def keep_slots(self, job, old, kept):
        """A job runs if the earlier ones leave it enough slots."""
        free = self.free_slots(job, kept)
        if old and self.slots_of(job, old) <= max(free, 0):
            return old
        return Hold(self.now) if job.pods <= free and not self.is_blocked else None

    def keep_nodes(self, job, old, kept, later):
        """A job stays if it still fits. Otherwise count the last jobs as gone until it fits, and take the first nodes with room."""
        if old:
            room = self.fitting(job, pods_of(kept))
            if all(count <= room[node] for node, count in Counter(pod.node for pod in old.pods).items() if node in self.open):
                return old
        if self.is_blocked:
            return None
        for count in range(len(later), -1, -1):
            room = self.fitting(job, pods_of(kept | dict(list(later.items())[:count])))
            if self.holds(job, room):
                return Hold(self.now, self.take(job, room))
        return None


class SuspendingFifo(Srtf):
    """No job starts behind one that does not fit, unless the endless jobs before that one keep it out."""

    key = Queue.key

    def blocks(self, job, kept):
        endless = {other: hold for other, hold in kept.items() if other.limit == inf and self.running.get(other) is hold}
        return self.fits(job, pods_of(endless), job.nodes)


QUEUES = {"fifo": Fifo, "sjf": Sjf, "backfill": Backfill, "conservative": Conservative, "srtf": Srtf, "suspending fifo": SuspendingFifo}
