"""``OwnerUsage``: how much of one resource the jobs of each owner (a user or team) have used so far.

A user's fair-share policy asks for this at each pass over a batch queue. So the sums are kept, and each read adds only the time since the
last one, for the Pods that have had a node since then. The array suffix O is by owner, J by job, P by Pod and Q by queued job.

``DecayedUsage`` counts old usage for less. A policy may first ask for it at any time, so it reads the past in a ``ChargeLog``.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.memory cimport reallocate
from kubesim._core.batch.nodes.node_resources cimport NodeResources
from kubesim._core.batch.orders.shares cimport FairShares
from kubesim._core.kernel.event_queue cimport EventQueue
from kubesim._core.replay.buffers cimport memory_of
from kubesim._core.replay.progress cimport Progress

import numpy as np

cdef object ascontiguousarray = np.ascontiguousarray
cdef object empty = np.empty
cdef object INT64 = np.dtype(np.int64)

cdef enum:
    SECOND = 1_000_000_000


@cython.final
cdef class OwnerUsage:
    """Sums each Pod's amount times its time running, and divides by ``unit``. ``on_bind`` must be called for each later binding."""

    cdef NodeResources resources
    cdef const int64_t[::1] owner_J, owner_P, amount_P
    cdef double unit
    cdef int64_t[::1] counted_ns_P       # the time running that the sums include
    cdef int64_t[::1] watched            # the first ``watched_count`` entries are the Pods that may have run since the last update
    cdef Py_ssize_t watched_count
    cdef uint8_t[::1] is_watched_P
    # Whole seconds and the nanoseconds beyond them are summed apart. Both sums are then exact, so that owners with equal usage tie.
    cdef double[::1] seconds_O, nanoseconds_O
    cdef int64_t updated_ns, updated_version  # the clock and the version of the free resources at the last update

    def __init__(self, NodeResources resources not None, owner_J, owner_P, amount_P, Py_ssize_t owner_count, double unit):
        self.resources = resources
        self.owner_J = owner_J
        self.owner_P = owner_P
        self.amount_P = amount_P
        self.unit = unit
        self.watched_count = len(owner_P)
        self.watched = np.arange(self.watched_count, dtype=np.int64)
        self.is_watched_P = np.ones(self.watched_count, np.uint8)
        self.counted_ns_P = np.zeros(self.watched_count, np.int64)
        self.seconds_O, self.nanoseconds_O = np.zeros((2, owner_count))
        self.updated_version = -1

    def on_bind(self, Py_ssize_t pod, node_name):
        """Watch a Pod that has got a node."""
        if not self.is_watched_P[pod]:
            self.is_watched_P[pod] = True
            self.watched[self.watched_count] = pod
            self.watched_count += 1

    def of_owners(self):
        """Return each owner's amount times seconds."""
        cdef Py_ssize_t owner, count = self.seconds_O.shape[0]
        self.update()
        totals = empty(count)
        cdef double *total_O = <double *> memory_of(totals, count * sizeof(double))
        for owner in range(count):
            total_O[owner] = self.total(owner)
        return totals

    def of_jobs(self, jobs):
        """Return the same for the owner of each job."""
        jobs_Q = ascontiguousarray(jobs, INT64)
        cdef Py_ssize_t position, count = len(jobs_Q)
        cdef const int64_t *job_Q = <const int64_t *> memory_of(jobs_Q, count * sizeof(int64_t))
        self.update()
        totals = empty(count)
        cdef double *total_Q = <double *> memory_of(totals, count * sizeof(double))
        for position in range(count):
            if not 0 <= job_Q[position] < self.owner_J.shape[0]:
                raise IndexError(f"there is no job {job_Q[position]}")
            total_Q[position] = self.total(self.owner_J[job_Q[position]])
        return totals

    cdef inline double total(self, Py_ssize_t owner) noexcept:
        return (self.seconds_O[owner] + self.nanoseconds_O[owner] / <double> SECOND) / self.unit

    cdef void update(self) noexcept:
        """Add the time that the watched Pods have run, and stop watching those without a node."""
        cdef Progress progress = self.resources.jobs.progress
        if self.updated_ns == progress.kernel.now_ns and self.updated_version == self.resources.partitions.version:
            return
        self.updated_ns = progress.kernel.now_ns
        self.updated_version = self.resources.partitions.version
        cdef Py_ssize_t position, pod, unit = -1, kept_count = 0
        cdef int64_t before_ns, running_ns = 0
        for position in range(self.watched_count):
            pod = self.watched[position]
            if progress.pod_P[pod].unit != unit:  # the Pods of a gang are usually next to each other
                unit = progress.pod_P[pod].unit
                running_ns = progress.running_ns(unit)
            before_ns = self.counted_ns_P[pod]
            self.seconds_O[self.owner_P[pod]] += <double> self.amount_P[pod] * (running_ns // SECOND - before_ns // SECOND)
            self.nanoseconds_O[self.owner_P[pod]] += <double> self.amount_P[pod] * (running_ns % SECOND - before_ns % SECOND)
            self.counted_ns_P[pod] = running_ns
            self.is_watched_P[pod] = self.resources.row_P[pod] >= 0  # a Pod without a node adds no more time
            if self.is_watched_P[pod]:
                self.watched[kept_count] = pod
                kept_count += 1
        self.watched_count = kept_count


@cython.final
cdef class ChargeLog:
    """When each Pod has got a node, and when it has ended."""

    def __dealloc__(self):
        PyMem_Free(self.charges)

    cdef int add(self, Charge charge) except -1:
        if self.count == self.capacity:
            self.charges = <Charge *> reallocate(self.charges, (2 * self.capacity + 64) * sizeof(Charge))
            self.capacity = 2 * self.capacity + 64
        self.charges[self.count] = charge
        self.count += 1
        return 0


@cython.final
cdef class DecayedUsage:
    """Feeds a log to ``shares``, which no one else may use, and reads their usage before it is rounded."""

    cdef ChargeLog log
    cdef Py_ssize_t read_count
    cdef FairShares shares
    cdef EventQueue kernel
    cdef int64_t origin_ns  # the kernel's time at the log's time 0

    def __init__(self, ChargeLog log not None, FairShares shares not None, EventQueue kernel not None, int64_t origin_ns):
        self.log = log
        self.shares = shares
        self.kernel = kernel
        self.origin_ns = origin_ns

    def of_owners(self):
        """Return each owner's usage now."""
        cdef Charge charge
        cdef Py_ssize_t owner
        for charge in self.log.charges[self.read_count : self.log.count]:
            if charge.is_bound:
                self.shares.on_pod_bound(charge.pod, charge.time_ns)
            else:
                self.shares.on_pod_end(charge.pod, charge.time_ns)
        self.read_count = self.log.count
        self.shares.advance(self.kernel.now_ns - self.origin_ns)
        totals = empty(self.shares.owner_count)
        cdef double *total_O = <double *> memory_of(totals, self.shares.owner_count * sizeof(double))
        for owner in range(self.shares.owner_count):
            self.shares.used_share(owner)
            total_O[owner] = self.shares.accounts[owner].used_share
        return totals
