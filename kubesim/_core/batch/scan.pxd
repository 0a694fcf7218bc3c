# Declarations for scan.pyx, a cursor over the waiting jobs that skips those that cannot start.
# If owners may borrow quota, one scan traverses the queue twice: without borrowing, and then with it.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.nodes.final_room cimport FinalRoom
from kubesim._core.batch.orders.job_filter cimport JobFilter
from kubesim._core.batch.orders.order cimport Order
from kubesim._core.batch.quota cimport Quota


@cython.final
cdef class QueueScan:
    cdef Order order
    cdef JobFilter job_filter        # the filter of ``order``
    cdef FinalRoom final
    cdef Quota quota                 # None without quotas
    cdef bint blocking               # a job that exceeds its quota holds back its owner's later jobs
    cdef bint may_borrow             # this is the second traversal, in which jobs may borrow quota
    cdef bint skips_blocked          # jobs that certainly do not fit are left out
    cdef bint skips_kept_out         # jobs that will never fit, since Pods without an end are in their way, are left out
    cdef bint knows_free             # ``job_filter`` has the present free resources
    cdef int64_t number              # counts the scans
    cdef int64_t[::1] blocked_in_J   # the ``number`` of the last scan in which the job was blocked

    cdef int restart(self) except -1
    cdef int go_back(self) except -1
    cdef Py_ssize_t next_job(self) except -2
    cdef void note_blocked(self, Py_ssize_t job) noexcept
    cdef void skip_blocked(self) noexcept
    cdef void skip_kept_out(self) noexcept
    cdef void note_less_free(self) noexcept
