# Decide whether a waiting gang, whose Pods start together or not at all, is worth retrying.
#
# No Pod of a gang requests more than the one before it.
# A *role* is a run of equal Pods: a job of 20 GPUs on three Pods has the roles (7, 7) and (6).
#
# A gang is retried only if each role has room. Gangs that differ only in their last role form a *family*, which caches its failures in
# ``refused``: once (7, 7) and (5) has not fitted, (7, 7) and (6) is ruled out without a look at the nodes. That cache holds for one
# *round*, which ends when time passes or room becomes free. The ``Screen``, which searches the waiting gangs, counts the rounds.
#
# A set of rows (suffix ``_B``) has one word for each *block* of 64. ``request_C`` is one Pod's requests. The references are
# scheduler/loop/gang_cycle.py and _core/scheduler/gang_room.pyx.
#
# A gang is a ``Unit``, which has the ``size`` Pods of the trace from index ``pod`` on. A ``Shape`` has one Pod's requests and, in ``info``,
# what its template says. Other array suffixes: N rows, P Pods, R resources, and C the resources followed by the number of Pods.
# A row is a node's index.

cdef enum:
    REFUSALS_MAX = 32  # how many a family keeps; shrinks to 1


cdef struct Role:
    Py_ssize_t pod   # the first of its Pods
    Py_ssize_t size  # their number


cdef struct Family:  # the gangs that differ only in their last role
    int64_t round               # the round of the ``Screen`` for which the other fields hold
    Py_ssize_t count            # the entries of ``refused`` that are in use
    Role refused[REFUSALS_MAX]  # the last roles of those that were refused in this round


@cython.final
cdef class Families:
    """Owns the families of a run."""

    cdef TraceView view  # reads the jobs and the Pods of the trace
    cdef Memory memory   # allocates arrays, and frees them with the run
    cdef dict addresses  # (the mask, whether it may preempt, the requests before the last role) -> the address of the ``Family``

    def __cinit__(self, TraceView view, Memory memory):
        self.view = view
        self.memory = memory
        self.addresses = {}

    cdef Family *family_of(self, const Unit *gang) except NULL with gil:
        earlier_requests = self.view.trace.requests_PR[gang.pod : last_role(self.view, gang).pod]
        cdef tuple key = (gang.shape.info.mask, gang.shape.info.may_preempt, earlier_requests.tobytes())
        if key not in self.addresses:
            self.addresses[key] = <size_t> self.memory.zeroed(sizeof(Family))
        return <Family *> <size_t> self.addresses[key]


# ---- when a waiting gang is worth retrying ---------------------------------------------------------------------------------------


cdef inline bint has_room_for_copies(Nodes nodes, const Shape *shape, double gpu_milli, Py_ssize_t wanted) noexcept nogil:
    """Return whether ``wanted`` equal Pods may fit at once on the rows that their selectors and tolerations allow."""
    return has_room_on_rows(nodes, shape.request_C, gpu_milli, wanted, table_after(shape.info), UINT64_MAX, nodes.allowed_B(shape))


cdef bint has_room_on_rows(
    Nodes nodes, const double *request_C, double gpu_milli, Py_ssize_t wanted, int table, uint64_t classes, const uint64_t *allowed_B
) noexcept nogil:
    """Return whether ``wanted`` equal Pods may fit at once. Of a row's single GPUs, it checks only that one such Pod may fit.

    A row counts if it is in ``allowed_B``, unless that is NULL, and if one of ``classes`` may use it. Those are sets of selectors, as bits.
    """
    cdef Py_ssize_t block, row
    cdef uint64_t rows
    for block in range(nodes.block_count):
        rows = UINT64_MAX if allowed_B == NULL else allowed_B[block]
        rows = rows_with_room(nodes, request_C, table, block, rows, NULL)
        while rows:
            row = take_row(&rows, block)  # removes the first row from the set
            if classes & nodes.plan.classes_N[row] and nodes.may_have_gpus(row, gpu_milli, table):
                wanted -= copies_on_row(nodes, nodes.room_on(row, table), request_C, wanted)
                if not wanted:
                    return True
    return False


cdef inline Py_ssize_t copies_on_row(Nodes nodes, const double *room, const double *request_C, Py_ssize_t count) noexcept nogil:
    """Return how many of ``count`` equal Pods the scarcest resource of a row allows. One of them must fit."""
    cdef Py_ssize_t column
    for column in range(nodes.width):
        # Nominations can make the room negative where nothing is requested.
        if room[column * nodes.size] < count * request_C[column] and request_C[column]:
            count = <int64_t> room[column * nodes.size] // <int64_t> request_C[column]
    return count


cdef bint may_start(Screen screen, Unit *gang) noexcept nogil:
    """Return whether each role of a gang has room on its own, and no easier gang of its family was refused this round."""
    cdef Role role
    cdef Role last = last_role(screen.view, gang)
    cdef Shape shape = gang.shape
    cdef Py_ssize_t end = gang.pod + gang.size
    screen.view.read_requests(&shape, last.pod)
    if is_refused(screen, gang.family, shape.request_C, last.size):
        return False
    while end > gang.pod:
        role = role_before(screen.view, gang, end)
        screen.view.read_requests(&shape, role.pod)
        if not has_room_for_copies(screen.nodes, &shape, shape.gpu_milli, role.size):
            note_refusal(screen, gang)
            return False
        end = role.pod
    return True


cdef bint is_refused(Screen screen, const Family *family, const double *request_C, Py_ssize_t size) noexcept nogil:
    """Return whether this round has refused a gang of a family whose last role needs no more than ``size`` such Pods."""
    cdef Py_ssize_t index
    if family.round != screen.round:
        return False
    for index in range(family.count):
        if family.refused[index].size <= size and requests_at_most(screen.view, family.refused[index].pod, request_C):
            return True
    return False


cdef inline bint requests_at_most(TraceView view, Py_ssize_t pod, const double *request_C) noexcept nogil:
    cdef Py_ssize_t resource
    for resource in range(view.resource_count):
        if value_at(view.requests_PR, pod, resource) > request_C[resource]:
            return False
    return True


cdef void note_refusal(Screen screen, Unit *gang) noexcept nogil:
    """Record a gang's last role as refused. Drop the refusals of earlier rounds, or the oldest one if the list is full."""
    cdef Family *family = gang.family
    if family.round != screen.round:
        family.round = screen.round
        family.count = 0
    elif family.count == REFUSALS_MAX:
        family.count -= 1
        memmove(family.refused, &family.refused[1], family.count * sizeof(Role))
    family.refused[family.count] = last_role(screen.view, gang)
    family.count += 1


cdef Role role_before(TraceView view, const Unit *gang, Py_ssize_t end) noexcept nogil:
    """Return the role that ends before the Pod ``end``."""
    cdef Py_ssize_t pod = end - 1
    # Requests never grow within a gang, so a Pod that requests no more than its successor equals it.
    while pod > gang.pod and view.requests_no_more(pod - 1, pod):
        pod -= 1
    return Role(pod, end - pod)


cdef inline Role last_role(TraceView view, const Unit *gang) noexcept nogil:
    return role_before(view, gang, gang.pod + gang.size)
