"""``JobIntake``: fill the arrays that a batch queue derives from the jobs of a trace, such as their priorities and their demands for quota.

A ``Derivation`` computes such an array for a range of jobs. Every replay runs it once, for the whole trace. If jobs are submitted
during the run, the trace has preallocated rows for them, and the derivation runs again for each job that is written into those rows.
studies/replay/batch/intake.py creates the arrays.

Array suffixes: J jobs, P Pods, T Pod templates, O owners, R the trace's resources, X the resources that a caller asks for.
"""

cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.nodes.node_resources cimport WHOLE_GPU
from kubesim._core.replay.buffers cimport memory_of

import numpy as np

cdef object asarray = np.asarray
cdef object INT64 = np.dtype(np.int64)


cdef class Derivation:
    """The rule for one or more arrays."""

    cdef int fill(self, JobRange jobs) except -1:
        """Write the entries of some jobs, or of their Pods."""
        raise NotImplementedError


cdef class JobIntake:
    """Runs the derivations of one trace. ``takes_jobs`` says whether jobs are written into that trace during the run."""

    def __init__(self, trace, bint takes_jobs):
        self.all_jobs = JobRange(0, trace.job_count, 0, trace.pod_count)
        if takes_jobs:
            self.derivations = []
            self.first_pod_J = trace.first_pod_J
            self.size_J = trace.size_J

    cpdef int follow(self, Derivation derivation) except -1:
        """Run a derivation for the whole trace now, and for each later job after those that were followed earlier."""
        if self.derivations is not None:
            self.derivations.append(derivation)
        return derivation.fill(self.all_jobs)

    def add(self, Py_ssize_t job):
        """Run all derivations for a job that has been written into the trace."""
        cdef JobRange jobs = JobRange(job, job + 1, self.first_pod_J[job], self.first_pod_J[job] + self.size_J[job])
        for derivation in self.derivations:
            (<Derivation> derivation).fill(jobs)


# ---- the derivations that need only the trace ------------------------------------------------------------------------------------

cdef struct Source:  # a Pod's amount of a resource is the largest of these three
    int64_t column      # its request in this column of the trace, unless that is -1
    int64_t gpu_column  # likewise, but whole GPUs, which are converted to thousandths
    int64_t least       # 1 for the resource "pods", and otherwise 0


cdef struct Target:  # a contiguous array
    void *items
    char kind  # as in numpy: "i" for int64, "f" for float64, and "b" for bool


cdef Target target_of(array) except *:
    return Target(memory_of(array, array.nbytes), ord(array.dtype.kind))


cdef inline void store(Target target, Py_ssize_t index, int64_t value) noexcept:
    if target.kind == b"i":
        (<int64_t *> target.items)[index] = value
    elif target.kind == b"f":
        (<double *> target.items)[index] = value
    else:
        (<uint8_t *> target.items)[index] = value


cdef class Amounts(Derivation):
    """The base of the derivations that write requests to ``amounts``. ``sources`` has a ``Source``, as a tuple, for each column."""

    cdef const int64_t[:, :] requests_PR
    cdef list sources
    cdef object amounts
    cdef Target target

    def __init__(self, amounts, trace, list sources):
        self.requests_PR = asarray(trace.requests_PR, INT64)
        self.sources = sources
        self.amounts = amounts
        self.target = target_of(amounts)

    @cython.final
    cdef inline Source source_at(self, Py_ssize_t column) except *:
        cdef tuple fields = self.sources[column]
        return Source(fields[0], fields[1], fields[2])

    @cython.final
    cdef inline int64_t amount_of(self, Py_ssize_t pod, Source source) noexcept:
        cdef int64_t amount = source.least if source.column < 0 else self.requests_PR[pod, source.column]
        return amount if source.gpu_column < 0 else max(amount, self.requests_PR[pod, source.gpu_column] * <int64_t> WHOLE_GPU)


@cython.final
cdef class PodAmounts(Amounts):
    """What each Pod requests."""

    cdef int fill(self, JobRange jobs) except -1:
        cdef Py_ssize_t pod, column, width = len(self.sources)
        cdef Target target = self.target
        cdef Source source
        for column in range(width):
            source = self.source_at(column)
            for pod in range(jobs.first_pod, jobs.end_pod):
                store(target, pod * width + column, self.amount_of(pod, source))
        return 0


@cython.final
cdef class JobAmounts(Amounts):
    """What the Pods of each job request together. It is 0 where ``is_counted_OX``, unless None, is false for the job's owner."""

    cdef const int64_t[:] size_J, owner_J
    cdef const uint8_t[:, :] is_counted_OX

    def __init__(self, amounts, trace, list sources, is_counted_OX):
        Amounts.__init__(self, amounts, trace, sources)
        self.size_J = asarray(trace.size_J, INT64)
        self.is_counted_OX = None
        if is_counted_OX is not None:
            self.is_counted_OX = is_counted_OX.view(np.uint8)
            self.owner_J = asarray(trace.owner_J, INT64)

    cdef int fill(self, JobRange jobs) except -1:
        cdef Py_ssize_t job, pod, end_pod, column, width = len(self.sources)
        cdef int64_t total
        cdef Source source
        for column in range(width):
            source = self.source_at(column)
            end_pod = jobs.first_pod
            for job in range(jobs.first_job, jobs.end_job):
                total = 0
                if self.is_counted_OX is None or self.is_counted_OX[self.owner_J[job], column]:
                    for pod in range(end_pod, min(end_pod + self.size_J[job], jobs.end_pod)):  # spare room may have stale sizes
                        total += self.amount_of(pod, source)
                end_pod += self.size_J[job]
                store(self.target, job * width + column, total)
        return 0


@cython.final
cdef class ByTemplate(Derivation):
    """Gives each job ``value_of(template)``, an integer or a bool. The trace may get further templates during the run."""

    cdef const int64_t[:] template_J
    cdef object value_of, value_J
    cdef Target target
    cdef list value_T

    def __init__(self, value_J, trace, value_of):
        self.template_J = asarray(trace.template_J, INT64)
        self.value_of = value_of
        self.value_J = value_J
        self.target = target_of(value_J)
        self.value_T = []

    cdef int fill(self, JobRange jobs) except -1:
        cdef Py_ssize_t job, template = -1
        cdef int64_t value = 0
        cdef Target target = self.target
        for job in range(jobs.first_job, jobs.end_job):
            if self.template_J[job] != template:
                template = self.template_J[job]
                while len(self.value_T) <= template:
                    self.value_T.append(self.value_of(len(self.value_T)))
                value = self.value_T[template]
            store(target, job, value)
        return 0


@cython.final
cdef class PodOwners(Derivation):
    """Gives each Pod the owner of its job."""

    cdef int64_t[::1] owner_P
    cdef const int64_t[:] owner_J, job_P

    def __init__(self, owner_P, trace):
        self.owner_P = owner_P
        self.owner_J = asarray(trace.owner_J, INT64)
        self.job_P = asarray(trace.job_P, INT64)

    cdef int fill(self, JobRange jobs) except -1:
        cdef Py_ssize_t pod
        for pod in range(jobs.first_pod, jobs.end_pod):
            self.owner_P[pod] = self.owner_J[self.job_P[pod]]
        return 0


@cython.final
cdef class ByFunction(Derivation):
    """Has ``compute(jobs)`` as its ``value_J``, where ``jobs`` is a slice. This is slow for single jobs, but can give any type."""

    cdef object compute
    cdef readonly object value_J

    def __init__(self, compute):
        self.compute = compute

    cdef int fill(self, JobRange jobs) except -1:
        if self.value_J is None:
            self.value_J = self.compute(slice(jobs.first_job, jobs.end_job))
        else:
            self.value_J[jobs.first_job : jobs.end_job] = self.compute(slice(jobs.first_job, jobs.end_job))
        return 0
