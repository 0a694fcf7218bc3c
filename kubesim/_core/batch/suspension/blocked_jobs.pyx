"""Keep the waiting jobs that did not fit, so that a batch queue tests them again only on the nodes that have gained room.

A queue that suspends jobs makes a *plan* for each decision: one pass over the jobs in the queue's order (sparse_plan.pyx). A node's *room*
for a job is what the jobs ahead of it leave free there, since the jobs behind it can be suspended. A job that does not find enough room
stays blocked until some node gains room. That happens in three ways: a Pod leaves the node, a start that was planned there happens
elsewhere, or a job on the node falls back in the order because it has lost work. The caller reports the node's index, its *row*.

A running job also falls back a little at each checkpoint, whose cost counts as remaining time until it is paid. That needs no report: the
room of a blocked job is measured as if its key were lower by that cost, which is ``slack``.

For example, 5,000 jobs wait, and a Pod leaves node 7. The next plan compares their requests with that node alone:

1. The first job has 10 cores of room there, but requests 12.
2. The second requests 9, so the plan starts it.
3. The third requests 6. That is within the cached 10 cores, so the room is read again, and is now 1 core.
4. A single comparison with that 1 core rules out each later job.

Within one plan, a later job never has more room than an earlier one. So the cached room stays an upper bound.

Array suffixes: J jobs, P Pods, N nodes, M sets of allowed nodes, R resources, C columns of a node, Q blocked jobs, G rows with gains.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport INT64_MAX
from libc.string cimport memcpy, memmove, memset

from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.nodes.fronts cimport is_within
from kubesim._core.batch.nodes.summaries cimport REQUESTS
from kubesim._core.batch.orders.order cimport precedes
from kubesim._core.batch.suspension.residents cimport RankedPod, ranked_unit


@cython.final
cdef class BlockedJobs:
    """The blocked jobs in the queue's order, through which each plan moves a cursor. Report each node that gains room to ``note_gain``."""

    def __init__(self, ResidentIndex index not None):
        self.index = index
        self.slack = index.jump
        self.resources = index.resources
        self.width = self.resources.resource_count
        self.is_member_J = <uint8_t *> zeroed(self.resources.jobs.size_J.shape[0])
        self.row_G = <int32_t *> zeroed(self.resources.row_count * sizeof(int32_t))
        self.is_gained_N = <uint8_t *> zeroed(self.resources.row_count)
        self.room_GR = <int64_t *> zeroed(self.resources.row_count * self.width * sizeof(int64_t))
        self.most_room_R = <int64_t *> zeroed(self.width * sizeof(int64_t))

    def __dealloc__(self):
        PyMem_Free(self.place_Q)
        PyMem_Free(self.request_QR)
        PyMem_Free(self.is_member_J)
        PyMem_Free(self.row_G)
        PyMem_Free(self.is_gained_N)
        PyMem_Free(self.room_GR)
        PyMem_Free(self.most_room_R)

    cdef void note_gain(self, Py_ssize_t row) noexcept:
        """Record that a node may have more room than in the last plan. Its room counts as unlimited until it is first read."""
        cdef Py_ssize_t resource
        if self.is_gained_N[row]:
            return
        self.is_gained_N[row] = True
        self.row_G[self.gained_count] = row
        for resource in range(self.width):
            self.room_GR[self.gained_count * self.width + resource] = INT64_MAX
            self.most_room_R[resource] = INT64_MAX
        self.gained_count += 1

    cdef void clear(self) noexcept:
        """Between two plans, remove all blocked jobs."""
        cdef Ranked blocked
        for blocked in self.place_Q[: self.count]:
            self.is_member_J[blocked.job] = False
        self.count = 0

    cdef void end_plan(self) noexcept:
        """Forget the gains, since each job has been compared with them, and move the cursor back to the first job."""
        cdef Py_ssize_t row
        for row in self.row_G[: self.gained_count]:
            self.is_gained_N[row] = False
        self.gained_count = 0
        self.cursor = 0

    cdef bint advance(self, const Ranked *end) except -1:
        """Move the cursor to the next job before ``end`` that may fit now, and return True. If there is none, move it to ``end``."""
        cdef Py_ssize_t end_position = position_of(self, end)
        while self.gained_count:
            self.cursor = next_within_most_room(self, end_position)
            if self.cursor == end_position:
                break
            if has_gained_room(self):
                return True
            self.cursor += 1
        self.cursor = end_position
        return False

    cdef int insert(self, Ranked place) except -1:
        """Insert a job at the cursor, which must be its place in the order, and move the cursor past it."""
        cdef size_t request_bytes = self.width * sizeof(int64_t)
        if self.count == self.capacity:
            self.place_Q = <Ranked *> reallocate(self.place_Q, (2 * self.capacity + 16) * sizeof(Ranked))
            self.request_QR = <int64_t *> reallocate(self.request_QR, (2 * self.capacity + 16) * request_bytes)
            self.capacity = 2 * self.capacity + 16
        move_tail(self, self.cursor, self.cursor + 1)
        cdef const int64_t *request_R = &self.index.order.job_filter.size_JX[place.job, <int> REQUESTS]
        self.place_Q[self.cursor] = place
        memcpy(self.request_QR + self.cursor * self.width, request_R, request_bytes)
        self.is_member_J[place.job] = True
        self.cursor += 1
        return 0

    cdef void remove_at(self, Py_ssize_t position) noexcept:
        """Remove a blocked job that the cursor has not passed."""
        self.is_member_J[self.place_Q[position].job] = False
        move_tail(self, position + 1, position)

    cdef void discard(self, Py_ssize_t job) noexcept:
        """Between two plans, remove a job if it is blocked."""
        cdef Py_ssize_t position = 0
        if self.is_member_J[job]:
            while self.place_Q[position].job != job:
                position += 1
            self.remove_at(position)


cdef inline void move_tail(BlockedJobs self, Py_ssize_t source, Py_ssize_t target) noexcept:
    """Shift the blocked jobs from position ``source`` to the end, so that they begin at ``target``."""
    cdef Py_ssize_t tail_count = self.count - source
    memmove(self.place_Q + target, self.place_Q + source, tail_count * sizeof(Ranked))
    memmove(self.request_QR + target * self.width, self.request_QR + source * self.width, tail_count * self.width * sizeof(int64_t))
    self.count = target + tail_count


cdef inline Py_ssize_t position_of(BlockedJobs self, const Ranked *place) noexcept:
    """Return the first position from the cursor on whose job does not precede a place, by binary search."""
    cdef Py_ssize_t middle
    cdef Py_ssize_t low = self.cursor
    cdef Py_ssize_t high = self.count
    while low < high:
        middle = (low + high) // 2
        if precedes(&self.place_Q[middle], place):
            low = middle + 1
        else:
            high = middle
    return low


cdef Py_ssize_t next_within_most_room(BlockedJobs self, Py_ssize_t end) noexcept:
    """Return the first position from the cursor on whose request is within ``most_room_R``, or ``end``."""
    cdef Py_ssize_t position
    cdef Py_ssize_t width = self.width
    cdef const int64_t *most_R = self.most_room_R
    cdef const int64_t *request_R = self.request_QR + self.cursor * width
    cdef int64_t most_first = most_R[0]  # most jobs fail on the first resource, so that is tested without an inner loop
    for position in range(self.cursor, end):
        if request_R[0] <= most_first and is_within(request_R, most_R, width):
            return position
        request_R += width
    return end


cdef bint has_gained_room(BlockedJobs self) except -1:
    """Return whether a node that has gained room can take one Pod of the job at the cursor."""
    cdef const Ranked *place = &self.place_Q[self.cursor]
    cdef const int64_t *request_R = self.request_QR + self.cursor * self.width
    cdef int64_t *room_R
    cdef Py_ssize_t gained
    cdef bint has_read = False
    for gained in range(self.gained_count):
        room_R = self.room_GR + gained * self.width
        # The cached room is an upper bound, so the real room is read only if the request is within that.
        if is_within(request_R, room_R, self.width) and is_allowed(self, place.job, self.row_G[gained]):
            read_room(self, room_R, self.row_G[gained], place)
            has_read = True
            if is_within(request_R, room_R, self.width):
                return True
    if has_read:
        update_most_room(self)
    return False


cdef inline bint is_allowed(BlockedJobs self, Py_ssize_t job, Py_ssize_t row) noexcept:
    return self.resources.allowed_MN[self.resources.mask_J[job], row]


cdef inline int read_room(BlockedJobs self, int64_t *room_R, Py_ssize_t row, const Ranked *place) except -1:
    """Write a node's room for the job of this place to ``room_R``."""
    cdef RankedPod first_pod = ranked_unit(place[0], self.resources.jobs.first_pod_J[place.job])
    first_pod.place.key -= self.slack
    cdef const int64_t *room_C = self.index.room_for(row, &first_pod)
    cdef Py_ssize_t resource
    for resource in range(self.width):
        room_R[resource] = max(room_C[resource], 0)  # a negative amount must not rule out a Pod that requests none of it
    return 0


cdef void update_most_room(BlockedJobs self) noexcept:
    cdef Py_ssize_t gained, resource
    memset(self.most_room_R, 0, self.width * sizeof(int64_t))
    for gained in range(self.gained_count):
        for resource in range(self.width):
            self.most_room_R[resource] = max(self.most_room_R[resource], self.room_GR[gained * self.width + resource])
