# Declarations for counts.pyx, which counts Pods per node and per topology domain (such as a zone).
# A *set* of rows has a bit for each (row_sets.h).
# An array with the suffix _N has one item per row, and one with _V has one per value of a topology key, that is, per domain.
from libc.stdint cimport int32_t, int64_t, uint8_t, uint64_t


cdef struct Entry:
    int32_t row
    int32_t count


cdef class Counts:  # a sparse count of Pods per row
    cdef Entry *entries  # ascending by row; no count is zero
    cdef readonly Py_ssize_t size  # the number of entries in use
    cdef Py_ssize_t capacity
    cdef readonly int64_t version  # increases with every change
    cdef Entry last_change  # the arguments of the most recent ``add``
    cdef uint64_t *rows  # the result of ``row_set``
    cdef int64_t rows_version
    cdef Py_ssize_t rows_block_count

    cdef Py_ssize_t find(self, Py_ssize_t row) noexcept
    cpdef int add(self, int32_t row, int32_t count) except -1
    cdef int check_row_count(self, Py_ssize_t capacity) except -1
    cdef const uint64_t *row_set(self, Py_ssize_t block_count) except NULL


cdef class LabelGroup(Counts):  # counts the Pods that look the same to every selector; unrelated to the PodGroup API kind
    cdef public tuple counters  # the ``Counter`` of each query that matches this group


cdef class Topology:  # which rows belong to which domain of one topology key
    cdef const int32_t[::1] ids_N      # the domain of each row
    cdef const uint8_t[::1] counted_N  # whether the Pods on a row count
    cdef int32_t[::1] starts_V         # the rows of domain v are members_N[starts_V[v]:starts_V[v + 1]]
    cdef int32_t[::1] members_N
    cdef list memory
    cdef Py_ssize_t block_count        # the words of a set
    cdef uint64_t *sets                # the set of each domain's rows; NULL if there are many domains
    cdef uint64_t *unlabelled          # the set of rows without the topology label; NULL if all nodes have it
    cdef Py_ssize_t value_count        # the highest domain number plus 1
    cdef Py_ssize_t domain_count       # the number of domains with a row whose Pods count
    cdef bint is_per_row               # no domain has two rows

    cdef void add_to(self, double *values, Py_ssize_t domain, double amount) noexcept
    cdef bint has_row_in(self, Py_ssize_t domain, const uint64_t *rows) noexcept


cdef class DomainCounts:  # the sums of ``counts`` over the domains of ``topology``
    cdef Counts counts
    cdef Topology topology
    cdef int64_t version        # ``counts.version`` at the last ``load``
    cdef int32_t[::1] count_V   # the count of each domain
    cdef int32_t[::1] occupied  # the domains whose count is not zero
    cdef Py_ssize_t occupied_count
    cdef list memory
    cdef double *dense_N        # the count of each row's domain; NULL until it is first needed
    cdef bint is_dense          # ``dense_N`` is up to date
    cdef uint64_t *digits       # set d has the rows whose count has the binary digit d; NULL until it is first needed
    cdef int digit_count        # how many of these sets are in use; -1 unless they are up to date

    cdef int load(self, Counts counts, Topology topology) except -1
    cdef void clear(self) noexcept
    cdef void add_entry(self, Entry entry) noexcept
    cdef void flip_digits(self, Py_ssize_t domain, int32_t digits) noexcept
    cdef const double *dense(self) except NULL
    cdef Py_ssize_t set_count(self) except -1
    cdef const uint64_t *row_set(self, Py_ssize_t index) noexcept
    cdef const uint64_t *rows_above(self, int64_t limit, uint64_t *rows) except NULL
    cdef int64_t minimum(self) noexcept
