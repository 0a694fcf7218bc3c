"""Predict the unused quota of each owner of jobs over time, so that backfilling reserves a blocked job's quota along with its nodes.

Each owner has a ``QuotaAccount``; with borrowing, all share one. Like a node in timeline.pyx, an account has a ``Track`` of expected
changes. For example, an owner has 6 cores, and a job of 5 has a reservation from t=100 to t=200. The changes are then (100, -5) and
(200, +5). Another job of 2 cores may start now only if it ends by t=100, however many nodes are free.

A job holds its whole demand while any of its units (a gang, or one Pod of any other job) runs. So if two of its units are reserved from 100
to 200 and from 150 to 300, the account has one booking, from 100 to 300.

ENDLESS is the time "never". The suffix of an array's name gives its dimensions: J jobs, K limited resources.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.string cimport memcpy

from kubesim._core.batch.jobs cimport unit_count
from kubesim._core.batch.memory cimport zeroed
from kubesim._core.batch.nodes.node_resources cimport add_scaled
from kubesim._core.batch.reservations.track cimport add_change, change_amounts, change_time
from kubesim._core.replay.position cimport ENDLESS

import numpy as np


cdef struct Gap:  # a time in which no unit of a job is reserved
    int64_t start_ns, end_ns


@cython.final
cdef class Spans:
    """The reservations of one job's units, as the changes in how many of them run."""

    cdef Track track            # only its changes and its ``cursor`` are used
    cdef int64_t running_count  # the sum of the changes before the cursor

    def __dealloc__(self):
        PyMem_Free(self.track.changes)

    cdef int add(self, int64_t start_ns, int64_t end_ns, int64_t unit_count) except -1:
        cdef int64_t one_unit = 1
        self.seek(start_ns - 1)  # so that both changes are behind the cursor
        add_change(&self.track, start_ns, &one_unit, unit_count, width=1)
        return add_change(&self.track, end_ns, &one_unit, -unit_count, width=1)

    cdef inline void seek(self, int64_t time_ns) noexcept:
        """Move the cursor behind the changes up to a time."""
        cdef Track *track = &self.track
        while track.cursor and change_time(track, track.cursor - 1, 1) > time_ns:
            track.cursor -= 1
            self.running_count -= change_amounts(track, track.cursor, 1)[0]
        while track.cursor < track.count and change_time(track, track.cursor, 1) <= time_ns:
            self.running_count += change_amounts(track, track.cursor, 1)[0]
            track.cursor += 1

    cdef Gap first_gap(self, int64_t from_ns, int64_t until_ns) noexcept:
        """Return the first gap in [from_ns, until_ns), cut to that range. If there is none, it starts at ``until_ns``."""
        self.seek(from_ns)
        cdef Py_ssize_t index = self.track.cursor
        cdef int64_t running_count = self.running_count
        while running_count and from_ns < until_ns:
            from_ns = self.time_at(index, until_ns)
            running_count += change_amounts(&self.track, index, 1)[0] if from_ns < until_ns else 0
            index += 1
        return Gap(from_ns, self.time_at(index, until_ns))

    cdef inline int64_t time_at(self, Py_ssize_t index, int64_t until_ns) noexcept:
        return min(change_time(&self.track, index, 1), until_ns) if index < self.track.count else until_ns


@cython.final
cdef class QuotaTimeline:
    """The expected future of a ``Quota``, which has what is unused now."""

    def __init__(self, Quota quota not None, Jobs jobs not None):
        cdef Py_ssize_t count = 1 if quota.borrowing else quota.left_OK.shape[0]
        self.quota = quota
        self.jobs = jobs
        self.accounts = <QuotaAccount *> zeroed(count * sizeof(QuotaAccount))
        self.account_count = count
        self.release_ns_J = np.full(quota.owner_J.shape[0], -1, np.int64)
        self.spans = {}
        self.left_K = np.zeros(quota.width, np.int64)

    def __dealloc__(self):
        cdef Py_ssize_t account
        for account in range(self.account_count):
            PyMem_Free(self.accounts[account].track.changes)
        PyMem_Free(self.accounts)

    cdef int expect_release(self, Py_ssize_t job, int64_t release_ns, int64_t now_ns) except -1:
        """Record when a running job will return its quota, or with -1 that it has done so."""
        cdef int64_t old_ns = self.release_ns_J[job]
        if release_ns == old_ns:
            return 0
        account_of(self, job).version += 1
        account_of(self, job).gain_count += old_ns > max(release_ns, now_ns)
        hold_spans(self, job, sign=-1)
        if old_ns >= 0:
            add_demand(self, job, old_ns, sign=-1)
        if release_ns >= 0:
            add_demand(self, job, release_ns, sign=1)
        self.release_ns_J[job] = release_ns
        return hold_spans(self, job, sign=1)

    cdef int book(self, Py_ssize_t job, int64_t start_ns, int64_t length_ns, int64_t sign) except -1:
        """Reserve the quota for a unit of a job, or with a ``sign`` of -1 take that reservation back."""
        cdef int64_t end_ns = min(start_ns + length_ns, ENDLESS)
        account_of(self, job).booking_count += sign
        if unit_count(self.jobs, job) == 1:
            return hold(self, job, start_ns, end_ns, sign)
        cdef Spans spans = self.spans.get(job)
        if spans is None:
            spans = self.spans[job] = Spans()
        # The account changes only for the times at which no other unit of the job is reserved.
        if sign > 0:
            hold_gaps(self, job, spans, start_ns, end_ns, sign=1)
        spans.add(start_ns, end_ns, sign)
        if sign < 0:
            hold_gaps(self, job, spans, start_ns, end_ns, sign=-1)
        if not spans.track.count:
            del self.spans[job]
        return 0

    cdef bint leaves_bookings(self, Py_ssize_t job, int64_t now_ns, int64_t length_ns) except -1:
        """Return whether a unit of a job that its quota admits can run from now for ``length_ns`` without delaying a reservation."""
        return not account_of(self, job).booking_count or self.earliest(job, now_ns, length_ns) == now_ns

    cdef int64_t earliest(self, Py_ssize_t job, int64_t from_ns, int64_t length_ns) except -1:
        """Return the first time from ``from_ns`` on from which the quota admits a unit of a job for ``length_ns``, or ENDLESS."""
        if not account_of(self, job).booking_count and self.quota.admits(job, self.quota.borrowing):  # the unused quota can only grow
            return from_ns
        return first_start(self, job, self.spans.get(job) if self.spans else None, from_ns, length_ns)

    cdef int64_t first_room(self, Py_ssize_t job, int64_t *spare_K) noexcept:
        """Return when an account without reservations admits a job: 0 if it does now, or ENDLESS. Write what the job leaves then."""
        cdef const Track *track = &account_of(self, job).track
        cdef Py_ssize_t column, index = 0, width = self.quota.width
        cdef int64_t room_ns = 0
        read_unused(self, job)
        while is_short(self, job):
            if index == track.count:
                return ENDLESS
            room_ns = change_time(track, index, width)
            add_scaled(&self.left_K[0], change_amounts(track, index, width), 1, width)
            index += 1
        for column in range(width):
            spare_K[column] = max(self.left_K[column] - self.quota.demand_JK[job, column], 0)
        return room_ns


cdef inline int add_demand(QuotaTimeline self, Py_ssize_t job, int64_t time_ns, int64_t sign) except -1:
    return add_change(&account_of(self, job).track, time_ns, &self.quota.demand_JK[job, 0], sign, self.quota.width)


cdef inline int hold(QuotaTimeline self, Py_ssize_t job, int64_t start_ns, int64_t end_ns, int64_t sign) except -1:
    """Take a job's demand from its account for a time, or with a ``sign`` of -1 give it back."""
    cdef Track *track = &account_of(self, job).track
    track.last_ns = max(track.last_ns, start_ns)
    add_demand(self, job, start_ns, -sign)
    return add_demand(self, job, end_ns, sign)


cdef inline int hold_gaps(QuotaTimeline self, Py_ssize_t job, Spans spans, int64_t start_ns, int64_t end_ns, int64_t sign) except -1:
    """Do ``hold`` for the parts of a time in which no unit of a job runs or is reserved."""
    cdef Track *track = &account_of(self, job).track
    cdef Gap gap = spans.first_gap(max(start_ns, self.release_ns_J[job]), end_ns)
    while gap.start_ns < end_ns:
        hold(self, job, gap.start_ns, gap.end_ns, sign)
        if sign < 0:  # the next unit now takes the quota
            track.last_ns = max(track.last_ns, gap.end_ns)
        gap = spans.first_gap(gap.end_ns, end_ns)
    return 0


cdef inline int hold_spans(QuotaTimeline self, Py_ssize_t job, int64_t sign) except -1:
    """Do ``hold`` for the times in which some unit of a job is reserved, and none of its running units holds the quota."""
    if not self.spans or job not in self.spans:
        return 0
    cdef const Track *track = &(<Spans> self.spans[job]).track
    cdef Py_ssize_t index
    cdef int64_t end_ns, start_ns = 0, running_count = 0
    for index in range(track.count):
        if not running_count:
            start_ns = max(change_time(track, index, 1), self.release_ns_J[job])
        running_count += change_amounts(track, index, 1)[0]
        end_ns = ENDLESS if running_count else change_time(track, index, 1)
        if (not running_count or index == track.count - 1) and start_ns < end_ns:
            hold(self, job, start_ns, end_ns, sign)
    return 0


cdef inline void read_unused(QuotaTimeline self, Py_ssize_t job) noexcept:
    """Set ``left_K`` to what a job's account has left now."""
    cdef Quota quota = self.quota
    cdef const int64_t *unused_K = &quota.total_left_K[0] if quota.borrowing else &quota.left_OK[quota.owner_J[job], 0]
    memcpy(&self.left_K[0], unused_K, quota.width * sizeof(int64_t))


cdef int64_t first_start(QuotaTimeline self, Py_ssize_t job, Spans spans, int64_t start_ns, int64_t length_ns) noexcept:
    """Search an account's changes as ``earliest`` says. The job needs no further quota while its other units hold it."""
    cdef int64_t time_ns, since_ns = self.release_ns_J[job]  # from then on, the unit needs ``left_K`` to be enough
    if min(start_ns + length_ns, ENDLESS) <= since_ns:
        return start_ns
    cdef const Track *track = &account_of(self, job).track
    cdef Py_ssize_t index, width = self.quota.width
    read_unused(self, job)
    for index in range(track.count):
        time_ns = change_time(track, index, width)
        if time_ns > max(start_ns, since_ns) and is_short(self, job):
            start_ns = time_ns if spans is None else avoid_shortage(spans, since_ns, time_ns, start_ns, length_ns)
        if time_ns >= start_ns + length_ns:
            return start_ns
        since_ns = max(since_ns, time_ns)
        add_scaled(&self.left_K[0], change_amounts(track, index, width), 1, width)
        if time_ns >= track.last_ns and not is_short(self, job):  # only a reservation's start lowers what is left
            return start_ns
    if not is_short(self, job):
        return start_ns
    return ENDLESS if spans is None else avoid_shortage(spans, since_ns, ENDLESS, start_ns, length_ns)


cdef int64_t avoid_shortage(Spans spans, int64_t since_ns, int64_t until_ns, int64_t start_ns, int64_t length_ns) noexcept:
    """Return the first start from ``start_ns`` on at which a unit overlaps a shortage only while other units hold its job's quota."""
    cdef int64_t end_ns
    cdef Gap gap
    while True:
        end_ns = min(start_ns + max(length_ns, 1), until_ns)
        gap = spans.first_gap(max(start_ns, since_ns), end_ns)
        if gap.start_ns >= end_ns:
            return start_ns
        start_ns = spans.first_gap(gap.start_ns, until_ns).end_ns


cdef inline bint is_short(QuotaTimeline self, Py_ssize_t job) noexcept:
    """Return whether ``left_K`` has too little for a job."""
    cdef Py_ssize_t column
    for column in range(self.quota.width):
        if self.quota.demand_JK[job, column] > max(self.left_K[column], 0):
            return True
    return False
