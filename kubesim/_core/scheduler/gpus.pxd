# Declarations for gpus.pyx, which tracks the free part of each GPU for the scheduler, so that several Pods can share a GPU.
# A Pod requests whole GPUs or a share of one GPU. Its need is that request in thousandths of a GPU.
# The suffix of an array's name gives its dimensions: N rows, G GPUs of the largest node.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.placement cimport Rows
from kubesim._core.scheduler.pods cimport PodInfo

cdef enum:
    WHOLE_GPU = 1000  # thousandths of a GPU


@cython.final
cdef class GpuColumns:
    cdef object table                 # the scheduler's node table
    cdef Rows rows                    # the table's arrays of allocatable and used resources
    cdef list pods                    # for each row of the node table, its Pods by uid
    cdef object resource              # the name of the resource that counts whole GPUs
    cdef object share_of, devices_of  # functions that parse a Pod's GPU label and its GPU annotation
    cdef Py_ssize_t column            # the table's column for ``resource``; -1 while it has none
    cdef Py_ssize_t column_count      # the table's number of columns when ``column`` was looked up
    cdef RowChanges changes           # tracks which rows have changed; None until the first ``sync``
    cdef int64_t synced_at            # the clock of ``changes`` at the last ``sync``
    cdef int64_t[:, ::1] free_NG      # the free thousandths of each GPU; 0 beyond a node's last GPU
    cdef double[::1] largest_N        # the largest GPU request that fits, in thousandths
    cdef int64_t[::1] scratch_G       # the result of ``compute_free``

    cpdef int sync(self) except -1
    cpdef int64_t need(self, PodInfo info) except -1
    cpdef int64_t share(self, PodInfo info) except -1
    cpdef bint reserve(self, PodInfo info) except -1
    cdef int64_t whole_count(self, PodInfo info) except -1
    cdef int64_t largest_with_pods(self, Py_ssize_t row, pods) except? -1
    cdef Py_ssize_t compute_free(self, Py_ssize_t row, dict pods, PodInfo excluded) except -1
    cdef int find_column(self) except -1
    cdef int update(self, Py_ssize_t row) except -1


cdef void subtract_best_fit(int64_t *free, Py_ssize_t count, int64_t need, int64_t whole_count) noexcept
cdef int64_t largest_fitting_request(const int64_t *free, Py_ssize_t count) noexcept
