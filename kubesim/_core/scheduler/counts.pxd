# Declarations for counts.pyx, which counts Pods per node and per topology domain (such as a zone).
# A row is a node's index in the scheduler's node table, and a ``Column`` is an array with one double per row.
# An array with the suffix _N has one item per row, and one with _V has one per value of a topology key, that is, per domain.
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.scheduler.resources cimport Column


cdef struct Entry:
    int32_t row
    int32_t count


cdef class Counts:  # a sparse count of Pods per row
    cdef Entry *entries  # ascending by row; no count is zero
    cdef readonly Py_ssize_t size  # the number of entries in use
    cdef Py_ssize_t capacity
    cdef readonly int64_t version  # increases with every change
    cdef Entry last_change  # the arguments of the most recent ``add``

    cdef Py_ssize_t find(self, Py_ssize_t row) noexcept
    cpdef int add(self, int32_t row, int32_t count) except -1
    cdef int check_row_count(self, Py_ssize_t capacity) except -1


cdef class LabelGroup(Counts):  # counts the Pods that look the same to every selector; unrelated to the PodGroup API kind
    cdef public tuple counters  # the ``Counter`` of each query that matches this group


cdef class Topology:  # which rows belong to which domain of one topology key
    cdef const int32_t[::1] ids_N      # the domain of each row
    cdef const uint8_t[::1] counted_N  # whether the Pods on a row count
    cdef int32_t[::1] starts_V         # the rows of domain v are members_N[starts_V[v]:starts_V[v + 1]]
    cdef int32_t[::1] members_N
    cdef Column has_key                # 1 on rows whose node has the topology label; None if all nodes have it
    cdef Py_ssize_t value_count        # the highest domain number plus 1
    cdef Py_ssize_t domain_count       # the number of domains with a row whose Pods count
    cdef bint is_per_row               # no domain has two rows

    cdef void add_to(self, double *values, Py_ssize_t domain, double amount) noexcept
    cdef Py_ssize_t domains_among(self, const double *totals) noexcept


cdef class DomainCounts:  # the sums of ``counts`` over the domains of ``topology``
    cdef Counts counts
    cdef Topology topology
    cdef int64_t version        # ``counts.version`` at the last ``load``
    cdef Column column          # per row, the count of its domain
    cdef bint is_dense          # ``column`` is up to date
    cdef int32_t[::1] count_V   # the count of each domain
    cdef int32_t[::1] occupied  # the domains whose count is not zero
    cdef Py_ssize_t occupied_count

    cdef int load(self, Counts counts, Topology topology) except -1
    cdef void clear(self) noexcept
    cdef void add_entry(self, Entry entry) noexcept
    cdef const double *dense(self) noexcept
    cdef int64_t minimum(self) noexcept
