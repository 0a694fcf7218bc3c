from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t

cdef enum:
    RING_SIZE = 4096
    COLUMNS_MAX = 60  # of a demand, so the last shortage is bit 60 of a fit code


cdef class Rows:
    cdef int64_t[:, ::1] allocatable_NR
    cdef int64_t[:, ::1] used_NR
    cdef int64_t[:, ::1] nominal_used_N2  # cpu and memory, with a default for containers that request none
    cdef int64_t[::1] count_N             # Pods
    cdef int64_t[::1] count_max_N
    cdef uint8_t[::1] alive_N
    cdef public Py_ssize_t column_count   # the columns that have a resource name
    cdef int64_t position                 # how many changes there were
    cdef int32_t ring[RING_SIZE]          # the row of change i is at i % RING_SIZE

    cpdef int touch(self, Py_ssize_t row) except -1
    cdef int take(self, Py_ssize_t row, Demand demand, int sign) except -1


cdef class Demand:
    cdef readonly Py_ssize_t size
    cdef int64_t *columns  # one allocation: the columns, the amounts, then ``scored``
    cdef int64_t *amounts  # none is zero
    cdef int64_t *scored   # cpu and memory as NodeResourcesFit scores them
    cdef int64_t nominal0
    cdef int64_t nominal1

    cdef int allocate(self, Py_ssize_t size) except -1
    cdef int64_t amount_of(self, Py_ssize_t column) noexcept
    cdef bytes key(self)
    cdef uint32_t fingerprint(self) noexcept


cdef class FitKernel:
    cdef Rows rows
    cdef Demand demand


cdef Demand new_demand(const int64_t *requests, const int64_t *order, const int64_t *columns, Py_ssize_t count)
