# Declarations for infos.pyx, which builds the scheduler's Pod records from a trace. Dimension key: P Pods, J jobs, R resources.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.scheduler.pods cimport Facts, PodInfo


cdef class PodInfoFactory:
    cdef object source, template_of
    cdef dict templates                        # index of a Pod template in the trace -> its ``PodInfo``
    cdef const int64_t[:, ::1] requests_PR
    cdef const int64_t[::1] job_P, template_J
    cdef const uint8_t[::1] gang_J
    cdef const int64_t[::1] order_R, column_R  # pairs of a resource's index in the trace and its column in the node table
    cdef Py_ssize_t last_pod                   # the Pod for which ``last_facts`` was built, or -1
    cdef Facts last_facts

    cpdef PodInfo info(self, Py_ssize_t pod, uid)
