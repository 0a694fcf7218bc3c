"""What is free on each node, as a batch queue counts it.

A level is a vector of free amounts: the resources, and then the thousandths of each single GPU if the trace has shares.

Dimension key: N nodes, R resources, C columns of a level, P Pods, J jobs, M node masks, S shapes.
"""

cimport cython
from libc.stdint cimport int64_t
from libc.string cimport memcpy

from kubesim._core.batch.jobs cimport Jobs

import numpy as np


@cython.final
cdef class Room:
    """The first Pod of a gang requests the most of each resource, and the last the least. Call ``resize`` before any other use."""

    def __init__(self, Jobs jobs not None, request_PR, gpu_milli_P, mask_J, shape_J):
        self.jobs = jobs
        self.request_PR = request_PR
        self.gpu_milli_P = gpu_milli_P
        self.mask_J = mask_J
        self.shape_J = shape_J
        self.resource_count = request_PR.shape[1]
        self.refused_S2 = np.zeros((len(shape_J), 2), np.int64)
        self.round = 1
        self.row_P = np.full(len(request_PR), -1, np.int32)
        self.placed = np.empty(len(request_PR), np.int32)
        self.place_P = np.empty(len(request_PR), np.int32)
        self.devices = {}

    def resize(self, size_NC, allowed_MN):
        """Set what each node offers, and which nodes each mask allows. Rows and columns can be added, but not removed."""
        cdef Py_ssize_t pod
        self.row_count, self.width = size_NC.shape
        self.size_NC = size_NC
        self.allowed_MN = allowed_MN.view(np.uint8)
        self.free_NC = size_NC.copy()
        self.scratch_NC = size_NC.copy()
        self.limits = self.limit_N = np.zeros(self.row_count, np.int64)
        self.vector_C = np.zeros(self.width, np.int64)
        for pod in self.placed_pods():
            add(&self.free_NC[self.row_P[pod], 0], self.footprint(pod), -1, self.width)

    def placed_pods(self):
        """The Pods that have a node."""
        return np.array(self.placed[: self.placed_count]).tolist()

    # ---- needs ---------------------------------------------------------------------------------------------------------------

    cdef Need need(self, Py_ssize_t unit, Py_ssize_t pod) noexcept:
        """The need of a unit, if all its Pods were like this one."""
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        cdef int64_t gpu_milli = self.gpu_milli_P[pod] if self.width > self.resource_count else 0
        return Need(&self.request_PR[pod, 0], &self.allowed_MN[self.mask_J[job], 0], gpu_milli, self.jobs.unit_size(job))

    cdef Need least(self, Py_ssize_t unit) noexcept:
        """A need that fits wherever the unit does."""
        return self.need(unit, unit + self.jobs.unit_size(self.jobs.job_P[unit]) - 1)

    cdef Need ample(self, Py_ssize_t unit) noexcept:
        """A need that leaves the unit enough room, unless the nodes are too small for that."""
        cdef Need most = self.need(unit, unit)
        return most if self.count(self.size_NC, &most) >= most.count else self.least(unit)

    cdef int64_t copies(self, const int64_t *level, const Need *need) noexcept:
        """How many of the Pods fit a level; at most all."""
        cdef int64_t amount, found = need.count, by_device = 0
        cdef Py_ssize_t column
        for column in range(self.resource_count):
            amount = need.amounts[column]
            if amount and level[column] < amount:
                return 0
            if amount and found > 1:
                found = min(found, level[column] // amount)
        if not need.gpu_milli:
            return found
        amount = min(need.gpu_milli, <int64_t> WHOLE)
        for column in range(self.resource_count, self.width):
            by_device += max(level[column], 0) // amount
        return min(found, by_device // (need.gpu_milli // amount))

    cdef int64_t count(self, int64_t[:, ::1] level_NC, const Need *need) noexcept:
        """How many of the Pods fit the nodes. Counting stops when all do."""
        cdef Py_ssize_t row
        cdef int64_t total = 0
        for row in range(self.row_count):
            if need.allowed_N[row]:
                total += self.copies(&level_NC[row, 0], need)
                if total >= need.count:
                    break
        return total

    cdef bint fits_above(self, const Need *need, int64_t priority) except -1:
        """Whether the Pods fit without all those of lower priority."""
        cdef Py_ssize_t place, pod
        self.scratch_NC[:, :] = self.free_NC
        for place in range(self.placed_count):
            pod = self.placed[place]
            if self.jobs.priority_J[self.jobs.job_P[pod]] < priority:
                add(&self.scratch_NC[self.row_P[pod], 0], self.footprint(pod), 1, self.width)
        return self.count(self.scratch_NC, need) >= need.count

    cdef void take(self, int64_t *level, const Need *need, const int64_t *guide, bint is_later) noexcept:
        """Subtract one Pod from a level.

        A Pod that starts now gets the GPUs that the scheduler will choose if ``guide`` is free: the fullest with room, the first among
        equals. One that ``is_later`` gets the GPUs with room in ``level`` that are fullest in ``guide``, the last among equals.
        """
        cdef int64_t amount = min(need.gpu_milli, <int64_t> WHOLE)
        cdef Py_ssize_t column, best, after = self.resource_count
        add(level, need.amounts, -1, self.resource_count)
        for _ in range(need.gpu_milli // amount if amount else 0):
            best = -1
            for column in range(after, self.width):
                if (level[column] if is_later else guide[column]) >= amount and (best < 0 or guide[column] < guide[best] + is_later):
                    best = column
            if best >= 0:
                level[best] -= amount
                after = after if is_later else best + 1

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    cdef const int64_t *footprint(self, Py_ssize_t pod) except NULL:
        """What a Pod with a node uses of a level. It is valid until the next call."""
        cdef Py_ssize_t device
        if self.width == self.resource_count:
            return &self.request_PR[pod, 0]
        self.vector_C[:] = 0
        memcpy(&self.vector_C[0], &self.request_PR[pod, 0], self.resource_count * sizeof(int64_t))
        for device in self.devices.get(pod, ()):
            self.vector_C[self.resource_count + device] = min(self.gpu_milli_P[pod], <int64_t> WHOLE)
        return &self.vector_C[0]

    cdef int enter(self, Py_ssize_t pod, Py_ssize_t row, devices) except -1:
        if devices:
            self.devices[pod] = devices
        self.row_P[pod] = row
        self.place_P[pod] = self.placed_count
        self.placed[self.placed_count] = pod
        self.placed_count += 1
        add(&self.free_NC[row, 0], self.footprint(pod), -1, self.width)
        return 0

    cdef int leave(self, Py_ssize_t pod) except -1:
        add(&self.free_NC[self.row_P[pod], 0], self.footprint(pod), 1, self.width)
        self.placed_count -= 1
        cdef Py_ssize_t last = self.placed[self.placed_count]
        self.placed[self.place_P[pod]] = last
        self.place_P[last] = self.place_P[pod]
        self.row_P[pod] = -1
        if self.devices:
            self.devices.pop(pod, None)
        return 0

    # ---- refusals: room only shrinks during a round, so a refusal holds for equal jobs that run at least as long ---------------

    cdef bint was_refused(self, Py_ssize_t job) noexcept:
        cdef Py_ssize_t shape = self.shape_J[job]
        return self.refused_S2[shape, 0] == self.round and self.refused_S2[shape, 1] <= self.jobs.estimate_ns_J[job]

    cdef void refuse(self, Py_ssize_t job, int64_t estimate_ns) noexcept:
        self.refused_S2[self.shape_J[job], 0] = self.round
        self.refused_S2[self.shape_J[job], 1] = estimate_ns
