# Find a node for each Pod of a gang whose Pods differ in size. The fit test, the reservations and the suspending plans all use this.
#
# Counting cannot tell whether such a gang fits, nor can the scheduler, which never takes a choice back. For example, two nodes have 6 and
# 4 cores for Pods of 4, 3 and 3. With the first Pod on the first node, only one of the others fits; on the second node, both do.
#
# So this is a depth-first search. The Pods go, the largest first, to the first node that leaves a *slot* for each later Pod: room for the
# gang's smallest one. Equal Pods take their nodes in ascending order, since swapping them changes nothing.
#
# Only the nodes with a slot are candidates. Array suffixes: N nodes, K candidates, C columns of a node, P the Pods of the gang.

cdef enum:
    BACKTRACKS_MAX = 1000  # packing is NP-hard. A gang that fits wherever the scheduler may put its Pods needs no backtracking


@cython.final
cdef class Packing:
    """One search. The gang's Pods are numbered from 0, and ``member`` is such a number."""

    cdef NodeResources resources
    cdef Py_ssize_t unit
    cdef UnitRequest lower          # the gang's request as if all its Pods were like the smallest
    cdef list rows                  # of the candidates, in the order in which they are tried
    cdef int64_t[:, ::1] left_KC    # what the placed members leave of each candidate
    cdef int64_t slot_count         # the slots in ``left_KC``
    cdef Py_ssize_t backtrack_count
    cdef int64_t[::1] candidate_P   # where each placed member is
    cdef int64_t[:, ::1] before_PC  # what was left there before it came

    def __init__(self, NodeResources resources not None, Py_ssize_t unit, list rows not None):
        self.resources = resources
        self.unit = unit
        self.lower = resources.minimum_request(unit)
        self.rows = rows
        self.left_KC = np.empty((len(rows), resources.width), np.int64)
        self.before_PC = np.empty((self.lower.count, resources.width), np.int64)
        self.candidate_P = np.empty(self.lower.count, np.int64)

    cdef int read_room(self, const int64_t *room_NC) except -1:
        cdef Py_ssize_t candidate, row, width = self.resources.width
        for candidate, row in enumerate(self.rows):
            memcpy(&self.left_KC[candidate, 0], room_NC + row * width, width * sizeof(int64_t))
            self.slot_count += self.slots_on(candidate)
        return 0

    cdef list search(self):
        """Return the row of each member, or []."""
        cdef Py_ssize_t member = 0, candidate = 0
        while member < self.lower.count:
            if self.place(member, first_candidate=candidate):
                candidate = self.candidate_P[member] if self.is_like_next(member) else 0
                member += 1
            elif member and self.backtrack_count < BACKTRACKS_MAX:
                self.backtrack_count += 1
                member -= 1
                self.take_back(member)
                candidate = self.candidate_P[member] + 1
            else:
                return []
        return [self.rows[self.candidate_P[member]] for member in range(self.lower.count)]

    cdef bint place(self, Py_ssize_t member, Py_ssize_t first_candidate) noexcept:
        """Put a member on the first candidate, from this one on, where it fits and leaves enough slots. Return False if there is none."""
        cdef int64_t later_count = self.lower.count - member - 1
        cdef Py_ssize_t candidate
        for candidate in range(first_candidate, self.left_KC.shape[0]):
            if self.put(member, candidate):
                if self.slot_count >= later_count:
                    return True
                self.take_back(member)
        return False

    cdef bint put(self, Py_ssize_t member, Py_ssize_t candidate) noexcept:
        """Put a member on a candidate, unless it does not fit there. Return whether it does."""
        cdef UnitRequest request = self.resources.request_like(self.unit, self.unit + member)
        cdef int64_t *left_C = &self.left_KC[candidate, 0]
        if not self.resources.count_on_node(left_C, &request):
            return False
        self.candidate_P[member] = candidate
        memcpy(&self.before_PC[member, 0], left_C, self.resources.width * sizeof(int64_t))
        self.slot_count -= self.slots_on(candidate)
        self.resources.subtract_pod(left_C, &request, left_C, starts_later=False)
        self.slot_count += self.slots_on(candidate)
        return True

    cdef void take_back(self, Py_ssize_t member) noexcept:
        """Remove the member that was placed last."""
        cdef Py_ssize_t candidate = self.candidate_P[member]
        self.slot_count -= self.slots_on(candidate)
        memcpy(&self.left_KC[candidate, 0], &self.before_PC[member, 0], self.resources.width * sizeof(int64_t))
        self.slot_count += self.slots_on(candidate)

    cdef inline int64_t slots_on(self, Py_ssize_t candidate) noexcept:
        return self.resources.count_on_node(&self.left_KC[candidate, 0], &self.lower)

    cdef inline bint is_like_next(self, Py_ssize_t member) noexcept:
        return member + 1 < self.lower.count and are_alike(self.resources, self.unit + member, self.unit + member + 1)


cdef list pack_gang(NodeResources resources, Py_ssize_t unit, const UnitRequest *lower, const int64_t *room_NC, bint prefers_full):
    """Do ``NodeResources.pack``."""
    # Most gangs that do not fit are ruled out by counting, where a search would try every subset of the nodes.
    cdef UnitRequest largest = largest_pods(resources, unit, lower)
    if not (resources.fits(room_NC, &largest) and resources.fits(room_NC, lower)):
        return []
    cdef Packing packing = Packing(resources, unit, candidate_rows(resources, lower, room_NC, prefers_full))
    packing.read_room(room_NC)
    return packing.search()


cdef UnitRequest largest_pods(NodeResources resources, Py_ssize_t unit, const UnitRequest *lower) noexcept:
    """Return the request of a gang's first Pod and of those that are like it, on the nodes of ``lower``."""
    cdef UnitRequest request = resources.request_like(unit, pod=unit)
    request.allowed_N = lower.allowed_N
    request.count = 1
    while request.count < lower.count and are_alike(resources, unit, unit + request.count):
        request.count += 1
    return request


cdef list candidate_rows(NodeResources resources, const UnitRequest *lower, const int64_t *room_NC, bint prefers_full):
    cdef Py_ssize_t row
    cdef list ranked = []
    for row in lower.partition.rows[: lower.partition.row_count]:
        if lower.allowed_N[row] and resources.count_on_node(room_NC + row * resources.width, lower):
            ranked.append((emptiness(resources, row) if prefers_full else 0, row))
    ranked.sort()
    return [row for _, row in ranked]
