# Declarations for limits.pyx, the filters that count matching Pods on a node or in its topology domain.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.pods cimport PodInfo

cpdef enum:  # The reasons of limits, as bits of one set. ``LIMIT_REASONS`` (limit_source.py) has the plugin and code of each.
    PORT_TAKEN = 1
    TOO_MANY_VOLUMES = 2
    VOLUME_BINDING = 4  # the lowest of four bits, which hold that plugin's code
    VOLUME_ZONE = 64
    SKEWED = 128
    LACKS_TOPOLOGY_KEY = 256
    AFFINITY_UNMET = 512
    ANTI_AFFINITY = 1024
    REPELLED = 2048

cdef enum:
    LIMIT_REASON_COUNT = 12
    RESOLVABLE_REASONS = PORT_TAKEN | TOO_MANY_VOLUMES | SKEWED | ANTI_AFFINITY | REPELLED  # evicting Pods may end these


cdef class Limit:
    cdef bint is_local  # a row's result changes only with that row

    cdef int64_t sync(self) except -1
    cdef bint counts(self, PodInfo pod) except -1
    cdef bint may_count_on(self, Py_ssize_t row) noexcept
    cdef int reasons(self, Py_ssize_t row, list removed, list added) except -1


@cython.final
cdef class Limits:
    cdef tuple limits        # in the order of the filters
    cdef Limit ports         # the first of them if it is for host ports, which are checked before resources; otherwise None
    cdef list pods           # for each row, its Pods by uid
    cdef RowChanges changes  # the rows whose Pods, their labels or their volumes changed
    cdef bint is_local       # true if all limits are
    cdef int64_t version     # grows when the result of a row may have changed although the row has not

    cdef int sync(self) except -1
    cdef bint counts(self, PodInfo pod) except -1
    cdef list evictable_on(self, Py_ssize_t row, int64_t priority)
    cdef int reasons(self, Py_ssize_t row, list removed, list added) except -1
    cdef bint rejects(self, Py_ssize_t row, list removed, list nominated) except -1


cdef bint ports_conflict(tuple ours, tuple theirs) except -1
cdef bint selects(namespaces, selector, PodInfo pod) except -1
