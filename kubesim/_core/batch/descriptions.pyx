"""What a batch queue derives from the Pods of each job. Each class is a ``Derivation``, which a ``JobIntake`` (intake.pyx) runs.

Array suffixes: J jobs, R resources, X the columns of a size (summaries.pxd) or of a shape (``Shapes``).
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcmp, memcpy

from kubesim._core.batch.intake cimport Derivation, JobRange
from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.nodes.domains cimport topology_of
from kubesim._core.batch.nodes.node_resources cimport NodeResources
from kubesim._core.batch.nodes.summaries cimport GPU_MILLI, POD_COUNT, REQUESTS, RUN_TIME_NS
from kubesim._core.batch.strategy cimport TRIAL_IF_TIGHT, TRIAL_NEVER
from kubesim._core.replay.position cimport ENDLESS

import numpy as np

cdef enum:  # the columns of a shape
    SHAPE_MASK
    SHAPE_PRIORITY
    SHAPE_COUNT
    SHAPE_SEGMENT_SIZE  # the label of a topology is part of the mask
    SHAPE_UNEQUAL_JOB  # the job itself if its Pods are unequal, and otherwise -1
    SHAPE_REQUESTS


@cython.final
cdef class JobDescriptions(Derivation):
    """The facts on which the other classes build.

    Args:
        resources: Has the jobs, their masks and the requests of their Pods.

    Attributes:
        smallest_pod_JR: The requests of each job's last Pod, which is its smallest.
        count_J: How many Pods of each job must start together.
        has_unequal_pods_J: Whether a job's Pods have different requests.
    """

    cdef Jobs jobs
    cdef NodeResources resources
    cdef readonly object smallest_pod_JR, count_J, has_unequal_pods_J
    cdef int64_t[:, ::1] smallest_JR  # this and the next two are views of those arrays
    cdef int64_t[::1] counts_J
    cdef uint8_t[::1] is_unequal_J

    def __init__(self, NodeResources resources not None):
        job_count = resources.jobs.size_J.shape[0]
        self.jobs = resources.jobs
        self.resources = resources
        if job_count == resources.request_PR.shape[0]:
            self.smallest_pod_JR = np.asarray(resources.request_PR)
        else:
            self.smallest_pod_JR = np.empty((job_count, resources.resource_count), np.int64)
        self.count_J = np.empty(job_count, np.int64)
        self.has_unequal_pods_J = np.empty(job_count, bool)
        self.smallest_JR = self.smallest_pod_JR
        self.counts_J = self.count_J
        self.is_unequal_J = self.has_unequal_pods_J.view(np.uint8)

    cdef int fill(self, JobRange jobs) except -1:
        cdef size_t request_bytes = self.resources.resource_count * sizeof(int64_t)
        cdef const int64_t *first_R
        cdef const int64_t *last_R
        cdef Py_ssize_t job
        for job in range(jobs.first_job, jobs.end_job):
            first_R = &self.resources.request_PR[self.jobs.first_pod_J[job], 0]
            last_R = first_R + (self.jobs.size_J[job] - 1) * self.resources.resource_count
            if &self.smallest_JR[job, 0] != last_R:  # it is the same array if each job has one Pod
                memcpy(&self.smallest_JR[job, 0], last_R, request_bytes)
            self.counts_J[job] = self.jobs.size_J[job] if self.jobs.gang_J[job] else 1
            self.is_unequal_J[job] = first_R != last_R and memcmp(first_R, last_R, request_bytes) != 0
        return 0


@cython.final
cdef class Shapes(Derivation):
    """Writes a number that is equal for jobs that fit in the same places. Each job with unequal Pods has one of its own.

    Shapes are numbered from 0, in the order in which they first occur.
    """

    cdef JobDescriptions descriptions
    cdef int64_t[::1] shape_J
    cdef int64_t[::1] shape_X  # scratch space
    cdef dict numbers

    def __init__(self, shape_J, JobDescriptions descriptions not None):
        self.descriptions = descriptions
        self.shape_J = shape_J
        self.shape_X = np.empty(<int> SHAPE_REQUESTS + descriptions.resources.resource_count, np.int64)
        self.numbers = {}

    cdef int fill(self, JobRange jobs) except -1:
        cdef JobDescriptions described = self.descriptions
        cdef int64_t *shape_X = &self.shape_X[0]
        cdef size_t shape_bytes = self.shape_X.shape[0] * sizeof(int64_t)
        cdef bytes key = None
        cdef int64_t number = 0
        cdef Py_ssize_t job
        for job in range(jobs.first_job, jobs.end_job):
            shape_X[<int> SHAPE_MASK] = described.resources.mask_J[job]
            shape_X[<int> SHAPE_PRIORITY] = described.jobs.priority_J[job]
            shape_X[<int> SHAPE_COUNT] = described.counts_J[job]
            shape_X[<int> SHAPE_SEGMENT_SIZE] = topology_of(described.resources.domains, job).segment_size
            shape_X[<int> SHAPE_UNEQUAL_JOB] = job if described.is_unequal_J[job] else -1
            memcpy(&shape_X[<int> SHAPE_REQUESTS], &described.smallest_JR[job, 0], described.resources.resource_count * sizeof(int64_t))
            if key is None or memcmp(<char *> key, shape_X, shape_bytes):  # a job is often like the one before it
                key = PyBytes_FromStringAndSize(<char *> shape_X, shape_bytes)
                number = self.numbers.setdefault(key, len(self.numbers))
            self.shape_J[job] = number
        return 0


@cython.final
cdef class TrialNeeds(Derivation):
    """Writes when a job needs a trial, as ``FitTest`` takes it. Until a filter refuses a job, only a gang of unequal Pods may need one."""

    cdef JobDescriptions descriptions
    cdef uint8_t[::1] need_J

    def __init__(self, need_J, JobDescriptions descriptions not None):
        self.descriptions = descriptions
        self.need_J = need_J

    cdef int fill(self, JobRange jobs) except -1:
        cdef Py_ssize_t job
        cdef bint is_unequal_gang
        for job in range(jobs.first_job, jobs.end_job):
            is_unequal_gang = self.descriptions.is_unequal_J[job] and self.descriptions.jobs.gang_J[job]
            self.need_J[job] = TRIAL_IF_TIGHT if is_unequal_gang else TRIAL_NEVER
        return 0


@cython.final
cdef class Sizes(Derivation):
    """Writes each job's *size*, whose columns summaries.pxd explains.

    Args:
        duration_ns_J: The durations if the queue backfills. With None, all run times are 0.
        has_gpu_shares: Whether any Pod may request a fraction of a GPU.
        suspends: Whether the queue does. It then plans with a gang's first Pod, which in an edited trace may be smaller than its last.
    """

    cdef JobDescriptions descriptions
    cdef int64_t[:, ::1] size_JX
    cdef const int64_t[:] duration_ns_J
    cdef bint has_gpu_shares, suspends

    def __init__(self, size_JX, JobDescriptions descriptions not None, duration_ns_J, bint has_gpu_shares, bint suspends):
        self.descriptions = descriptions
        self.size_JX = size_JX
        self.duration_ns_J = duration_ns_J
        self.has_gpu_shares = has_gpu_shares
        self.suspends = suspends

    cdef int fill(self, JobRange jobs) except -1:
        cdef NodeResources resources = self.descriptions.resources
        cdef Py_ssize_t job, pod, resource, first_pod, last_pod
        cdef int64_t *size_X
        for job in range(jobs.first_job, jobs.end_job):
            first_pod = resources.jobs.first_pod_J[job]
            last_pod = first_pod + resources.jobs.size_J[job] - 1
            size_X = &self.size_JX[job, 0]
            size_X[<int> RUN_TIME_NS] = 0 if self.duration_ns_J is None else self.longest_run_ns(job)
            size_X[<int> POD_COUNT] = self.descriptions.counts_J[job]
            size_X[<int> GPU_MILLI] = resources.gpu_milli_P[last_pod] if self.has_gpu_shares else 0
            memcpy(&size_X[<int> REQUESTS], &self.descriptions.smallest_JR[job, 0], resources.resource_count * sizeof(int64_t))
            for pod in range(first_pod, last_pod if self.suspends else first_pod):
                for resource in range(resources.resource_count):
                    size_X[<int> REQUESTS + resource] = min(size_X[<int> REQUESTS + resource], resources.request_PR[pod, resource])
        return 0

    cdef inline int64_t longest_run_ns(self, Py_ssize_t job) noexcept:
        """Return a first guess, which ``JobFilter.shorten`` corrects."""
        cdef int64_t longest_ns = max(self.duration_ns_J[job], self.descriptions.jobs.limit_ns_J[job])
        return ENDLESS if longest_ns < 0 else longest_ns
