"""The batch queue's model of the free resources on each node, which lets it check whether a job fits without calling the scheduler.

Each node is one row, with a column for each resource. If Pods share GPUs, there is also a column for each individual GPU, in thousandths.
A *unit* is a set of Pods that must start together (a gang), or a single Pod. It is identified by the index of its first Pod. A *mask* is
the set of nodes that a job's selectors and tolerations allow, and a *shape* is a class of jobs with equal requests.

Array suffixes give the dimensions: N nodes, R resources, C columns, P Pods, J jobs, M masks, S shapes.
"""

cimport cython
from libc.stdint cimport int64_t
from libc.string cimport memcpy

from kubesim._core.batch.jobs cimport Jobs

import numpy as np


@cython.final
cdef class NodeResources:
    """The capacity and the free resources of all nodes. Call ``resize`` before any other method.

    In ``request_PR``, the first Pod of a gang must request the most of each resource, and the last Pod the least.
    """

    def __init__(self, Jobs jobs not None, request_PR, gpu_milli_P, mask_J, shape_J):
        self.jobs = jobs
        self.request_PR = request_PR
        self.gpu_milli_P = gpu_milli_P
        self.mask_J = mask_J
        self.shape_J = shape_J
        self.resource_count = request_PR.shape[1]
        self.refused_S2 = np.zeros((len(shape_J), 2), np.int64)
        self.generation = 1
        self.row_P = np.full(len(request_PR), -1, np.int32)
        self.placed = np.empty(len(request_PR), np.int32)
        self.position_P = np.empty(len(request_PR), np.int32)
        self.devices = {}

    def resize(self, size_NC, allowed_MN):
        """Set the capacity of each node, and which nodes each mask allows. Rows and columns can be added, but not removed."""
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
        """Return the Pods that have a node."""
        return np.array(self.placed[: self.placed_count]).tolist()

    # ---- requests ------------------------------------------------------------------------------------------------------------

    cdef UnitRequest request_like(self, Py_ssize_t unit, Py_ssize_t pod) noexcept:
        """Return the request of a unit as if all its Pods were like ``pod``."""
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        cdef int64_t gpu_milli = self.gpu_milli_P[pod] if self.width > self.resource_count else 0
        return UnitRequest(&self.request_PR[pod, 0], &self.allowed_MN[self.mask_J[job], 0], gpu_milli, self.jobs.unit_size(job))

    cdef UnitRequest lower_request(self, Py_ssize_t unit) noexcept:
        """Return a lower bound of a unit's request: all its Pods count as its smallest Pod."""
        return self.request_like(unit, unit + self.jobs.unit_size(self.jobs.job_P[unit]) - 1)

    cdef UnitRequest upper_request(self, Py_ssize_t unit) noexcept:
        """Return an upper bound of a unit's request, or the lower bound if the upper one would not fit even on empty nodes."""
        cdef UnitRequest most = self.request_like(unit, unit)
        return most if self.count(self.size_NC, &most) >= most.count else self.lower_request(unit)

    cdef int64_t copies(self, const int64_t *free_C, const UnitRequest *request) noexcept:
        """Return how many of the requested Pods fit in the free resources of one node, up to ``request.count``."""
        cdef int64_t amount, found = request.count, gpu_fit_count = 0
        cdef Py_ssize_t column
        for column in range(self.resource_count):
            amount = request.amounts[column]
            if amount and free_C[column] < amount:
                return 0
            if amount and found > 1:
                found = min(found, free_C[column] // amount)
        if not request.gpu_milli:
            return found
        # A Pod needs ``amount`` on each of ``gpu_milli // amount`` GPUs: either a share of one GPU, or some whole GPUs.
        amount = min(request.gpu_milli, <int64_t> WHOLE_GPU)
        for column in range(self.resource_count, self.width):
            gpu_fit_count += max(free_C[column], 0) // amount
        return min(found, gpu_fit_count // (request.gpu_milli // amount))

    cdef int64_t count(self, int64_t[:, ::1] amounts_NC, const UnitRequest *request) noexcept:
        """Return how many of the requested Pods fit on the allowed nodes. Counting stops once all of them fit."""
        cdef Py_ssize_t row
        cdef int64_t total = 0
        for row in range(self.row_count):
            if request.allowed_N[row]:
                total += self.copies(&amounts_NC[row, 0], request)
                if total >= request.count:
                    break
        return total

    cdef bint fits_after_preemption(self, const UnitRequest *request, int64_t priority) except -1:
        """Return whether the requested Pods would fit if all Pods below ``priority`` were removed."""
        cdef Py_ssize_t position, pod
        self.scratch_NC[:, :] = self.free_NC
        for position in range(self.placed_count):
            pod = self.placed[position]
            if self.jobs.priority_J[self.jobs.job_P[pod]] < priority:
                add(&self.scratch_NC[self.row_P[pod], 0], self.footprint(pod), 1, self.width)
        return self.count(self.scratch_NC, request) >= request.count

    cdef void take(self, int64_t *free_C, const UnitRequest *request, const int64_t *free_now_C, bint is_later) noexcept:
        """Subtract one requested Pod from the free resources ``free_C`` of a node. ``free_now_C`` is what is free on that node now.

        Of the GPUs on which the Pod fits, it gets those that are fullest now. For a Pod that starts now, the fit is tested against
        ``free_now_C`` and the first GPU wins a tie, as in the scheduler. For a Pod that starts later (``is_later``), the fit is tested
        against ``free_C`` and the last GPU wins a tie.
        """
        cdef int64_t gpu_free, amount = min(request.gpu_milli, <int64_t> WHOLE_GPU)
        cdef Py_ssize_t column, best, after = self.resource_count
        add(free_C, request.amounts, -1, self.resource_count)
        for _ in range(request.gpu_milli // amount if amount else 0):
            best = -1
            for column in range(after, self.width):
                gpu_free = free_C[column] if is_later else free_now_C[column]
                # Adding ``is_later`` (0 or 1) turns < into <=, so that the last GPU wins a tie.
                if gpu_free >= amount and (best < 0 or free_now_C[column] < free_now_C[best] + is_later):
                    best = column
            if best >= 0:
                free_C[best] -= amount
                after = after if is_later else best + 1

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    cdef const int64_t *footprint(self, Py_ssize_t pod) except NULL:
        """Return what a placed Pod uses of each column of its node. The result is valid until the next call."""
        cdef Py_ssize_t device
        if self.width == self.resource_count:
            return &self.request_PR[pod, 0]
        self.vector_C[:] = 0
        memcpy(&self.vector_C[0], &self.request_PR[pod, 0], self.resource_count * sizeof(int64_t))
        for device in self.devices.get(pod, ()):
            self.vector_C[self.resource_count + device] = min(self.gpu_milli_P[pod], <int64_t> WHOLE_GPU)
        return &self.vector_C[0]

    cdef int add_pod(self, Py_ssize_t pod, Py_ssize_t row, devices) except -1:
        if devices:
            self.devices[pod] = devices
        self.row_P[pod] = row
        self.position_P[pod] = self.placed_count
        self.placed[self.placed_count] = pod
        self.placed_count += 1
        add(&self.free_NC[row, 0], self.footprint(pod), -1, self.width)
        return 0

    cdef int remove_pod(self, Py_ssize_t pod) except -1:
        add(&self.free_NC[self.row_P[pod], 0], self.footprint(pod), 1, self.width)
        self.placed_count -= 1
        # Fill the gap in ``placed`` with its last Pod.
        cdef Py_ssize_t last = self.placed[self.placed_count]
        self.placed[self.position_P[pod]] = last
        self.position_P[last] = self.position_P[pod]
        self.row_P[pod] = -1
        if self.devices:
            self.devices.pop(pod, None)
        return 0

    # ---- jobs that did not fit -----------------------------------------------------------------------------------------------

    cdef bint was_refused(self, Py_ssize_t job) noexcept:
        """Return whether a job with the same requests and at most this job's estimated run time did not fit in this pass.

        Free resources only shrink during a pass over the queue, so this job cannot fit either.
        """
        cdef Py_ssize_t shape = self.shape_J[job]
        return self.refused_S2[shape, 0] == self.generation and self.refused_S2[shape, 1] <= self.jobs.estimate_ns_J[job]

    cdef void refuse(self, Py_ssize_t job, int64_t estimate_ns) noexcept:
        """Record that jobs with these requests do not fit in this pass if they run for at least ``estimate_ns``."""
        self.refused_S2[self.shape_J[job], 0] = self.generation
        self.refused_S2[self.shape_J[job], 1] = estimate_ns
