"""Predict the unused quota of each owner of jobs over time, so that backfilling reserves a blocked job's quota along with its nodes.

An *account* is the quota that a job must fit: its owner's, or with borrowing that of all owners together. Like a node in timeline.pyx, each
account has a ``Track`` of expected changes. For example, an owner has 6 cores, and a job of 5 has a reservation from t=100 to t=200. The
changes are then (100, -5) and (200, +5). Another job of 2 cores may start now only if it ends by t=100, however many nodes are free.

A job takes its whole demand when its first unit (a gang, or one Pod of any other job) starts, and returns it when its last one has ended.
So a further unit needs quota only for the time by which it outlasts the others.

ENDLESS is the time "never". The suffix of an array's name gives its dimensions: J jobs, K limited resources.
"""

cimport cython
from libc.string cimport memcpy

from kubesim._core.batch.memory cimport zeroed
from kubesim._core.batch.node_resources cimport add_scaled
from kubesim._core.batch.timeline cimport add_change, change_amounts, change_time, free_tracks
from kubesim._core.replay.position cimport ENDLESS

import numpy as np


@cython.final
cdef class QuotaTimeline:
    """The expected future of a ``Quota``, which has what is unused now."""

    def __init__(self, Quota quota not None):
        cdef Py_ssize_t account, count = 1 if quota.borrowing else quota.left_OK.shape[0]
        self.quota = quota
        self.tracks = <Track *> zeroed(count * sizeof(Track))
        self.account_count = count
        for account in range(count):
            self.tracks[account].first_ns = ENDLESS
        self.release_ns_J = np.full(quota.owner_J.shape[0], -1, np.int64)
        self.bookings = []
        self.booked_until_ns = {}
        self.left_K = np.zeros(quota.width, np.int64)

    def __dealloc__(self):
        free_tracks(self.tracks, self.account_count)

    cdef int expect_release(self, Py_ssize_t job, int64_t release_ns) except -1:
        """Record when a running job will return its quota, or with -1 that it has done so."""
        if release_ns == self.release_ns_J[job]:
            return 0
        if self.release_ns_J[job] >= 0:
            add_demand(self, job, self.release_ns_J[job], sign=-1)
        if release_ns >= 0:
            add_demand(self, job, release_ns, sign=1)
        self.release_ns_J[job] = release_ns
        return 0

    cdef int clear(self) except -1:
        """Remove all reservations, to begin a new pass over the queue."""
        cdef Track *track
        for job, start_ns, end_ns in self.bookings:
            add_demand(self, job, start_ns, sign=1)
            add_demand(self, job, end_ns, sign=-1)
            track = track_of(self, job)
            track.first_ns = ENDLESS
            track.last_ns = 0
        self.bookings.clear()
        self.booked_until_ns.clear()
        return 0

    cdef bint leaves_bookings(self, Py_ssize_t job, int64_t now_ns, int64_t length_ns) noexcept:
        """Return whether a unit of a job that its quota admits can run from now for ``length_ns`` without delaying a reservation."""
        if track_of(self, job).first_ns >= min(now_ns + length_ns, ENDLESS):
            return True
        return first_start(self, job, now_ns, length_ns, held_until_ns=self.release_ns_J[job]) == now_ns

    cdef int64_t earliest(self, Py_ssize_t job, int64_t from_ns, int64_t length_ns) except -1:
        """Return the first time from ``from_ns`` on from which the quota admits a unit of a job for ``length_ns``, or ENDLESS."""
        if track_of(self, job).first_ns == ENDLESS and self.quota.admits(job, self.quota.borrowing):  # the unused quota can only grow
            return from_ns
        return first_start(self, job, from_ns, length_ns, held_until(self, job))

    cdef int book(self, Py_ssize_t job, int64_t start_ns, int64_t length_ns) except -1:
        """Reserve the quota for a unit of a job."""
        cdef Track *track = track_of(self, job)
        cdef int64_t end_ns = min(start_ns + length_ns, ENDLESS)
        start_ns = max(start_ns, held_until(self, job))
        if start_ns >= end_ns:
            return 0
        add_demand(self, job, start_ns, sign=-1)
        add_demand(self, job, end_ns, sign=1)
        track.first_ns = min(track.first_ns, start_ns)
        track.last_ns = max(track.last_ns, start_ns)
        self.bookings.append((job, start_ns, end_ns))
        self.booked_until_ns[job] = end_ns
        return 0


cdef inline Track *track_of(QuotaTimeline self, Py_ssize_t job) noexcept:
    return &self.tracks[0 if self.quota.borrowing else self.quota.owner_J[job]]


cdef inline int add_demand(QuotaTimeline self, Py_ssize_t job, int64_t time_ns, int64_t sign) except -1:
    return add_change(track_of(self, job), time_ns, &self.quota.demand_JK[job, 0], sign, self.quota.width)


cdef inline int64_t held_until(QuotaTimeline self, Py_ssize_t job) except -2:
    """Return until when the running and the booked units of a job hold its quota, or -1."""
    return max(self.release_ns_J[job], <int64_t> self.booked_until_ns.get(job, -1))


cdef int64_t first_start(QuotaTimeline self, Py_ssize_t job, int64_t start_ns, int64_t length_ns, int64_t held_until_ns) noexcept:
    """Search an account's changes as ``earliest`` says. The job needs no further quota before ``held_until_ns``."""
    if min(start_ns + length_ns, ENDLESS) <= held_until_ns:
        return start_ns
    cdef Quota quota = self.quota
    cdef const Track *track = track_of(self, job)
    cdef const int64_t *unused_K = &quota.total_left_K[0] if quota.borrowing else &quota.left_OK[quota.owner_J[job], 0]
    cdef Py_ssize_t index
    cdef int64_t time_ns
    memcpy(&self.left_K[0], unused_K, quota.width * sizeof(int64_t))
    for index in range(track.count):
        time_ns = change_time(track, index, quota.width)
        if time_ns > max(start_ns, held_until_ns) and is_short(self, job):  # a shortage delays the start to this change
            start_ns = time_ns
        if time_ns >= start_ns + length_ns:
            return start_ns
        add_scaled(&self.left_K[0], change_amounts(track, index, quota.width), 1, quota.width)
        if time_ns >= track.last_ns and not is_short(self, job):  # only a reservation's start lowers what is left
            return start_ns
    return ENDLESS if is_short(self, job) else start_ns


cdef inline bint is_short(QuotaTimeline self, Py_ssize_t job) noexcept:
    """Return whether ``left_K`` has too little for a job."""
    cdef Py_ssize_t column
    for column in range(self.quota.width):
        if self.quota.demand_JK[job, column] > max(self.left_K[column], 0):
            return True
    return False
