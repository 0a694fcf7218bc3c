from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.scheduler.resources cimport Column


cdef struct Entry:
    int32_t row
    int32_t count


cdef class Counts:
    cdef Entry *entries  # ascending by row; no count is zero
    cdef readonly Py_ssize_t size
    cdef Py_ssize_t capacity
    cdef readonly int64_t version
    cdef Entry last      # the change that made this version

    cdef Py_ssize_t find(self, Py_ssize_t row) noexcept
    cpdef int add(self, int32_t row, int32_t count) except -1
    cdef int expect_rows(self, Py_ssize_t capacity) except -1


cdef class PodGroup(Counts):
    cdef public tuple counters


cdef class Topology:
    cdef const int32_t[::1] ids_N
    cdef const uint8_t[::1] counted_N
    cdef int32_t[::1] starts_V     # the rows of domain v are members_N[starts_V[v]:starts_V[v + 1]]
    cdef int32_t[::1] members_N
    cdef Column labelled           # 1 on rows that have the key; None when all nodes do
    cdef Py_ssize_t value_count
    cdef Py_ssize_t domain_count   # domains with a counted row
    cdef bint is_per_row           # no domain has two rows

    cdef void add_to(self, double *values, Py_ssize_t domain, double amount) noexcept
    cdef Py_ssize_t domains_among(self, const double *totals) noexcept


cdef class Tally:
    cdef Counts counts
    cdef Topology topology
    cdef int64_t version
    cdef Column column             # per row, the count of its domain
    cdef bint is_dense             # ``column`` is up to date
    cdef int32_t[::1] count_V
    cdef int32_t[::1] occupied     # the domains whose count is not zero
    cdef Py_ssize_t occupied_count

    cdef int load(self, Counts counts, Topology topology) except -1
    cdef void clear(self) noexcept
    cdef void enter(self, Entry entry) noexcept
    cdef const double *dense(self) noexcept
    cdef int64_t minimum(self) noexcept
