# Declarations for domain_rooms.pyx, which caches the room in each domain. Array suffixes: N nodes, D domains, R resources.
cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.nodes.domains cimport Domains
from kubesim._core.batch.reservations.track cimport Track

cdef enum:
    KINDS_MAX = 64  # shrinks to 2


cdef struct DomainRoom:  # the room in one domain for one kind of Pod
    int64_t free_count     # how many fit now
    int64_t free_version   # the domain's entry in ``Domains.version_LD`` when that was counted, or 0
    Track future           # how many fit at each later time; see domain_search.pyx
    int64_t future_version  # as ``free_version``, for ``future``


cdef struct PodKind:  # Pods that fit in the same places
    const int64_t *amounts_R
    int64_t gpu_milli
    const uint8_t *allowed_N
    Py_ssize_t label


cdef struct CachedKind:
    PodKind kind        # its ``amounts_R`` is a copy, which the cache frees
    DomainRoom *room_D
    Py_ssize_t capacity  # of ``room_D``


@cython.final
cdef class DomainRooms:
    cdef Domains domains
    cdef size_t amount_bytes
    cdef CachedKind cached[KINDS_MAX]
    cdef Py_ssize_t added_count   # the kinds added since the cache was last emptied. If it is full, a new kind replaces the oldest
    cdef int64_t layout_version   # that of ``domains`` for which the cache holds

    cdef DomainRoom *of_kind(self, PodKind kind) except NULL
