"""A quick test that rules out the jobs of a batch queue that certainly cannot start.

A queue may be long while the cluster is nearly full, so testing every job on every node would be slow. Instead:

- ``ParetoFront`` reduces the nodes' free resources to a few vectors.
- ``JobFilter`` compares them, and the remaining quota, with a job's *profile*.

A profile is one vector of integers. All but its last part is the job's *size*::

    estimated run time | requests of its smallest Pod | summed requests of a gang (optional) | demand for quota

Array suffixes give the dimensions: J jobs, O quota owners, K resources with a quota, X columns of a job's size, R resources, F points of a
Pareto front.
"""

cimport cython
from libc.stdint cimport INT64_MAX
from libc.string cimport memmove

import numpy as np

cdef enum:
    FRONT_MAX = 32  # further points of a Pareto front are merged into the last, which only makes the bound looser


@cython.final
cdef class ParetoFront:
    """A summary of the nodes' free resources: the few vectors (points) that no other node equals or exceeds in every resource.

    For nodes with (4, 8), (2, 16) and (2, 4) of free cpu and memory, the points are (4, 8) and (2, 16). A Pod can fit on a node only if it
    fits within a point. ``largest_R`` is the largest request of any job; capping the free amounts at it leaves fewer points.
    """

    def __init__(self, largest_R):
        self.largest_R = largest_R
        self.width = len(largest_R)
        self.points_FR = np.zeros((FRONT_MAX + 1, self.width), np.int64)
        self.total_R = np.zeros(self.width, np.int64)

    cdef void clear(self) noexcept:
        cdef Py_ssize_t column
        self.count = 0
        for column in range(self.width):
            self.total_R[column] = 0

    cdef void add(self, const int64_t *free_R) noexcept:
        """Add the free resources of one node, and drop the points that lie within them."""
        cdef int64_t *new = &self.points_FR[FRONT_MAX, 0]  # the extra last row is scratch space
        cdef int64_t free
        cdef Py_ssize_t column
        for column in range(self.width):
            free = max(free_R[column], 0)
            new[column] = min(free, self.largest_R[column])
            self.total_R[column] += min(free, INT64_MAX - self.total_R[column])  # a sum that saturates instead of overflowing
        if self.fits(new, has_totals=False):  # an existing point covers the new one
            return
        drop_points_within(self, new)
        if self.count < FRONT_MAX:  # append the new point
            for column in range(self.width):
                self.points_FR[self.count, column] = new[column]
            self.count += 1
        else:  # the front is full, so enlarge its last point to cover the new one
            for column in range(self.width):
                self.points_FR[FRONT_MAX - 1, column] = max(new[column], self.points_FR[FRONT_MAX - 1, column])

    cdef bint fits(self, const int64_t *size, bint has_totals) noexcept:
        """Return whether the Pod requests at the start of ``size`` fit within some point of the front.

        With ``has_totals``, they are followed by the summed requests of several Pods, which must fit within the sum over all nodes.
        """
        cdef Py_ssize_t position
        if has_totals and not is_within(size + self.width, &self.total_R[0], self.width):
            return False
        for position in range(self.count):
            if is_within(size, &self.points_FR[position, 0], self.width):
                return True
        return False


cdef inline void drop_points_within(ParetoFront front, const int64_t *bounds) noexcept:
    cdef Py_ssize_t position, kept_count = 0
    for position in range(front.count):
        if not is_within(&front.points_FR[position, 0], bounds, front.width):
            memmove(&front.points_FR[kept_count, 0], &front.points_FR[position, 0], front.width * sizeof(int64_t))
            kept_count += 1
    front.count = kept_count


@cython.final
cdef class JobFilter:
    """Necessary conditions for a job to start: enough free resources and enough quota.

    If a profile passes, so does every smaller one. Testing the elementwise minimum of many profiles can therefore rule out all of them.

    ``size_JX`` has each job's size. ``quota`` tracks how much each owner of jobs may still use, and is None without quotas. The caller
    fills two fronts: ``free_now`` with what is free now, and ``free_beyond`` with what stays free beyond ``until_reservation_ns``, when
    the resources that backfilling has reserved for a waiting job are needed.
    """

    def __init__(self, size_JX, Py_ssize_t resource_count, Quota quota):
        self.size_JX = size_JX
        self.quota = quota
        self.size_width = size_JX.shape[1]
        self.width = self.size_width + (0 if quota is None else quota.width)
        largest_R = size_JX[:, 1 : 1 + resource_count].max(axis=0)  # of the smallest Pods' requests
        self.free_now = ParetoFront(largest_R)
        self.free_beyond = ParetoFront(largest_R)
        self.skipped_O = np.zeros(0 if quota is None else quota.left_OK.shape[0], np.int64)
        self.generation = 1  # an owner's jobs are skipped while its entry in ``skipped_O`` equals this number

    cdef void reset(self, bint checks_quota, bint may_borrow) noexcept:
        """Reset the conditions: stop checking free resources, and stop skipping the owners in ``skipped_O``."""
        self.generation += 1
        self.checks_resources = False
        self.checks_quota = checks_quota and self.quota is not None
        self.may_borrow = may_borrow

    cdef void skip_owner(self, Py_ssize_t owner) noexcept:
        """Let no job of an owner pass until ``reset``."""
        self.skipped_O[owner] = self.generation

    cdef void clear_free(self, int64_t until_reservation_ns) noexcept:
        """Check free resources from now on. The caller must fill both fronts, which this empties."""
        self.free_now.clear()
        self.free_beyond.clear()
        self.until_reservation_ns = until_reservation_ns
        self.checks_resources = True

    cdef void ignore_free(self) noexcept:
        self.checks_resources = False

    cdef void shorten(self, Py_ssize_t job, int64_t run_time_ns) noexcept:
        """Lower the run time in a job's size, which must not exceed that of any of its units. Call ``Order.update`` afterwards."""
        if self.size_width:  # a queue that never skips jobs by their size has no such columns
            self.size_JX[job, 0] = min(self.size_JX[job, 0], run_time_ns)

    cdef void write_profile(self, Py_ssize_t job, int64_t *profile) noexcept:
        """Write a job's profile to ``profile``. A job that already counts against its quota demands no more of it."""
        cdef Py_ssize_t column
        for column in range(self.size_width):
            profile[column] = self.size_JX[job, column]
        for column in range(self.width - self.size_width):
            profile[self.size_width + column] = 0 if self.quota.is_charged(job) else self.quota.demand_JK[job, column]

    cdef bint passes(self, const int64_t *profile, Py_ssize_t owner) noexcept:
        """Return whether a job with this profile may be able to start. ``owner`` is -1 for several owners, or without quotas."""
        if owner >= 0 and self.skipped_O[owner] == self.generation:
            return False
        if self.checks_quota and not self.quota.covers(profile + self.size_width, owner, self.may_borrow):
            return False
        if not self.checks_resources:
            return True
        cdef bint has_totals = self.size_width > 1 + self.free_now.width  # whether a size also has the summed requests of a gang
        cdef int64_t run_time_ns = profile[0]
        cdef const int64_t *requests = profile + 1
        # Backfilling reserves resources for a waiting job from some future time. Only a job that ends by then may use them.
        if run_time_ns <= self.until_reservation_ns:
            return self.free_now.fits(requests, has_totals)
        return self.free_beyond.fits(requests, has_totals)


cdef inline bint is_within(const int64_t *values, const int64_t *bounds, Py_ssize_t width) noexcept:
    cdef Py_ssize_t column
    for column in range(width):
        if values[column] > bounds[column]:
            return False
    return True
