"""Select the victims of a preemption on a node where only amounts decide. The reference is ``dry_runs.try_on_table``.

All Pods of lower priority are taken off the node. Then each is *reprieved*, the most important first, if the preemptor still fits.

Dimension key: K rows, W resources (see room.pyx). Upstream: plugins/defaultpreemption/default_preemption.go (SelectVictimsOnNode).
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from libc.stdint cimport INT64_MIN, int64_t
from libc.string cimport memset

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.placement cimport COLUMNS_MAX, Demand
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.room cimport SLOTS_FROM_END, Rooms, add_demand

import numpy as np

from kubesim._core.support.memo import make_room

cdef enum:  # the numbers of a Pod in a Lineup
    PRIORITY, START, REQUESTS

cdef enum:
    PRIORITIES_MAX = 16
    INSERTION_SORT_MAX = 48

cdef int64_t PRIORITY_OFFSET = 2147483648LL


@cython.final
@cython.no_gc
cdef class Lineup:
    """The Pods below a priority on one node, as they were at one time. A new one replaces it when they change."""

    def __dealloc__(self):
        PyMem_Free(self.numbers)


cdef Lineup new_lineup(list pods, Py_ssize_t width):
    cdef Lineup lineup = Lineup.__new__(Lineup)
    cdef size_t size = len(pods) * (REQUESTS + width) * sizeof(int64_t)
    cdef PodInfo pod
    lineup.pods, lineup.width = pods, width
    lineup.numbers = <int64_t *> PyMem_Malloc(size)
    if not lineup.numbers:
        raise MemoryError()
    cdef int64_t *numbers = <int64_t *> memset(lineup.numbers, 0, size)
    for pod in pods:
        numbers[PRIORITY], numbers[START] = pod.facts.priority, pod.start_number()
        add_demand(numbers + REQUESTS, width, pod.facts.demand, 1)
        numbers += REQUESTS + width
    return lineup


@cython.final
cdef class Evictable:
    """Caches the Lineup of each node for each preemptor's priority.

    Args:
        rooms: The rooms of the node table.
        budgets: The PodDisruptionBudgets, as a ``Budgets``.
    """

    def __init__(self, Rooms rooms not None, budgets):
        self.rooms, self.budgets, self.by_priority = rooms, budgets, {}

    cdef list below(self, int64_t priority):
        """The cache of a priority, for ``lineup``. Call ``Rooms.at`` first."""
        if self.changes is None:
            table = self.rooms.table
            self.changes = RowChanges(table, (table.node_log, table.pod_log, table.start_log, self.rooms.nominator.log))
        self.changes.follow()
        version = self.budgets.version()
        if self.layout != self.rooms.layout or version != self.budgets_version:
            self.layout, self.budgets_version, self.has_budgets = self.rooms.layout, version, self.budgets.exist()
            self.by_priority.clear()
            self.changes.mark_all()
        cdef list lineups = self.by_priority.get(priority)
        if lineups is None:
            make_room(self.by_priority, PRIORITIES_MAX)
            lineups = self.by_priority[priority] = [None] * self.rooms.capacity
        return lineups

    cdef Lineup lineup(self, list lineups, Py_ssize_t row, int64_t priority):
        cdef Lineup lineup = <Lineup> lineups[row]
        cdef Py_ssize_t violating_count = 0
        if lineup is not None and lineup.built_at >= self.changes.changed_at[row]:
            return lineup
        cdef list pods = by_importance((<dict> self.rooms.pods[row]).values(), priority)
        if self.has_budgets:
            pods, violating_count = self.budgets.order(pods)
        lineup = lineups[row] = new_lineup(pods, self.rooms.width)
        lineup.node_name, lineup.row, lineup.priority = self.rooms.names[row], row, priority
        lineup.violating_count, lineup.built_at = violating_count, self.changes.clock
        return lineup

    def lineups(self, int64_t priority, rows):
        """Return the current Lineup of each of these rows. Raises IndexError for a row that is not in use."""
        self.rooms.at(priority, None)
        cdef list lineups = self.below(priority), found = []
        cdef Py_ssize_t row
        for row in rows:
            if not 0 <= row < len(self.rooms.pods):
                raise IndexError(f"row {row} of {len(self.rooms.pods)}")
            found.append(self.lineup(lineups, row, priority))
        return found


@cython.final
cdef class Reprieve:
    """Selects victims for one preemptor. ``gpu_need`` is in thousandths, and 0 unless single GPUs must have room."""

    def __init__(self, Rooms rooms not None, Demand demand not None, int64_t gpu_need=0):
        self.rooms, self.demand, self.gpu_need = rooms, demand, gpu_need

    cdef int select(self, Lineup lineup, const int64_t *room_W, Measures *measures, list victims) except -1:
        """Measure the victims of a node on which the preemptor fits into ``room_W``, and add them to ``victims`` unless it is None."""
        cdef Demand demand = self.demand
        cdef int64_t spare[COLUMNS_MAX]
        cdef int64_t spare_slots = room_W[lineup.width - SLOTS_FROM_END] - 1
        cdef const int64_t *pod = lineup.numbers
        cdef Py_ssize_t index, position
        cdef list kept = self.rooms.kept_on(lineup.row, lineup.priority) if self.gpu_need else None
        for index in range(demand.size):
            spare[index] = room_W[demand.columns[index]] - demand.amounts[index]
        measures[0] = Measures(0, INT64_MIN, 0, 0, 0)
        for position in range(len(lineup.pods)):
            if spare_slots and fits(pod + REQUESTS, demand, spare) and (kept is None or keeps_gpus(self, lineup, position, kept)):
                spare_slots -= 1
                for index in range(demand.size):
                    spare[index] -= pod[REQUESTS + demand.columns[index]]
            else:
                count_victim(measures, pod, position < lineup.violating_count)
                if victims is not None:
                    victims.append(lineup.pods[position])
            pod += REQUESTS + lineup.width
        return 0

    cdef tuple victims_in(self, Lineup lineup, const int64_t *room_W):
        """The victims, the most important first."""
        cdef Measures measures
        cdef list found = []
        self.select(lineup, room_W, &measures, found)
        return tuple(by_importance(found, lineup.priority) if lineup.violating_count else found)

    def victims(self, Lineup lineup not None, const int64_t[::1] room_W not None):
        """Return the victims on a node that ``measure`` found to be a candidate, the most important first."""
        expect_width(lineup, room_W.shape[0])
        return self.victims_in(lineup, &room_W[0])

    def measure(self, list lineups not None, const int64_t[:, :] room_KW not None):
        """Return the five measures of each node, given its room after preemption: int64 (K, 5).

        A count of 0 means that the node is no candidate. Its first measure is then -1 if it has no Pod of lower priority, and else has
        a bit for each amount that would still be lacking.
        """
        cdef Py_ssize_t k
        cdef Lineup lineup
        if room_KW.shape[0] != len(lineups) or room_KW.strides[1] != sizeof(int64_t):
            raise ValueError("room_KW: expected a contiguous row for each lineup")
        measures = np.zeros((len(lineups), sizeof(Measures) // sizeof(int64_t)), np.int64)
        cdef int64_t[:, ::1] measures_K5 = measures
        for k in range(len(lineups)):
            lineup = <Lineup?> lineups[k]
            expect_width(lineup, room_KW.shape[1])
            measures_K5[k, 0] = lacking(self.demand, &room_KW[k, 0], lineup.width) if lineup.pods else -1
            if not measures_K5[k, 0]:
                self.select(lineup, &room_KW[k, 0], <Measures *> &measures_K5[k, 0], None)
        return measures


cdef int expect_width(Lineup lineup, Py_ssize_t width) except -1:
    if lineup.width != width:
        raise ValueError(f"the room has {width} columns; expected {lineup.width}")
    return 0


cdef int64_t lacking(Demand demand, const int64_t *room_W, Py_ssize_t width) noexcept:
    cdef int64_t bits = room_W[width - SLOTS_FROM_END] < 1
    cdef Py_ssize_t index
    for index in range(demand.size):
        bits |= <int64_t> (demand.amounts[index] > room_W[demand.columns[index]]) << (index + 1)
    return bits


cdef inline bint fits(const int64_t *requests_W, Demand demand, const int64_t *spare) noexcept:
    cdef Py_ssize_t index
    for index in range(demand.size):
        if requests_W[demand.columns[index]] > spare[index]:
            return False
    return True


cdef bint keeps_gpus(Reprieve reprieve, Lineup lineup, Py_ssize_t position, list kept) except -1:
    """Whether the preemptor still finds its GPUs with one more Pod beside ``kept``, which then gains that Pod."""
    cdef Rooms rooms = reprieve.rooms
    kept.append(lineup.pods[position])
    cdef list nominated = rooms.nominated_on(lineup.row, lineup.priority)
    if rooms.gpus.largest_beside(lineup.row, kept + nominated if nominated else kept) >= reprieve.gpu_need:
        return True
    kept.pop()
    return False


cdef inline void count_victim(Measures *measures, const int64_t *pod, bint violates) noexcept:
    measures.violations += violates
    measures.priority_sum += pod[PRIORITY] + PRIORITY_OFFSET
    measures.count += 1
    if pod[PRIORITY] > measures.highest or (pod[PRIORITY] == measures.highest and -pod[START] > measures.negated_start):
        measures.highest, measures.negated_start = pod[PRIORITY], -pod[START]


cpdef list by_importance(pods, int64_t priority):
    """Return the Pods below a priority, the more important first: higher priority, then earlier start, then the given order."""
    cdef PodInfo pod
    cdef list lower = [pod for pod in pods if pod.facts.priority < priority]
    cdef Py_ssize_t index, place
    if len(lower) > INSERTION_SORT_MAX:
        lower.sort(key=importance)
        return lower
    for index in range(1, len(lower)):
        pod, place = <PodInfo> lower[index], index
        while place and is_more_important(pod, <PodInfo> lower[place - 1]):
            lower[place] = lower[place - 1]
            place -= 1
        lower[place] = pod
    return lower


def importance(PodInfo pod not None):
    """Return a key that sorts the more important Pod first: higher priority, then earlier start."""
    return -pod.facts.priority, pod.start_number()


cdef inline bint is_more_important(PodInfo one, PodInfo other) except -1:
    if one.facts.priority != other.facts.priority:
        return one.facts.priority > other.facts.priority
    return one.start_number() < other.start_number()
