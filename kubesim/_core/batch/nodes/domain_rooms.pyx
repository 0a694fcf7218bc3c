"""``DomainRooms``: cache the room in each domain for recent kinds of Pods, so that a test of fit recounts only the changed domains.

For example, a gang ends in one of 56 racks. The test of the next gang then counts the 18 nodes of that rack again, and takes the room of
the other racks from here. domains.pyx explains the terms. segments.pxi and domain_search.pyx fill the entries.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.string cimport memcmp, memcpy, memset

from kubesim._core.batch.memory cimport reallocate


@cython.final
cdef class DomainRooms:
    """A ``DomainRoom`` for each kind and domain."""

    def __init__(self, Domains domains not None, Py_ssize_t resource_count):
        self.domains = domains
        self.amount_bytes = resource_count * sizeof(int64_t)

    def __dealloc__(self):
        cdef Py_ssize_t position, domain
        for position in range(<Py_ssize_t> KINDS_MAX):
            for domain in range(self.cached[position].capacity):
                PyMem_Free(self.cached[position].room_D[domain].future.changes)
            PyMem_Free(self.cached[position].room_D)
            PyMem_Free(<void *> self.cached[position].kind.amounts_R)

    cdef DomainRoom *of_kind(self, PodKind kind) except NULL:
        """Return this kind's array of entries, one per domain. It is valid until the next call."""
        cdef Py_ssize_t position
        cdef CachedKind *cached
        if self.layout_version != self.domains.layout_version:
            self.layout_version = self.domains.layout_version
            self.added_count = 0
        for position in range(min(self.added_count, <Py_ssize_t> KINDS_MAX)):
            if is_same_kind(self, &self.cached[position].kind, &kind):
                return self.cached[position].room_D
        cached = &self.cached[self.added_count % <Py_ssize_t> KINDS_MAX]
        replace_kind(self, cached, kind)
        self.added_count += 1
        return cached.room_D


cdef inline bint is_same_kind(DomainRooms self, const PodKind *one, const PodKind *other) noexcept:
    if one.allowed_N != other.allowed_N or one.label != other.label or one.gpu_milli != other.gpu_milli:
        return False
    return one.amounts_R[0] == other.amounts_R[0] and not memcmp(one.amounts_R, other.amounts_R, self.amount_bytes)


cdef int replace_kind(DomainRooms self, CachedKind *cached, PodKind kind) except -1:
    """Reuse a place in the cache for another kind, and mark its room in all domains as out of date."""
    cdef Py_ssize_t domain, count = self.domains.count_L[kind.label]
    if cached.capacity < count:
        cached.room_D = <DomainRoom *> reallocate(cached.room_D, count * sizeof(DomainRoom))
        memset(cached.room_D + cached.capacity, 0, (count - cached.capacity) * sizeof(DomainRoom))
        cached.capacity = count
    for domain in range(count):
        cached.room_D[domain].free_version = 0
        cached.room_D[domain].future_version = 0
    cdef void *amounts_R = reallocate(<void *> cached.kind.amounts_R, self.amount_bytes)
    memcpy(amounts_R, kind.amounts_R, self.amount_bytes)
    cached.kind = kind
    cached.kind.amounts_R = <const int64_t *> amounts_R
    return 0
