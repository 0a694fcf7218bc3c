# Declarations for infos.pyx, which builds the scheduler's record of each Pod (``PodInfo``) from the arrays of a workload trace.
# The suffix of an array's name gives its dimensions: P Pods, J jobs, R resources. ``Facts`` is a parsed Pod spec.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.scheduler.pods cimport Facts, PodInfo


cdef class PodInfoFactory:
    cdef object source                         # builds the API object of a Pod on demand
    cdef object template_of                    # index of a Pod -> a fully parsed ``PodInfo``; called once per template
    cdef list templates                        # the ``PodInfo`` of each Pod template of the trace, or None until it is needed
    cdef const int64_t[:, ::1] requests_PR
    cdef const int64_t[::1] job_P, template_J  # the job of each Pod, and the Pod template of each job
    cdef const uint8_t[::1] gang_J             # whether the Pods of a job must be placed together
    cdef const int64_t[::1] trace_index_R      # each resource's index in the trace
    cdef const int64_t[::1] column_R           # each resource's column in the node table
    cdef bint shares_between_jobs              # whether Pods of different jobs may share a parsed spec
    cdef list recent_facts                     # a cache of parsed specs; the hash of a Pod's template and requests selects the slot

    cpdef PodInfo info(self, Py_ssize_t pod, uid)
    cdef bint can_share(self, Py_ssize_t pod, Py_ssize_t other) noexcept
    cdef size_t hash_of(self, Py_ssize_t pod) noexcept
