"""Make the plan of a queue that suspends jobs, at a cost that depends on the waiting jobs, and not on the running ones or the nodes.

The reference is plan.pxi; suspending.pyx explains the rules and the terms. A ``Plan`` goes through all running units, but one can become a
victim only if an earlier unit has claimed its room. So this plan goes through the waiting units and the running ones whose room they claim,
and asks a ``ResidentIndex`` for the nodes. Such a displaced unit may still keep running, if a victim before it frees more than was claimed.

A job that finds no room leaves the order for ``BlockedJobs``. Later plans look at it only if it fits on a node that has gained room.

Array suffixes: J jobs, N nodes, C columns of a node, M distinct sets of allowed nodes.
A unit is a gang, or one Pod of any other job. A row is a node's index.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.string cimport memcpy, memset

from kubesim._core.batch.jobs cimport SUBMITTED, WAITING, size_of, unit_count
from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.nodes.fronts cimport is_within
from kubesim._core.batch.nodes.node_resources cimport UnitRequest, add_scaled, holds, is_unequal
from kubesim._core.batch.nodes.summaries cimport POD_COUNT, REQUESTS
from kubesim._core.batch.orders.order cimport Ranked
from kubesim._core.batch.strategy cimport FitTest
from kubesim._core.batch.suspension.residents cimport Vacancy, ahead_of_all, behind_all, insert, is_ahead, ranked_unit

cdef enum:
    ROWS_PER_WORK = 8      # ``Plan`` tests about this many nodes in the time that the index takes for one subtree
    VISITED_ROWS_MAX = 64  # a search of the index is faster than visits to more rows with gains than this; shrinks to 1

cdef enum:  # what a plan does with a unit that needs nodes
    STARTS
    NO_ROOM   # not even with ``BlockedJobs.slack``
    LEFT_OUT  # for any other reason


@cython.final
cdef class SparsePlan:
    """The caller reports new Pods to ``index``, the Pods that go to ``remove_pod``, and each new state of a unit to ``unit_changed``.

    A decision must take no time, and no node may be added. There must be no quotas, no function for the keys, and no checks.
    The speeds and the costs of the replay must be set by now. Unless ``has_fixed_nodes``, nodes may fail, close and open again.
    ``takes_jobs`` says that jobs are submitted during the run.
    """

    def __init__(self, FitTest fit not None, RankedOrder order not None, bint blocking, bint has_fixed_nodes, bint takes_jobs):
        cdef Py_ssize_t job
        self.resources = fit.resources
        self.jobs = fit.resources.jobs
        self.order = order
        self.blocking = blocking
        for job in range(self.jobs.size_J.shape[0]):
            # A trace that has room for gangs has room for independent Pods too.
            self.has_siblings |= (self.jobs.size_J[job] if takes_jobs else unit_count(self.jobs, job)) > 1
        # The key of a job is the mean over its units, so it falls more slowly while some of them wait.
        cdef bint has_other_rates = self.has_siblings or self.jobs.progress.speeds is not None or self.jobs.progress.checkpoint_cost_ns
        self.index = ResidentIndex(self.resources, order, is_steady=has_fixed_nodes and not has_other_rates)
        self.blocked_jobs = BlockedJobs(self.index)
        # If the keys of running jobs grow, time alone gives a waiting job more room. A blocking queue tests only one blocked job anyway.
        self.keeps_blocked = self.index.drift <= 0 and not blocking
        self.layout_version = self.resources.layout_version
        self.stranded_keys = {}
        self.late_jobs = set()
        self.jobs.progress.set_back_jobs = set()
        self.smallest_blocked_M = <SmallestBlocked *> zeroed(self.resources.allowed_MN.shape[0] * sizeof(SmallestBlocked))
        make_room_for_claims(self, pod_count=1)

    def __dealloc__(self):
        PyMem_Free(self.displaced.items)
        PyMem_Free(self.smallest_blocked_M)
        PyMem_Free(self.claims)

    cdef int unit_changed(self, Py_ssize_t unit) except -1:
        """Note that a unit has a new state. The caller then updates the order."""
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        self.blocked_jobs.discard(job)
        if self.jobs.state_P[unit] == WAITING and self.jobs.started_ns_J[job] < 0:
            self.late_jobs.add(job)
        return 0

    cdef void remove_pod(self, Py_ssize_t pod) noexcept:
        """Record that a Pod leaves its node, or will as a victim."""
        self.index.discard(pod)
        self.blocked_jobs.note_gain(self.resources.row_P[pod])

    cdef int begin(self, int64_t now_ns) except -1:
        """Begin a decision, before the order does. Catch up with the jobs that have fallen back in the order, and with the nodes."""
        cdef set set_back_jobs = self.jobs.progress.set_back_jobs
        self.index.now_ns = now_ns
        self.late_jobs.clear()
        if set_back_jobs:
            for job in set_back_jobs:
                note_setback(self, job)
            set_back_jobs.clear()
        if self.layout_version != self.resources.layout_version:  # any node may have gained room
            self.layout_version = self.resources.layout_version
            return_blocked_jobs(self)
        return 0

    cdef int retire(self) except -1:
        """Leave all queued jobs in the order, for ``Plan`` to take over."""
        self.jobs.progress.set_back_jobs = None
        return return_blocked_jobs(self)

    cdef int resume(self) except -1:
        """Between two decisions, take over from ``Plan`` again. The caller takes the running jobs out of the order."""
        cdef Py_ssize_t row, pod
        self.jobs.progress.set_back_jobs = set()
        for row in range(self.index.row_count):
            self.index.residents_N[row].stack.count = 0
        for pod in self.resources.placed_pods():
            self.index.add(pod)
        return 0

    cdef Py_ssize_t make(self, set refused, list starts, list victims) except -2:
        """Fill ``starts`` and ``victims``, and return the first unit that cannot start, or -1. The victims must then be suspended."""
        cdef Ranked waiting
        cdef RankedPod end = behind_all()
        cdef dict stranded_keys = self.stranded_keys
        self.stranded_keys = {}
        starts.clear()
        victims.clear()
        self.refused = refused
        self.starts = starts
        self.victims = victims
        self.first_blocked.unit = -1
        self.failed_job = -1
        self.number += 1
        cdef int64_t work_per_pod = self.resources.width // self.resources.resource_count  # more than 1 if Pods share GPUs
        self.saved_work += self.resources.placed_count * work_per_pod + self.resources.row_count // ROWS_PER_WORK
        for waiting in self.order.ranked[: self.order.ranked_count]:
            if not (self.order.is_resumed and waiting.job in self.late_jobs):
                plan_waiting(self, first_queued(self, waiting), stranded_keys)
        plan_until(self, &end)
        if self.blocked_jobs.count:
            note_blocked(self, first_queued(self, self.blocked_jobs.place_Q[0]))
        self.blocked_jobs.end_plan()
        forget_claims(self)
        starts.reverse()
        return self.first_blocked.unit


cdef int note_setback(SparsePlan self, Py_ssize_t job) except -1:
    """Forget all that rests on the former key of a job that has lost work, or was charged for a restart."""
    cdef Py_ssize_t pod, row, first_pod = self.jobs.first_pod_J[job]
    self.blocked_jobs.discard(job)
    self.order.update(job, self.jobs.queued_J[job] > 0)
    for pod in range(first_pod, first_pod + self.jobs.size_J[job]):
        if (row := self.resources.row_P[pod]) >= 0:
            self.resources.shortcuts.set_back_residents += 1
            self.index.note_change(row)
            self.blocked_jobs.note_gain(row)
    return 0


cdef int return_blocked_jobs(SparsePlan self) except -1:
    """Put the blocked jobs back into the order, and forget where jobs have not fitted."""
    cdef Ranked blocked
    for blocked in self.blocked_jobs.place_Q[: self.blocked_jobs.count]:
        self.order.update(blocked.job, is_member=True)
    self.blocked_jobs.clear()
    self.stranded_keys.clear()
    return 0


cdef inline RankedPod first_queued(SparsePlan self, Ranked place) noexcept:
    """Return the first queued unit of a job that has some."""
    return ranked_unit(place, self.jobs.next_queued(place.job, 0) if self.has_siblings else self.jobs.first_pod_J[place.job])


cdef inline int plan_until(SparsePlan self, const RankedPod *end) except -1:
    """Plan the displaced units and the blocked jobs that are ahead of a unit, in order."""
    cdef bint has_displaced
    while True:
        has_displaced = self.displaced.count and is_ahead(first_displaced(self), end)
        if self.blocked_jobs.count and self.blocked_jobs.advance(&first_displaced(self).place if has_displaced else &end.place):
            plan_blocked_job(self)
        elif has_displaced:
            plan_displaced(self)
        else:
            return 0


cdef inline const RankedPod *first_displaced(SparsePlan self) noexcept:
    return &self.displaced.items[self.displaced.count - 1]


cdef inline void note_blocked(SparsePlan self, RankedPod blocked) noexcept:
    if self.first_blocked.unit < 0 or is_ahead(&blocked, &self.first_blocked):
        self.first_blocked = blocked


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
            self.blocked_jobs.note_gain(row)  # the scheduler may choose another node
    for unit in self.victims:
        for pod in range(unit, unit + size_of(self.jobs, unit)):
            if (row := self.resources.row_P[pod]) >= 0:
                memset(change_planned(self, row), 0, row_bytes)
    return 0


# ---- running units ---------------------------------------------------------------------------------------------------------------

cdef int plan_displaced(SparsePlan self) except -1:
    """Let the first displaced unit keep running, or make it a victim, which may start on other nodes."""
    cdef RankedPod displaced = first_displaced(self)[0]
    while self.displaced.count and first_displaced(self).unit == displaced.unit:
        self.displaced.count -= 1
    cdef Py_ssize_t pod, row, end = displaced.unit + size_of(self.jobs, displaced.unit)
    for pod in range(displaced.unit, end):
        if has_lost_room(self, pod, &displaced):
            break
    else:
        self.resources.shortcuts.spared_jobs += 1
        return 0
    for pod in range(displaced.unit, end):
        if (row := self.resources.row_P[pod]) >= 0:
            self.remove_pod(pod)
            add_scaled(change_planned(self, row), self.resources.usage_of(pod), 1, self.resources.width)
    self.resources.shortcuts.indexed_victims += 1
    self.victims.append(displaced.unit)
    cdef bint is_stranded = plan_start(self, displaced, has_failed=False) == NO_ROOM
    if is_stranded and self.keeps_blocked and unit_count(self.jobs, displaced.place.job) == 1:
        self.stranded_keys[displaced.place.job] = displaced.place.key
    return 0


cdef inline bint has_lost_room(SparsePlan self, Py_ssize_t pod, const RankedPod *displaced) except -1:
    """Return whether something that a Pod of a displaced unit uses is overdrawn on its node, even without the units behind its own."""
    cdef Py_ssize_t column, row = self.resources.row_P[pod]
    if row < 0 or self.resources.is_closed(row):
        return False
    cdef const int64_t *room_C = self.index.room_for(row, displaced)
    cdef const int64_t *used_C = self.resources.usage_of(pod)
    for column in range(self.resources.width):
        if room_C[column] < 0 and used_C[column]:
            return True
    return False


# ---- starts ----------------------------------------------------------------------------------------------------------------------

cdef inline int plan_waiting(SparsePlan self, RankedPod first, dict stranded_keys) except -1:
    """Plan a job of the order, from its first queued unit on. If that has no room, move the job to ``blocked_jobs``."""
    cdef Py_ssize_t job = first.place.job
    plan_until(self, &first)
    # A suspension can change a job's key, and only an earlier place in the order could give it more room.
    stranded_key = stranded_keys.get(job) if stranded_keys else None
    cdef bint has_failed = stranded_key is not None and first.place.key >= <double> stranded_key
    if plan_start(self, first, has_failed) != NO_ROOM:
        return plan_siblings(self, first)
    if self.keeps_blocked and not self.jobs.active_J[job]:  # otherwise its key changes
        self.resources.shortcuts.kept_blocked_jobs += 1
        self.blocked_jobs.insert(first.place)
        self.order.update(job, is_member=False)
    return 0


cdef int plan_blocked_job(SparsePlan self) except -1:
    """Plan the blocked job at the cursor. Unless it still has no room, it returns to the order."""
    cdef RankedPod first = first_queued(self, self.blocked_jobs.place_Q[self.blocked_jobs.cursor])
    if plan_start(self, first, has_failed=True) == NO_ROOM:
        self.blocked_jobs.cursor += 1
        return 0
    self.resources.shortcuts.unblocked_jobs += 1
    self.blocked_jobs.remove_at(self.blocked_jobs.cursor)
    self.order.update(first.place.job, is_member=True)
    return plan_siblings(self, first)


cdef int plan_siblings(SparsePlan self, RankedPod first) except -1:
    """Plan the queued units of a job that come after its first, until one does not fit."""
    cdef Py_ssize_t unit = first.unit, job = first.place.job
    cdef RankedPod sibling
    if not self.has_siblings or unit_count(self.jobs, job) == 1:
        return 0
    while not is_ruled_out(self, job) and (unit := self.jobs.next_queued(job, unit + 1)) >= 0:
        self.resources.shortcuts.planned_siblings += 1
        sibling = ranked_unit(first.place, unit)
        plan_until(self, &sibling)
        plan_start(self, sibling, has_failed=False)
    return 0


cdef inline bint is_ruled_out(SparsePlan self, Py_ssize_t job) noexcept:
    """Return whether an earlier unit that cannot start keeps the units of a job from starting."""
    return self.first_blocked.unit >= 0 and (self.blocking or job == self.failed_job)


cdef inline int plan_start(SparsePlan self, RankedPod claimant, bint has_failed) except -1:
    """Return STARTS, NO_ROOM or LEFT_OUT for a unit that waits or has just lost its nodes.

    ``has_failed`` says that it had no room in the last plan.
    """
    if is_ruled_out(self, claimant.place.job):
        return LEFT_OUT
    if self.first_blocked.unit >= 0 and exceeds_blocked_job(self, claimant.place.job):
        self.failed_job = claimant.place.job
        return NO_ROOM
    cdef int outcome = try_start(self, claimant, has_failed)
    if outcome != STARTS:
        note_blocked(self, claimant)
    return outcome


cdef int try_start(SparsePlan self, RankedPod claimant, bint has_failed) except -1:
    """Claim nodes for all Pods of a unit, or for none.

    A gang takes two passes. For example, the order is A, B, C, D, and the gang A needs two whole nodes. B, C and D fill one node each. The
    first pass takes the nodes of the least important jobs, D and C. That shows how far ahead in the order units must give way: up to C. As
    in ``Plan``, the second pass then takes the first nodes that have room without C and D. If the gang's Pods differ in size, the first
    pass counts with the smallest, and so more units may have to give way.
    """
    cdef Py_ssize_t unit = claimant.unit, job = claimant.place.job
    if self.jobs.state_P[unit] == SUBMITTED or (self.refused and unit in self.refused):
        return LEFT_OUT
    cdef UnitRequest request = self.resources.minimum_request(unit)
    if request.count > 1:
        make_room_for_claims(self, request.count)
    self.saved_work += request.partition.row_count // ROWS_PER_WORK
    # A gang that has failed may still have had room for some of its Pods.
    cdef bint needs_gain = has_failed and request.count == 1
    # The search displaces the least important Pods first. So the slack changes its result only if the unit has no room without it.
    cdef RankedPod with_slack = claimant
    with_slack.place.key -= self.blocked_jobs.slack
    cdef list rows = claim_nodes(self, &request, with_slack, NULL, needs_gain)
    cdef Vacancy last_vacancy = self.index.best  # that of the last Pod
    if len(rows) < request.count or not is_ahead(&claimant, &last_vacancy.displaced):
        give_back(self, rows)
        self.failed_job = job
        if len(rows) < request.count:
            note_no_room(self, job, &request)
            return NO_ROOM
        self.resources.shortcuts.nearly_fitting_jobs += 1
        return LEFT_OUT
    if is_unequal(self.resources, unit, &request):
        give_back(self, rows)
        rows = claim_packed(self, &request, claimant, first_displaced=last_vacancy.displaced)
        if not rows:
            return LEFT_OUT
    elif request.count > 1 and last_vacancy.displaced_count:
        self.resources.shortcuts.displacing_gangs += 1
        give_back(self, rows)
        rows = claim_nodes(self, &request, claimant, &last_vacancy.displaced, needs_gain=False)
    displace(self, rows)
    self.starts.append((unit, rows))
    return STARTS


cdef inline int make_room_for_claims(SparsePlan self, Py_ssize_t pod_count) except -1:
    self.claims = <int64_t *> reallocate(self.claims, pod_count * (1 + self.resources.width) * sizeof(int64_t))
    return 0


cdef inline int64_t *claim_at(SparsePlan self, Py_ssize_t position) noexcept:
    """Return the record of a Pod of the last ``claim_nodes``: how many residents it displaces, and then what was planned on its node."""
    return self.claims + position * (1 + self.resources.width)


cdef list claim_nodes(SparsePlan self, const UnitRequest *request, RankedPod claimant, const RankedPod *good_enough, bint needs_gain):
    """Give one Pod after another the room that the index finds, and return the rows of those that have got some.

    ``good_enough`` is as in ``ResidentIndex.find``. ``needs_gain`` says that only the rows that have gained room can take a Pod.
    """
    cdef const Vacancy *vacancy = &self.index.best
    cdef Py_ssize_t displaced_count
    cdef int64_t *claim
    cdef int64_t *planned_C
    cdef list rows = []
    while len(rows) < request.count:
        if needs_gain and self.blocked_jobs.gained_count <= VISITED_ROWS_MAX:
            self.resources.shortcuts.searched_gains += 1
            self.index.find_among(request, claimant, self.blocked_jobs.row_G, self.blocked_jobs.gained_count)
        else:
            self.index.find(request, claimant, good_enough)
        if vacancy.row < 0:
            break
        displaced_count = vacancy.displaced_count
        if request.gpu_milli:  # ``Plan`` chooses among the GPUs of all units that may give way, and not only of those that must
            displaced_count = self.index.count_from(vacancy.row, &vacancy.displaced if good_enough == NULL else good_enough)
        planned_C = change_planned(self, vacancy.row)
        claim = claim_at(self, len(rows))
        claim[0] = displaced_count
        memcpy(claim + 1, planned_C, self.resources.width * sizeof(int64_t))
        self.resources.subtract_pod(planned_C, request, self.index.room_without(vacancy.row, displaced_count), starts_later=False)
        rows.append(vacancy.row)
    return rows


cdef list claim_packed(SparsePlan self, const UnitRequest *lower, RankedPod claimant, RankedPod first_displaced):
    """As ``claim_nodes``, for a gang of unequal Pods: all or none. At least the residents from ``first_displaced`` on give way."""
    cdef NodeResources resources = self.resources
    cdef int64_t *room_NC = &resources.scratch_NC[0, 0]
    cdef RankedPod next_displaced
    read_rooms(self, lower, &claimant, room_NC)
    if not holds(resources, room_NC, claimant.unit, lower):  # even if all later units give way
        return []
    while True:
        next_displaced = read_rooms(self, lower, &first_displaced, room_NC)
        if holds(resources, room_NC, claimant.unit, lower):
            break
        first_displaced = next_displaced

    cdef list rows = resources.pack(room_NC, claimant.unit, lower)
    cdef Py_ssize_t position, row
    cdef UnitRequest request
    cdef int64_t *room_C
    for position, row in enumerate(rows):
        request = resources.request_like(claimant.unit, claimant.unit + position)
        room_C = room_NC + row * resources.width
        claim_at(self, position)[0] = self.index.count_from(row, &first_displaced)
        resources.subtract_pod(change_planned(self, row), &request, room_C, starts_later=False)
        resources.subtract_pod(room_C, &request, room_C, starts_later=False)
    resources.shortcuts.packed_gangs += 1
    return rows


cdef RankedPod read_rooms(SparsePlan self, const UnitRequest *request, const RankedPod *first_displaced, int64_t *room_NC) except *:
    """Write the room of each node of a request if the residents from one on give way. Return the last resident that stays."""
    cdef RankedPod last_staying = ahead_of_all()
    cdef Py_ssize_t row, displaced_count, width = self.resources.width
    cdef const RankedStack *residents
    for row in request.partition.rows[: request.partition.row_count]:
        displaced_count = self.index.count_from(row, first_displaced)
        memcpy(room_NC + row * width, self.index.room_without(row, displaced_count), width * sizeof(int64_t))
        residents = self.index.residents_of(row)
        if displaced_count < residents.count and is_ahead(&last_staying, &residents.items[displaced_count]):
            last_staying = residents.items[displaced_count]
    return last_staying


cdef inline int give_back(SparsePlan self, list rows) except -1:
    """Undo the last ``claim_nodes``, which has returned these rows."""
    cdef Py_ssize_t position
    for position in reversed(range(len(rows))):
        memcpy(change_planned(self, rows[position]), claim_at(self, position) + 1, self.resources.width * sizeof(int64_t))
    return 0


cdef inline int displace(SparsePlan self, list rows) except -1:
    """List the Pods whose room the last ``claim_nodes`` has taken, which has returned these rows."""
    cdef Py_ssize_t position, row
    cdef RankedPod resident
    for position, row in enumerate(rows):
        for resident in self.index.residents_N[row].stack.items[: claim_at(self, position)[0]]:
            insert(&self.displaced, resident)
    return 0


# ---- blocked jobs ----------------------------------------------------------------------------------------------------------------
# A later job has less room to choose from. So it needs no search if it is at least as large as a job that has not fitted.

cdef inline bint is_no_larger(SparsePlan self, Py_ssize_t job, Py_ssize_t other) noexcept:
    cdef const int64_t *size = &self.order.job_filter.size_JX[job, <int> POD_COUNT]
    cdef const int64_t *other_size = &self.order.job_filter.size_JX[other, <int> POD_COUNT]
    return is_within(size, other_size, self.order.job_filter.size_width - <int> POD_COUNT)


cdef inline bint exceeds_blocked_job(SparsePlan self, Py_ssize_t job) noexcept:
    cdef const SmallestBlocked *smallest = &self.smallest_blocked_M[self.resources.mask_J[job]]
    cdef Py_ssize_t position
    if smallest.plan_number == self.number:
        for position in range(smallest.count):
            if is_no_larger(self, smallest.jobs[position], job):
                return True
    return False


cdef void note_no_room(SparsePlan self, Py_ssize_t job, const UnitRequest *request) noexcept:
    """Record that a job's request has not fitted, unless that is larger than the job's size, which is that of its smallest Pod."""
    if not is_within(request.amounts, &self.order.job_filter.size_JX[job, <int> REQUESTS], self.resources.resource_count):
        return
    cdef SmallestBlocked *smallest = &self.smallest_blocked_M[self.resources.mask_J[job]]
    cdef Py_ssize_t position, kept_count = 0
    for position in range(smallest.count if smallest.plan_number == self.number else 0):
        if kept_count < BLOCKED_MAX - 1 and not is_no_larger(self, job, smallest.jobs[position]):
            smallest.jobs[kept_count] = smallest.jobs[position]
            kept_count += 1
    smallest.jobs[kept_count] = job
    smallest.count = kept_count + 1
    smallest.plan_number = self.number
