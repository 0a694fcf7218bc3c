cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.placement cimport Rows
from kubesim._core.scheduler.pods cimport PodInfo

cdef enum:
    WHOLE = 1000  # thousandths of a GPU


@cython.final
cdef class GpuColumns:
    cdef object table
    cdef Rows rows
    cdef list pods                   # of the table, by row
    cdef object resource             # the name of the resource that counts whole GPUs
    cdef object share_of, devices_of # read a Pod's labels and its annotation
    cdef Py_ssize_t column           # of that resource; -1 while the table has none
    cdef Py_ssize_t column_count     # of the table when ``column`` was looked up
    cdef RowChanges changes          # None until the first ``sync``
    cdef int64_t synced_at           # the clock of ``changes``
    cdef int64_t[:, ::1] free_NG     # the free thousandths of each GPU; 0 beyond a node's last GPU
    cdef double[::1] largest_N       # the largest ``need`` that fits
    cdef int64_t[::1] scratch_G      # the result of ``tally``

    cpdef int sync(self) except -1
    cpdef int64_t need(self, PodInfo info) except -1
    cpdef int64_t share(self, PodInfo info) except -1
    cpdef bint reserve(self, PodInfo info) except -1
    cdef int64_t whole_count(self, PodInfo info) except -1
    cdef int64_t largest_beside(self, Py_ssize_t row, pods) except? -1
    cdef Py_ssize_t tally(self, Py_ssize_t row, pods, PodInfo left_out) except -1
    cdef int find_column(self) except -1
    cdef int update(self, Py_ssize_t row) except -1


cdef void take_anywhere(int64_t *free, Py_ssize_t count, int64_t need, int64_t whole_count) noexcept
cdef int64_t largest_of(const int64_t *free, Py_ssize_t count) noexcept
