# Declarations for domain_search.pyx, which answers the questions of backfilling for a job with a topology.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.nodes.domain_rooms cimport DomainRoom
from kubesim._core.batch.nodes.domains cimport Domains
from kubesim._core.batch.nodes.node_resources cimport NodeResources, UnitRequest
from kubesim._core.batch.reservations.timeline cimport Timeline


@cython.final
cdef class DomainSearch:
    cdef Timeline timeline
    cdef NodeResources resources
    cdef Domains domains

    # During and after ``earliest``:
    cdef UnitRequest unbounded  # the request, without its count
    cdef DomainRoom *room_D
    cdef int64_t start_ns       # the start that is being tried
    cdef int64_t length_ns
    cdef int64_t total          # an upper bound of the Pods that fit from that start in whole segments

    # After ``preview``:
    cdef UnitRequest previewed
    cdef int64_t preview_version  # the ``layout_version`` of the domains
    cdef int64_t preview_change_count  # the sum of their versions
    cdef int64_t reserved_ns      # the start of the reservation; ENDLESS if it takes no room
    cdef int64_t *spare_D         # an upper bound of how many more of the reserved Pods each domain could take at that start

    cdef int64_t earliest(self, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t before_ns) except -1
    cdef int reserve(self, const UnitRequest *request) except -1
    cdef int preview(self, const UnitRequest *request, int64_t length_ns) except -1
    cdef bint lacks_spare_room(self, const UnitRequest *request, int64_t length_ns) except -1
    cdef bint has_room(self, const UnitRequest *request, int64_t length_ns) except -1
