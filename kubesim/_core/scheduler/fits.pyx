"""The verdict of the filters and of preemption on every node, for Pods that only node rules, amounts and shared GPUs restrict.

A ``NodeFits`` serves all Pods with one request, and judges again only the rows that changed since its last use. It counts the rows by
reason, so a rejection needs no pass over the nodes. The references are ``Nominations.diagnosis`` and ``DefaultPreemption``.

Dimension key: N rows of the node table (its capacity), W resources (see room.pyx).
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memcmp, memset

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.reprieve cimport Evictable, Measures, Reprieve, is_better
from kubesim._core.scheduler.room cimport FREE_PLANE, GPU_FROM_END, PREEMPTED_PLANE, SLOTS_FROM_END, Room, Rooms
from kubesim._core.scheduler.scan cimport Scan
from kubesim._core.scheduler.verdicts cimport Mask

import numpy as np

cdef extern from *:
    int lowest_bit "__builtin_ctz"(unsigned int) noexcept nogil

cdef uint32_t ONE = 1
cdef uint32_t CLOSED = ONE << CLOSED_BIT, TOO_SMALL = ONE << TOO_SMALL_BIT, CANDIDATE = ONE << CANDIDATE_BIT


@cython.final
cdef class NodeFits(Step):
    """The verdicts for one request. As a step of a cycle, it closes the rejected rows."""

    def __dealloc__(self):
        PyMem_Free(self.measures_N)

    cdef bint serves(self, Mask mask, Demand demand, int64_t priority, int64_t gpu_need, bint preempts) noexcept:
        if mask is not self.mask or priority != self.priority or gpu_need != self.gpu_need or preempts != self.preempts:
            return False
        return demand.size == self.demand.size and not memcmp(demand.columns, self.demand.columns, 2 * demand.size * sizeof(int64_t))

    cdef void reset(self, Mask mask, Demand demand, int64_t priority, int64_t gpu_need, bint preempts) noexcept:
        """Serve another request, in the same memory."""
        self.mask, self.demand, self.priority, self.gpu_need, self.preempts = mask, demand, priority, gpu_need, preempts
        self.judged_at = -1

    # ---- filters -------------------------------------------------------------------------------------------------------------

    cdef int refresh(self, Rooms rooms, Room room) except -1:
        """Judge the rows that changed. The mask must be current."""
        cdef RowChanges changes = rooms.changes
        cdef Py_ssize_t row = changes.newest
        if self.layout != rooms.layout:
            self.allocate(rooms)
        if self.judged_at < 0:
            for row in range(len(rooms.pods)):
                self.judge(rooms, room, row)
        else:
            while row >= 0 and changes.changed_at[row] > self.judged_at:
                self.judge(rooms, room, row)
                row = changes.older_N[row]
        self.judged_at = changes.clock
        return 0

    cdef int allocate(self, Rooms rooms) except -1:
        self.verdict_N = np.full(rooms.capacity, CLOSED, np.uint32)
        self.is_rejected_N = np.ones(rooms.capacity, np.uint8)
        self.is_measured_N = np.zeros(rooms.capacity, np.uint8)
        PyMem_Free(self.measures_N)
        self.measures_N = NULL
        memset(self.counts, 0, sizeof(self.counts))
        self.counts[CLOSED_BIT], self.feasible_count = rooms.capacity, 0
        self.layout, self.judged_at = rooms.layout, -1
        return 0

    cdef int judge(self, Rooms rooms, Room room, Py_ssize_t row) except -1:
        cdef uint32_t verdict = CLOSED, old = self.verdict_N[row]
        if self.mask.allows(row):
            verdict = reasons_on(rooms, room, row, self.demand, self.gpu_need)
            if verdict and self.preempts:
                verdict |= preemption_on(rooms, room, row, self.demand, self.gpu_need)
        self.is_measured_N[row] = False
        cdef uint32_t differing = verdict ^ old
        cdef int bit
        if not differing:
            return 0
        self.verdict_N[row], self.is_rejected_N[row] = verdict, verdict != 0
        self.feasible_count += (verdict == 0) - (old == 0)
        while differing:
            bit = lowest_bit(differing)
            self.counts[bit] += 2 * <Py_ssize_t> (verdict >> bit & 1) - 1
            differing &= differing - 1
        return 0

    cdef int apply(self, Scan scan) except -1:
        scan.kernels.reject(scan.totals.values, self.rejected(scan), scan.size)
        return 0

    cdef const uint8_t *rejected(self, Scan scan) except? NULL:
        scan.expect_rows(self.is_rejected_N.shape[0])
        return &self.is_rejected_N[0]

    # ---- preemption ----------------------------------------------------------------------------------------------------------

    cdef Py_ssize_t resolvable_count(self) noexcept:
        """On how many nodes preemption is tried, for a Pod that fits nowhere."""
        return self.verdict_N.shape[0] - self.counts[CLOSED_BIT] - self.counts[TOO_SMALL_BIT]

    cdef Py_ssize_t resolvable_row(self, Py_ssize_t number) noexcept:
        """The row of one of these nodes, counted from 0."""
        cdef Py_ssize_t row
        for row in range(self.verdict_N.shape[0]):
            number -= not self.verdict_N[row] & (CLOSED | TOO_SMALL)
            if number < 0:
                return row
        return 0

    cdef Py_ssize_t best_candidate(self, Evictable evictable, Room room, Reprieve reprieve, Py_ssize_t start, Py_ssize_t wanted) except -1:
        """Go round from the row ``start`` until there are ``wanted`` candidates, one of them without violations; return the best.

        There must be a candidate. Of equal ones, the lowest row wins.
        """
        cdef list lineups = evictable.below(self.priority)
        cdef Py_ssize_t row = start - 1, best = -1, found = 0, capacity = self.verdict_N.shape[0]
        cdef Measures *measures
        self.forget_measures(evictable)
        while found < self.counts[CANDIDATE_BIT]:
            row = row + 1 if row + 1 < capacity else 0
            if not self.verdict_N[row] & CANDIDATE:
                continue
            measures = &self.measures_N[row]
            if not self.is_measured_N[row]:
                evictable.rooms.update(room, row)
                reprieve.select(evictable.lineup(lineups, row, self.priority), &room.room_N2W[row, PREEMPTED_PLANE, 0], measures, None)
                self.is_measured_N[row] = True
            if best < 0 or is_better(measures, &self.measures_N[best]) or (row < best and not is_better(&self.measures_N[best], measures)):
                best = row
            found += 1
            if found >= wanted and not self.measures_N[best].violations:
                break
        return best

    cdef int forget_measures(self, Evictable evictable) except -1:
        """Drop the measures of the rows whose Lineup changed, as when a Pod started."""
        cdef RowChanges changes = evictable.changes
        cdef Py_ssize_t row = changes.newest
        if not self.measures_N:
            self.measures_N = <Measures *> PyMem_Malloc(self.verdict_N.shape[0] * sizeof(Measures))
            if not self.measures_N:
                raise MemoryError()
        while row >= 0 and changes.changed_at[row] > self.measured_at:
            self.is_measured_N[row] = False
            row = changes.older_N[row]
        self.measured_at = changes.clock
        return 0


cdef inline uint32_t shortages(const int64_t *room_W, Py_ssize_t width, Demand demand) noexcept:
    cdef uint32_t bits = <uint32_t> (room_W[width - SLOTS_FROM_END] < 1) << NO_SLOT_BIT
    cdef Py_ssize_t index
    for index in range(demand.size):
        bits |= <uint32_t> (demand.amounts[index] > room_W[demand.columns[index]]) << index
    return bits


cdef uint32_t reasons_on(Rooms rooms, Room room, Py_ssize_t row, Demand demand, int64_t gpu_need) except? 0xFFFFFFFF:
    """Why a request does not fit on a row, beside the nominated Pods; 0 if it does."""
    rooms.update(room, row)
    cdef const int64_t *free = &room.room_N2W[row, FREE_PLANE, 0]
    cdef uint32_t bits = shortages(free, room.width, demand)
    if bits or not gpu_need:
        return bits
    if free[room.width - GPU_FROM_END] < gpu_need:
        return ONE << NO_GPU_BIT
    cdef list nominated = rooms.nominated_on(row, room.priority)
    if nominated and rooms.gpus.largest_beside(row, [*(<dict> rooms.pods[row]).values(), *nominated]) < gpu_need:
        return ONE << NO_GPU_BIT
    return 0


cdef inline uint32_t preemption_on(Rooms rooms, Room room, Py_ssize_t row, Demand demand, int64_t gpu_need) except? 0xFFFFFFFF:
    """What preemption would achieve on a row that rejects a request."""
    cdef Py_ssize_t index
    for index in range(demand.size):
        if demand.amounts[index] > rooms.rows.allocatable_NR[row, demand.columns[index]]:
            return TOO_SMALL
    if not room.lower_count_N[row]:
        return ONE << NO_VICTIMS_BIT
    cdef uint32_t bits = shortages(&room.room_N2W[row, PREEMPTED_PLANE, 0], room.width, demand)
    if not bits and gpu_need and largest_without_lower(rooms, row, room.priority) < gpu_need:
        bits = ONE << NO_GPU_BIT
    return bits << REASON_BITS if bits else CANDIDATE


cdef int64_t largest_without_lower(Rooms rooms, Py_ssize_t row, int64_t priority) except? -1:
    return rooms.gpus.largest_beside(row, rooms.kept_on(row, priority) + (rooms.nominated_on(row, priority) or []))
