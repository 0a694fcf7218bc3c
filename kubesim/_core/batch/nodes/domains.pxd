# Declarations for domains.pyx, which counts the room in each domain (such as a rack) for a job with a ``topology``.
# Array suffixes: J jobs, N nodes, L the labels that topologies name, D domains.
cimport cython
from libc.stdint cimport int32_t, int64_t
from libc.string cimport memset


cdef struct Topology:  # of one job
    const int32_t *domain_N  # the domain of each node; NULL if the job has no topology
    int64_t segment_size     # the number of Pods that must share a domain
    Py_ssize_t label         # its row in ``Domains.domain_LN``


cdef struct RowList:
    const int32_t *rows  # in ascending order
    Py_ssize_t count


cdef struct Domain:
    int64_t room       # the Pods that fit there, as ``add_room`` has counted them
    int64_t usable     # ``room`` rounded down to whole segments; ``add_room`` updates it
    int64_t pod_count  # after ``choose``: the Pods that it gets
    int64_t position   # after ``choose``, if it gets any: its index in ``chosen``


@cython.final
cdef class Domains:
    cdef const int64_t[::1] label_J      # each job's row in ``domain_LN``, or -1
    cdef const int64_t[::1] segment_size_J
    cdef const int64_t[:] size_J
    cdef const int32_t[:, ::1] domain_LN
    cdef const int32_t[:, ::1] rows_LN   # the nodes, sorted by domain
    cdef const int64_t[:, ::1] first_LD  # where each domain begins in ``rows_LN``, and where the last one ends
    cdef const int32_t[::1] count_L      # the number of domains
    cdef int64_t[:, ::1] version_LD      # grows with each ``note_node_change`` in the domain
    cdef int64_t layout_version          # grows whenever all nodes may have changed
    cdef Domain *items                   # scratch space, with an entry per domain
    cdef Py_ssize_t count                # the largest of ``count_L``
    cdef int32_t *chosen                 # the domains that get Pods, in the order of those Pods

    cdef Py_ssize_t choose(self, int64_t segment_size, int64_t pod_count) noexcept nogil


cdef inline Topology no_topology() noexcept nogil:
    return Topology(NULL, 0, 0)


cdef inline Topology topology_of(Domains domains, Py_ssize_t job) noexcept nogil:
    if domains is None or domains.label_J[job] < 0:
        return no_topology()
    cdef Py_ssize_t label = domains.label_J[job]
    return Topology(&domains.domain_LN[label, 0], min(domains.segment_size_J[job], domains.size_J[job]), label)


cdef inline RowList rows_in(Domains domains, const Topology *topology, Py_ssize_t domain) noexcept nogil:
    cdef const int64_t *first = &domains.first_LD[topology.label, domain]
    return RowList(&domains.rows_LN[topology.label, 0] + first[0], first[1] - first[0])


cdef inline int64_t in_segments(const Topology *topology, int64_t room) noexcept nogil:
    """Return the part of a domain's room that whole segments fill."""
    return 0 if room < topology.segment_size else room - room % topology.segment_size


cdef inline void note_node_change(Domains domains, Py_ssize_t row) noexcept:
    """Invalidate what domain_rooms.pyx has cached about the domains of a node."""
    cdef Py_ssize_t label
    if row < domains.domain_LN.shape[1]:  # a pooled model (node_model.pyx) has two rows, even if there is only one node
        for label in range(domains.domain_LN.shape[0]):
            domains.version_LD[label, domains.domain_LN[label, row]] += 1


cdef inline void clear_room(Domains domains) noexcept nogil:
    memset(domains.items, 0, domains.count * sizeof(Domain))


cdef inline int64_t add_room(Domains domains, const Topology *topology, Py_ssize_t row, int64_t change) noexcept nogil:
    """Add ``change`` Pods to the room of a node's domain. Return the change in the number of Pods that fit in whole segments."""
    cdef Domain *domain = &domains.items[topology.domain_N[row]]
    cdef int64_t old_usable = domain.usable
    domain.room += change
    if not old_usable <= domain.room < old_usable + topology.segment_size:  # most nodes complete no segment, and need no division
        domain.usable = domain.room - domain.room % topology.segment_size
    return domain.usable - old_usable
