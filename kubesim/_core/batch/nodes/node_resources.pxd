# Declarations for node_resources.pyx, the batch queue's model of the free resources on each node.
# A node's *row* is its index.
# Array suffixes: J jobs, P Pods, N nodes, R resources, C columns (the resources, then individual GPUs), M distinct sets of allowed nodes.
# A unit is a gang, or one Pod of any other job.
cimport cython
from libc.stdint cimport INT32_MAX, int32_t, int64_t, uint8_t
from libc.string cimport memcmp

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.nodes.domain_rooms cimport DomainRoom, DomainRooms, PodKind
from kubesim._core.batch.nodes.domains cimport Domains, Topology, add_room, clear_room
from kubesim._core.batch.nodes.fronts cimport Front
from kubesim._core.batch.nodes.partitions cimport Partition, Partitions

cdef enum:
    WHOLE_GPU = 1000  # thousandths of one GPU

cdef enum:  # where a unit may start
    NOWHERE
    ANYWHERE
    WITHIN_LIMITS  # with a limit on its Pods on each node
    ON_ROWS        # with a given node for each Pod


cdef struct UnitRequest:  # what a unit requests, treating all its Pods as identical
    const int64_t *amounts      # the requests of each Pod, by resource
    const Partition *partition  # the nodes to look at
    const uint8_t *allowed_N    # those of them that its selectors and tolerations allow; ``fits`` also takes NULL for all
    int64_t gpu_milli           # each Pod's GPU request in thousandths; 0 if individual GPUs are not tracked
    int64_t count               # the number of Pods
    Topology topology           # which of them must share a domain; none if the nodes count as one


cdef struct NodeGroup:  # many consecutive nodes of ``Partitions.rows``, which a search for room can skip together
    Front front               # at least what is free on their nodes; valid only if ``failure_count`` has reached ``failures_per_front``
    Py_ssize_t failure_count  # the searches that have found no room here since one of the nodes gained some


cdef struct ShortcutCounts:  # how often each shortcut was taken, so that a test can tell that it has reached them
    int64_t bounded_blocks, skipped_groups, filtered_by_nodes
    int64_t scanned_reservations, indexed_reservations, limits_from_bookings
    int64_t indexed_victims, spared_jobs, displacing_gangs, repeated_plans, dropped_indexes
    int64_t kept_blocked_jobs, unblocked_jobs, searched_gains, unread_nodes
    int64_t rebuilt_trees, set_back_residents, nearly_fitting_jobs, planned_siblings, packed_gangs
    int64_t unmoved_reservations, cached_refusals, forgotten_gains
    int64_t counted_domains, searched_domains, confirmed_domains, refused_by_preview


@cython.final
cdef class NodeResources:
    cdef Jobs jobs
    cdef Py_ssize_t row_count, resource_count, width  # N, R and C
    cdef int64_t[:, ::1] size_NC, free_NC  # each node's capacity, and what is free of it
    cdef int64_t layout_version           # counts the calls of ``lay_out``
    cdef int64_t nodes_version            # is 1 for the first nodes, and grows with each change that concerns a job
    cdef readonly bint is_pooled          # see node_model.pyx
    cdef bint hides_gpus                  # likewise
    cdef bint has_one_node                # all Pods that start go to row 0
    cdef public Py_ssize_t repeated_column  # that of whole GPUs if the thousandths of GPUs include them; otherwise -1
    cdef int64_t[:, ::1] scratch_NC       # scratch space for the amounts that a caller passes to ``holds`` or ``pack``

    # What the jobs request:
    cdef int64_t[:, ::1] request_PR
    cdef int64_t[::1] gpu_milli_P         # each Pod's GPU request, in thousandths of a GPU
    cdef const uint8_t[:, ::1] allowed_MN # the distinct sets of nodes that the jobs' selectors and tolerations allow
    cdef const int64_t[::1] mask_J        # each job's index into ``allowed_MN``
    cdef Partitions partitions            # lists of those nodes
    cdef dict narrowed                    # by job: what the filters leave of its set, as bytes, if they remove any node; or None
    cdef public Domains domains           # None unless some job has a topology

    # The Pods that are on nodes:
    cdef int32_t[::1] row_P               # the row of each Pod's node, or -1
    cdef dict devices                     # by Pod: the GPUs that it uses
    cdef int32_t[::1] placed, position_P  # the Pods that have a node, and the index of each Pod in that array
    cdef Py_ssize_t placed_count
    cdef int64_t[::1] usage_C             # scratch space for ``usage_of``
    cdef Py_ssize_t known_blocked         # the last unit that failed ``fits_free``, or -1 once it may fit

    # See ``allow_shortcuts``:
    cdef bint takes_shortcuts
    cdef Py_ssize_t indexed_nodes_min
    cdef readonly bint is_indexed         # there are enough nodes for an index to pay
    cdef int64_t *most_free_BR            # if so: the most that any node has free in each block of 16 consecutive nodes, or UNKNOWN
    cdef NodeGroup *groups                # if so: each has ``1 << group_bits`` nodes
    cdef int group_bits
    cdef int64_t *group_points            # the memory of their fronts, after one point of scratch space
    cdef DomainRooms rooms                # None unless some job has a topology
    cdef int64_t work_allowance
    cdef readonly ShortcutCounts shortcuts

    cdef int lay_out(self, size_NC, allowed_MN) except -1
    cdef UnitRequest request_like(self, Py_ssize_t unit, Py_ssize_t pod) noexcept
    cdef UnitRequest minimum_request(self, Py_ssize_t unit) noexcept
    cdef int64_t count_on_node(self, const int64_t *free_C, const UnitRequest *request) noexcept
    cdef int64_t count_in_domain(self, const UnitRequest *request, Py_ssize_t domain) noexcept
    cdef void copy_request(self, Py_ssize_t source, Py_ssize_t pod) noexcept
    cdef bint fits(self, const int64_t *amounts_NC, const UnitRequest *request) noexcept
    cdef Py_ssize_t next_with_room(self, const UnitRequest *request, Py_ssize_t position) noexcept
    cdef bint fits_now(self, const UnitRequest *request) except -1
    cdef bint fits_free(self, Py_ssize_t unit, const UnitRequest *lower) except -1
    cdef list pack(self, const int64_t *room_NC, Py_ssize_t unit, const UnitRequest *lower, bint prefers_full=*)
    cdef bint fits_after_preemption(self, Py_ssize_t unit, const UnitRequest *lower, int64_t priority) except -1
    cdef const int64_t *usage_of(self, Py_ssize_t pod) except NULL
    cdef void subtract_pod(self, int64_t *free_C, const UnitRequest *request, const int64_t *free_now_C, bint starts_later) noexcept
    cdef int add_pod(self, Py_ssize_t pod, Py_ssize_t row, devices) except -1
    cdef int remove_pod(self, Py_ssize_t pod) except -1
    cdef bint is_closed(self, Py_ssize_t row) noexcept
    cpdef bint fits_empty(self, Py_ssize_t unit) except -1


cdef inline Py_ssize_t partition_of(NodeResources resources, Py_ssize_t job) noexcept:
    return resources.partitions.partition_M[resources.mask_J[job]]


cdef inline const uint8_t *nodes_of(NodeResources resources, Py_ssize_t job, const uint8_t[:, ::1] allowed_MN, dict narrowed) noexcept:
    """Return which nodes a job may use, given the sets of allowed nodes and what the filters leave of them."""
    cdef bytes remaining_N = None if narrowed is None else narrowed.get(job)
    return &allowed_MN[resources.mask_J[job], 0] if remaining_N is None else <const uint8_t *> <const char *> remaining_N


cdef inline bint are_alike(NodeResources resources, Py_ssize_t pod, Py_ssize_t other) noexcept:
    """Return whether two Pods have equal requests."""
    return not memcmp(&resources.request_PR[pod, 0], &resources.request_PR[other, 0], resources.resource_count * sizeof(int64_t))


cdef inline bint is_unequal(NodeResources resources, Py_ssize_t unit, const UnitRequest *request) noexcept:
    """Return whether a unit is a gang whose Pods differ in a way that matters. ``request`` is any of its requests."""
    return request.count > 1 and not are_alike(resources, unit, unit + request.count - 1) and not resources.is_pooled


cdef inline bint has_topology(const UnitRequest *request) noexcept:
    return request.topology.domain_N != NULL


cdef inline bint has_cached_rooms(NodeResources resources, const UnitRequest *request) noexcept:
    """Return whether a request has a topology, and ``cached_rooms`` serves it.

    The cache knows a set of nodes by its address, which does not last for a narrowed set. And a stale model may lack a node.
    """
    if not has_topology(request) or not resources.is_indexed or resources.narrowed is not None:
        return False
    return resources.row_count == resources.domains.domain_LN.shape[1]


cdef inline DomainRoom *cached_rooms(NodeResources resources, const UnitRequest *request) except NULL:
    return resources.rooms.of_kind(PodKind(request.amounts, request.gpu_milli, request.allowed_N, request.topology.label))


cdef inline int64_t free_room(NodeResources resources, const UnitRequest *request, DomainRoom *room_D, Py_ssize_t domain) noexcept:
    """Return how many of the requested Pods fit in a domain now. ``room_D`` is the result of ``cached_rooms``."""
    cdef int64_t version = resources.domains.version_LD[request.topology.label, domain]
    if room_D[domain].free_version != version:
        room_D[domain].free_version = version
        room_D[domain].free_count = resources.count_in_domain(request, domain)
    return room_D[domain].free_count


cdef inline void begin_total(NodeResources resources, const UnitRequest *request) noexcept:
    """Prepare for calls of ``added_to_total``."""
    if has_topology(request):
        clear_room(resources.domains)


cdef inline int64_t added_to_total(NodeResources resources, const UnitRequest *request, Py_ssize_t row, int64_t change) noexcept:
    """Return what a change of the Pods that fit on a node adds to those that can start. With a topology, only whole segments can."""
    if has_topology(request) and change:
        return add_room(resources.domains, &request.topology, row, change)
    return change


cdef inline UnitRequest without_count(const UnitRequest *request) noexcept:
    """Return a request with which ``count_on_node`` gives all the room of a node, even beyond the size of the unit."""
    cdef UnitRequest unbounded = request[0]
    unbounded.count = INT32_MAX
    return unbounded


cdef inline bint holds(NodeResources resources, const int64_t *room_NC, Py_ssize_t unit, const UnitRequest *lower) except -1:
    """Return whether some placement of a unit's Pods fits in these amounts. ``lower`` is its ``minimum_request``."""
    if not resources.fits(room_NC, lower):
        return False
    if not is_unequal(resources, unit, lower):
        return True
    cdef UnitRequest upper = resources.request_like(unit, unit)
    upper.allowed_N = lower.allowed_N
    return resources.fits(room_NC, &upper) or len(resources.pack(room_NC, unit, lower)) > 0


cdef inline int64_t emptiness(NodeResources resources, Py_ssize_t row) noexcept:
    """Return minus the sum of the used fractions of a node's resources, in units of 2^-20.

    The columns depend on what later jobs request, and must not matter. So an unused resource adds nothing, and integers are summed.
    """
    cdef Py_ssize_t column
    cdef int64_t used, total = 0
    for column in range(resources.resource_count):
        used = resources.size_NC[row, column] - resources.free_NC[row, column]
        if used and column != resources.repeated_column:
            total += <int64_t> (<double> used / max(resources.size_NC[row, column], used) * 2.0**40)
    return -((total + (1 << 19)) >> 20)


cdef inline int64_t quotient(int64_t dividend, int64_t divisor) noexcept:
    """Return ``dividend // divisor``, neither of which is negative. Many processors divide doubles several times as fast as int64s."""
    if dividend >> 52:  # a double could round up to the next integer
        return dividend // divisor
    return <int64_t> (<double> dividend / <double> divisor)


cdef inline void add_scaled(int64_t *free_C, const int64_t *vector, int64_t factor, Py_ssize_t width) noexcept:
    """Add ``factor * vector`` to a node's free resources."""
    cdef Py_ssize_t column
    for column in range(width):
        free_C[column] += factor * vector[column]
