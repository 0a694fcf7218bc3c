"""Make the plan of a queue that suspends jobs, at a cost that depends on the waiting jobs, and not on the running ones or the nodes.

The reference is ``Plan`` in suspending.pyx, which explains the rules and the terms. It goes through all running jobs, but one can become a
victim only if an earlier job has claimed its room. So this plan goes through the waiting jobs and the jobs that they *displace*, and asks a
``ResidentIndex`` for the nodes. A displaced job may still keep running, if a victim before it frees more than was claimed.

A job that finds no room leaves the order for ``LastingMisfits``. Later plans look at it only if it fits on a node that has gained room.

Each job must be one unit of equal Pods. Array suffixes: J jobs, N nodes, C columns of a node, M distinct sets of allowed nodes.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.string cimport memset

from kubesim._core.batch.fronts cimport is_within
from kubesim._core.batch.jobs cimport SUBMITTED, WAITING
from kubesim._core.batch.memory cimport zeroed
from kubesim._core.batch.node_resources cimport UnitRequest, add_scaled
from kubesim._core.batch.order cimport precedes
from kubesim._core.batch.residents cimport Vacancy, behind_all, insert
from kubesim._core.batch.summaries cimport POD_COUNT

cdef enum:
    ROWS_PER_WORK = 8      # ``Plan`` tests about this many nodes in the time that the index takes for one subtree
    VISITED_ROWS_MAX = 64  # a search of the index is faster than visits to more gained rows than this

cdef enum:  # what a plan does with a job that needs nodes
    STARTS
    NO_ROOM
    LEFT_OUT  # without a look at the nodes


@cython.final
cdef class SparsePlan:
    """The caller tells ``index`` the time and the new Pods, ``remove_pod`` those that go, and ``lasting`` the jobs that change."""

    def __init__(self, NodeResources resources not None, RankedOrder order not None, bint blocking):
        self.resources = resources
        self.jobs = resources.jobs
        self.order = order
        self.blocking = blocking
        self.index = ResidentIndex(resources, order)
        self.lasting = LastingMisfits(self.index)
        # If the keys of running jobs grow, time alone gives a waiting job more room. A blocking queue tests only one misfit anyway.
        self.keeps_misfits = self.index.drift <= 0 and not blocking
        self.stranded_keys = {}
        self.misfits_M = <SmallestMisfits *> zeroed(resources.allowed_MN.shape[0] * sizeof(SmallestMisfits))

    def __dealloc__(self):
        PyMem_Free(self.displaced.items)
        PyMem_Free(self.misfits_M)

    cdef void remove_pod(self, Py_ssize_t row, Py_ssize_t job) noexcept:
        """Record that a Pod of a job leaves a node, or will as a victim."""
        self.index.discard(row, job)
        self.lasting.note_gain(row)

    cdef int return_misfits(self) except -1:
        """Put the lasting misfits back into the order, for ``Plan`` to take over."""
        cdef Ranked misfit
        for misfit in self.lasting.rank_Q[: self.lasting.count]:
            self.order.update(misfit.job, is_member=True)
        return 0

    cdef Py_ssize_t make(self, set refused, list starts, list victims) except -2:
        """Fill ``starts`` and ``victims``, and return the first unit that cannot start, or -1. The victims must then be suspended."""
        cdef Ranked waiting, end = behind_all()
        cdef dict stranded_keys = self.stranded_keys
        self.stranded_keys = {}
        starts.clear()
        victims.clear()
        self.refused = refused
        self.starts = starts
        self.victims = victims
        self.first_blocked.job = -1
        self.number += 1
        cdef int64_t work_per_pod = self.resources.width // self.resources.resource_count  # more than 1 if Pods share GPUs
        self.saved_work += self.resources.placed_count * work_per_pod + self.resources.row_count // ROWS_PER_WORK
        for waiting in self.order.ranked[: self.order.ranked_count]:
            plan_until(self, &waiting)
            plan_waiting(self, waiting, stranded_keys)
        plan_until(self, &end)
        if self.lasting.count:
            note_blocked(self, self.lasting.rank_Q[0])
        self.lasting.end_plan()
        forget_claims(self)
        starts.reverse()
        return self.jobs.first_pod_J[self.first_blocked.job] if self.first_blocked.job >= 0 else -1


cdef inline int plan_until(SparsePlan self, const Ranked *end) except -1:
    """Plan the displaced jobs and the lasting misfits that precede a rank, in order."""
    cdef bint has_displaced
    while True:
        has_displaced = self.displaced.count and precedes(first_displaced(self), end)
        if self.lasting.count and self.lasting.advance(first_displaced(self) if has_displaced else end):
            plan_misfit(self)
        elif has_displaced:
            plan_displaced(self)
        else:
            return 0


cdef inline const Ranked *first_displaced(SparsePlan self) noexcept:
    return &self.displaced.items[self.displaced.count - 1]


cdef inline void note_blocked(SparsePlan self, Ranked rank) noexcept:
    if self.first_blocked.job < 0 or precedes(&rank, &self.first_blocked):
        self.first_blocked = rank


cdef inline int64_t *change_planned(SparsePlan self, Py_ssize_t row) noexcept:
    """Return what the plan adds to a node's free resources, for the caller to change."""
    self.index.note_change(row)
    return self.index.planned_NC + row * self.resources.width


cdef int forget_claims(SparsePlan self) except -1:
    """Let the index show what is really free again."""
    cdef Py_ssize_t unit, pod, row
    cdef size_t row_bytes = self.resources.width * sizeof(int64_t)
    cdef list rows
    for unit, rows in self.starts:
        for row in rows:
            memset(change_planned(self, row), 0, row_bytes)
            self.lasting.note_gain(row)  # the scheduler may choose another node
    for unit in self.victims:
        for pod in range(unit, unit + self.jobs.size_J[self.jobs.job_P[unit]]):
            memset(change_planned(self, self.resources.row_P[pod]), 0, row_bytes)
    return 0


# ---- running jobs ----------------------------------------------------------------------------------------------------------------

cdef int plan_displaced(SparsePlan self) except -1:
    """Let the first displaced job keep running, or make it a victim, which may start on other nodes."""
    cdef Ranked rank = first_displaced(self)[0]
    while self.displaced.count and first_displaced(self).job == rank.job:
        self.displaced.count -= 1
    cdef Py_ssize_t pod, row, unit = self.jobs.first_pod_J[rank.job]
    cdef Py_ssize_t end = unit + self.jobs.size_J[rank.job]
    for pod in range(unit, end):
        if has_lost_room(self, pod, rank):
            break
    else:
        self.resources.shortcuts.spared_jobs += 1
        return 0
    for pod in range(unit, end):
        row = self.resources.row_P[pod]
        self.remove_pod(row, rank.job)
        add_scaled(change_planned(self, row), self.resources.usage_of(pod), 1, self.resources.width)
    self.resources.shortcuts.indexed_victims += 1
    self.victims.append(unit)
    if plan_start(self, rank, has_failed=False) == NO_ROOM and self.keeps_misfits:
        self.stranded_keys[rank.job] = rank.key
    return 0


cdef inline bint has_lost_room(SparsePlan self, Py_ssize_t pod, Ranked rank) except -1:
    """Return whether something that a running Pod uses is overdrawn on its node, even without the jobs behind its own."""
    cdef Py_ssize_t column
    cdef const int64_t *room_C = self.index.room_for(self.resources.row_P[pod], &rank)
    cdef const int64_t *used_C = self.resources.usage_of(pod)
    for column in range(self.resources.width):
        if room_C[column] < 0 and used_C[column]:
            return True
    return False


# ---- starts ----------------------------------------------------------------------------------------------------------------------

cdef inline int plan_waiting(SparsePlan self, Ranked rank, dict stranded_keys) except -1:
    """Plan a job of the order. If it has no room, move it to the lasting misfits."""
    if not self.keeps_misfits:
        return plan_start(self, rank, has_failed=False)
    # A suspension can change a job's key, and only an earlier place in the order could give it more room.
    stranded_key = stranded_keys.get(rank.job)
    cdef bint has_failed = stranded_key is not None and rank.key >= <double> stranded_key
    if plan_start(self, rank, has_failed) == NO_ROOM and self.jobs.state_P[self.jobs.first_pod_J[rank.job]] == WAITING:
        self.resources.shortcuts.lasting_misfits += 1
        self.lasting.insert(rank)
        self.order.update(rank.job, is_member=False)
    return 0


cdef int plan_misfit(SparsePlan self) except -1:
    """Plan the lasting misfit at the cursor. Unless it still has no room, it returns to the order."""
    cdef Ranked rank = self.lasting.rank_Q[self.lasting.cursor]
    if plan_start(self, rank, has_failed=True) == NO_ROOM:
        self.lasting.cursor += 1
        return 0
    self.resources.shortcuts.revived_misfits += 1
    self.lasting.remove_at(self.lasting.cursor)
    return self.order.update(rank.job, is_member=True)


cdef inline int plan_start(SparsePlan self, Ranked rank, bint has_failed) except -1:
    """Return STARTS, NO_ROOM or LEFT_OUT for a job that waits or has just lost its nodes.

    ``has_failed`` says that it had no room in the last plan.
    """
    if self.first_blocked.job >= 0:
        if self.blocking:
            return LEFT_OUT
        if is_misfit(self, rank.job):
            return NO_ROOM
    cdef int outcome = try_start(self, rank, has_failed)
    if outcome != STARTS:
        note_blocked(self, rank)
    return outcome


cdef int try_start(SparsePlan self, Ranked rank, bint has_failed) except -1:
    """Claim nodes for all Pods of a job, or for none.

    A gang takes two rounds. For example, the order is A, B, C, D, and the gang A needs two whole nodes. B, C and D fill one node each.
    The first round takes the cheapest nodes, those of D and C. That shows how far ahead in the order jobs must give way: up to C.
    As in ``Plan``, the second round then takes the first nodes that have room without C and D, whichever of those is the cheapest.
    """
    cdef Py_ssize_t unit = self.jobs.first_pod_J[rank.job]
    if self.jobs.state_P[unit] == SUBMITTED or (self.refused and unit in self.refused):
        return LEFT_OUT
    cdef UnitRequest request = self.resources.request_like(unit, unit)
    self.saved_work += request.partition.row_count // ROWS_PER_WORK
    # A gang that has failed may still have had room for some of its Pods.
    cdef bint needs_gain = has_failed and request.count == 1
    cdef list rows = claim_nodes(self, &request, rank, NULL, needs_gain)
    if len(rows) < request.count:
        give_back(self, &request, rows)
        note_misfit(self, rank.job)
        return NO_ROOM
    cdef Vacancy dearest = self.index.best  # that of the last Pod
    if request.count > 1 and dearest.displaced_count:
        self.resources.shortcuts.displacing_gangs += 1
        give_back(self, &request, rows)
        rows = claim_nodes(self, &request, rank, &dearest.displaced, needs_gain=False)
    self.starts.append((unit, rows))
    return STARTS


cdef list claim_nodes(SparsePlan self, const UnitRequest *request, Ranked rank, const Ranked *good_enough, bint needs_gain):
    """Give one Pod after another the room that the index finds, and return the rows of those that have got some.

    ``good_enough`` is as in ``ResidentIndex.find``. ``needs_gain`` says that only the gained rows of ``lasting`` can have room.
    """
    cdef const Vacancy *vacancy = &self.index.best
    cdef const int64_t *room_C
    cdef Ranked resident
    cdef list rows = []
    while len(rows) < request.count:
        if needs_gain and self.lasting.gained_count <= VISITED_ROWS_MAX:
            self.resources.shortcuts.searched_gains += 1
            self.index.find_among(request, rank, self.lasting.row_G, self.lasting.gained_count)
        else:
            self.index.find(request, rank, good_enough)
        if vacancy.row < 0:
            break
        room_C = self.index.room_without(vacancy.row, vacancy.displaced_count)
        self.resources.subtract_pod(change_planned(self, vacancy.row), request, room_C, starts_later=False)
        for resident in self.index.residents_N[vacancy.row].items[: vacancy.displaced_count]:
            insert(&self.displaced, resident)
        rows.append(vacancy.row)
    return rows


cdef inline int give_back(SparsePlan self, const UnitRequest *request, list rows) except -1:
    """Undo the claims of a gang, which shares no GPUs. The jobs that it has displaced will turn out to have their room."""
    cdef Py_ssize_t row
    for row in rows:
        add_scaled(change_planned(self, row), request.amounts, 1, self.resources.resource_count)
    return 0


# ---- misfits ---------------------------------------------------------------------------------------------------------------------
# A later job has less room to choose from. So it needs no search if it is at least as large as a job that has not fitted.

cdef inline bint is_no_larger(SparsePlan self, Py_ssize_t job, Py_ssize_t other) noexcept:
    cdef const int64_t *size = &self.order.job_filter.size_JX[job, <int> POD_COUNT]
    cdef const int64_t *other_size = &self.order.job_filter.size_JX[other, <int> POD_COUNT]
    return is_within(size, other_size, self.order.job_filter.size_width - <int> POD_COUNT)


cdef inline bint is_misfit(SparsePlan self, Py_ssize_t job) noexcept:
    cdef const SmallestMisfits *misfits = &self.misfits_M[self.resources.mask_J[job]]
    cdef Py_ssize_t position
    if misfits.plan_number == self.number:
        for position in range(misfits.count):
            if is_no_larger(self, misfits.jobs[position], job):
                return True
    return False


cdef void note_misfit(SparsePlan self, Py_ssize_t job) noexcept:
    cdef SmallestMisfits *misfits = &self.misfits_M[self.resources.mask_J[job]]
    cdef Py_ssize_t position, kept_count = 0
    for position in range(misfits.count if misfits.plan_number == self.number else 0):
        if kept_count < MISFITS_MAX - 1 and not is_no_larger(self, job, misfits.jobs[position]):
            misfits.jobs[kept_count] = misfits.jobs[position]
            kept_count += 1
    misfits.jobs[kept_count] = job
    misfits.count = kept_count + 1
    misfits.plan_number = self.number
