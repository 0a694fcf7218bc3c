"""With EASY backfilling, keep an owner's later jobs from taking the quota that the job at the head of that owner's queue needs.

A head reserves its quota, but no nodes, from the time at which the running jobs leave it enough. That may be now. A later job of its owner
starts only if it ends by then, or fits in what the head leaves. For example, an owner has 6 cores, of which a job holds 4 until t=100, and
its head needs 5. A later job of 2 cores must end by t=100, and one of 1 core may run for any time.

The head that has the reservation of backfill.pyx is left out, since that holds its quota from when it gets its nodes.
A job that can never start reserves nothing, and the first of its owner's that can does so in its place.

The order's filter asks about whole groups of an owner's jobs, so the queue is not scanned. The time is computed only when it asks.
ENDLESS is the time "never". Array suffixes: J jobs, O owners, K limited resources. A unit is a gang, or one Pod of any other job.
"""

cimport cython
from cpython.mem cimport PyMem_Free

from kubesim._core.batch.heap cimport pop, precedes, push
from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.nodes.final_room cimport room_version
from kubesim._core.batch.reservations.forecast cimport length_of
from kubesim._core.batch.reservations.quota_timeline cimport account_of
from kubesim._core.batch.strategy cimport is_refused
from kubesim._core.replay.position cimport ENDLESS

import numpy as np


@cython.final
cdef class OwnerHeads(QuotaGuard):
    """The heads of all owners. ``position_J`` orders the jobs of each owner, or is None if each ranking may change that."""

    def __init__(self, EasyReservation easy not None, position_J):
        cdef Py_ssize_t owner
        self.easy = easy
        self.forecast = easy.forecast
        self.quota = easy.forecast.quotas.quota
        self.lines = <OwnerLine *> zeroed(self.quota.left_OK.shape[0] * sizeof(OwnerLine))
        self.owner_count = self.quota.left_OK.shape[0]
        for owner in range(self.owner_count):
            self.lines[owner].head = -1
        self.spare_OK = np.zeros((self.owner_count, self.quota.width), np.int64)
        self.is_listed_J = np.zeros(self.quota.owner_J.shape[0], np.uint8)
        self.has_fixed_positions = position_J is not None
        if self.has_fixed_positions:
            self.position_J = position_J

    def __dealloc__(self):
        cdef Py_ssize_t owner
        for owner in range(self.owner_count):
            PyMem_Free(self.lines[owner].heap)
        PyMem_Free(self.lines)

    cdef int job_changed(self, Py_ssize_t job, Order order) except -1:
        """Note that a unit of a job has a new state."""
        cdef OwnerLine *line = &self.lines[self.quota.owner_J[job]]
        if self.has_fixed_positions and self.forecast.jobs.queued_J[job] and not self.is_listed_J[job]:
            add(self, line, Item(self.position_J[job], job))
        line.version = 0
        return find_head(self, line, order)

    cdef int begin(self, Order order, bint has_trials) except -1:
        """Begin a pass over the queue, which has just been ranked."""
        self.trial_passes += has_trials
        if self.has_fixed_positions:
            return 0
        cdef const int64_t[::1] job_Q = order.members_Q()
        cdef Py_ssize_t position
        cdef OwnerLine *line
        for position in range(job_Q.shape[0]):
            self.lines[self.quota.owner_J[job_Q[position]]].count = 0
        for position in range(job_Q.shape[0]):
            line = &self.lines[self.quota.owner_J[job_Q[position]]]
            add(self, line, Item(position, job_Q[position]))
            find_head(self, line, order)
            if line.reserver.value != line.head:  # the jobs behind the head may have a new order
                line.version = 0
            elif line.count:  # the reservation holds, but the head may have a new position
                line.reserver = line.heap[0]
        return 0

    cdef bint is_head(self, Py_ssize_t job) noexcept:
        return self.lines[self.quota.owner_J[job]].head == job

    cdef bint holds_back(self, Py_ssize_t owner, int64_t run_time_ns, const int64_t *demand_K, bint may_be_head) except -1:
        cdef OwnerLine *line = &self.lines[owner]
        if not has_reservation(self, owner) or line.reserver.value != line.head:  # the order knows only which job is the head
            return False
        if may_be_head and not line.needed_ns:  # a head that lacks its quota cannot start anyway
            return False
        return takes_reserved_quota(self, owner, run_time_ns, demand_K)

    cdef bint is_delayed_by(self, Py_ssize_t unit) except -1:
        """Return whether a unit that starts now would delay the time at which its owner's head gets its quota."""
        cdef Py_ssize_t job = self.forecast.jobs.job_P[unit]
        cdef int64_t length_ns = length_of(self.forecast, unit)
        if self.is_head(job) or length_ns <= self.forecast.quotas.release_ns_J[job] - self.forecast.timeline.now_ns:
            return False
        cdef Py_ssize_t owner = self.quota.owner_J[job]
        if not has_reservation(self, owner) or not takes_reserved_quota(self, owner, length_ns, &self.quota.demand_JK[job, 0]):
            return False
        if is_up_to_reserver(&self.lines[owner], job, position=0):
            return False
        # What the head leaves allows for a job whose running units hold its quota beyond that time anyway.
        return self.forecast.quotas.release_ns_J[job] <= self.lines[owner].needed_ns


cdef inline bint has_reservation(OwnerHeads self, Py_ssize_t owner) except -1:
    """Bring an owner's line up to date, and return whether a job reserves quota there."""
    cdef OwnerLine *line = &self.lines[owner]
    cdef Py_ssize_t easy_job = self.forecast.jobs.job_P[self.easy.unit] if self.easy.unit >= 0 else -1
    if line.head < 0 or line.head == easy_job:
        return False
    if line.version != version_of(self, line.head):
        reserve(self, owner)
    return line.needed_ns != ENDLESS and line.reserver.value != easy_job


cdef inline bint takes_reserved_quota(OwnerHeads self, Py_ssize_t owner, int64_t run_time_ns, const int64_t *demand_K) noexcept:
    cdef Py_ssize_t column
    if run_time_ns <= self.lines[owner].needed_ns - self.forecast.timeline.now_ns:
        return False
    for column in range(self.quota.width):
        if demand_K[column] > self.spare_OK[owner, column]:
            return True
    return False


cdef bint is_up_to_reserver(const OwnerLine *line, Py_ssize_t job, Py_ssize_t position) noexcept:
    """Return whether a job is in the heap from a position down, and is not behind the job that reserves."""
    if position >= line.count or precedes(line.reserver, line.heap[position]):
        return False
    if line.heap[position].value == job:
        return True
    return is_up_to_reserver(line, job, 2 * position + 1) or is_up_to_reserver(line, job, 2 * position + 2)


cdef int add(OwnerHeads self, OwnerLine *line, Item item) except -1:
    if line.count == line.capacity:
        line.heap = <Item *> reallocate(line.heap, (2 * line.capacity + 4) * sizeof(Item))
        line.capacity = 2 * line.capacity + 4
    push(line.heap, line.count, item)
    line.count += 1
    self.is_listed_J[item.value] = True
    return 0


cdef int find_head(OwnerHeads self, OwnerLine *line, Order order) except -1:
    """Set an owner's ``head``, and tell the order of the jobs whose profiles change with that."""
    while line.count and not self.forecast.jobs.queued_J[line.heap[0].value]:
        self.is_listed_J[pop(line.heap, line.count).value] = False
        line.count -= 1
    cdef Py_ssize_t old_head = line.head
    line.head = line.heap[0].value if line.count else -1
    if line.head == old_head:
        return 0
    line.version = 0
    if old_head >= 0 and self.forecast.jobs.queued_J[old_head]:
        order.update(old_head, is_member=True)
    if line.head >= 0 and order.is_member_J[line.head]:
        order.update(line.head, is_member=True)
    return 0


cdef inline int64_t version_of(OwnerHeads self, Py_ssize_t head) noexcept:
    """Return a positive number that grows whenever the head's reservation may have changed."""
    return account_of(self.forecast.quotas, head).version + room_version(self.forecast.timeline.final) + self.trial_passes


cdef int reserve(OwnerHeads self, Py_ssize_t owner) except -1:
    """Find the job that reserves an owner's quota, when it gets that, and what it leaves."""
    cdef OwnerLine *line = &self.lines[owner]
    line.reserver = Item(ENDLESS, -1)
    line.needed_ns = ENDLESS
    self.easy.hold_quota(sign=-1)  # only the running jobs count
    find_reserver(self, owner, position=0)
    self.easy.hold_quota(sign=1)
    line.version = version_of(self, line.head)
    return 0


cdef inline bint can_ever_start(OwnerHeads self, Py_ssize_t unit) except -1:
    """A unit that needs the room of endless Pods can reserve no nodes. It still needs its quota if it may preempt those Pods."""
    if self.forecast.will_fit(unit):
        return True
    return not is_refused(self.forecast.fit, unit) and self.forecast.timeline.final.leaves_chance(unit)


cdef int find_reserver(OwnerHeads self, Py_ssize_t owner, Py_ssize_t position) except -1:
    """Search an owner's heap from a position down for a job that can start, and precedes the one found so far."""
    cdef OwnerLine *line = &self.lines[owner]
    if position >= line.count or not precedes(line.heap[position], line.reserver):
        return 0
    cdef Py_ssize_t job = line.heap[position].value
    cdef int64_t needed_ns = ENDLESS
    cdef bint is_queued = self.forecast.jobs.queued_J[job] > 0
    cdef bint has_quota = is_queued and self.quota.is_charged(job)  # it then need not reserve any
    if is_queued and not has_quota and can_ever_start(self, self.forecast.jobs.next_queued(job, start=0)):
        needed_ns = self.forecast.quotas.first_room(job, &self.spare_OK[owner, 0])
    if has_quota or needed_ns != ENDLESS:
        line.reserver = line.heap[position]
        line.needed_ns = needed_ns
        return 0
    find_reserver(self, owner, 2 * position + 1)
    return find_reserver(self, owner, 2 * position + 2)
