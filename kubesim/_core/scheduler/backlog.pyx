"""The Pods that the backlog screen holds, and the search for the first one whose requests fit on a node that changed.

A slot is one Pod: its class, its nominated row, its W requests, and how many copies of it must fit (a gang). A class has a mask of rows
(bytes; None lets its Pods pass always) and selects a plane of the room. A sequence of slots is a treap, named by its root. Each subtree
knows its smallest requests, so a search skips those that fit on no changed row, and cutting and joining take O(log n).
The reference is in tests/scheduler/test_backlog_search.py.

Dimension key: S slots, C classes, K changed rows, W resources (see room.pyx).
"""

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.room cimport PREEMPTED_PLANE, Room, RowChanges

import numpy as np

cdef extern from *:
    """
    /* A slot's place in the heap order of its treap: the finaliser of splitmix64. In C because it wraps around on purpose. */
    static inline uint64_t kubesim_weight(uint64_t value) {
        value = (value ^ (value >> 30)) * 0xBF58476D1CE4E5B9u;
        value = (value ^ (value >> 27)) * 0x94D049BB133111EBu;
        return value ^ (value >> 31);
    }
    """
    uint64_t weight "kubesim_weight"(uint64_t value) noexcept nogil

cdef enum:
    CLASS, NOMINATED_ROW, COPIES, LEFT, RIGHT, LINKS

cdef enum:
    OWN, SMALLEST

cdef enum:
    RETRY_CLASS = 0  # has no mask
    SLOTS_FIRST = 64

RETRY, NO_SLOT = RETRY_CLASS, EMPTY


cdef class Backlog:
    """The base of ``Screen``, which keeps the classes and defines the methods whose names begin with an underscore.

    Attributes:
        masks_C, plane_C, counts_C: each class's mask, plane and number of slots.
        is_local_C: whether a class has filters that ``_narrowed`` must apply to its mask.
        stale: not empty while a mask awaits ``_refresh``.
        shortcuts: the class by the key of ``admit``, for Pods that differ only in their requests, all of which must fit.
        events: those that wake the Pods.
        follows_pods: whether a mask depends on other Pods.
    """

    def __init__(self, table, nominator):
        self.table, self.nominator, self.rows, self.node_log = table, nominator, table.rows, table.node_log
        self.changes = RowChanges(table, nominator)
        self.masks_C, self.counts_C, self.plane_C, self.is_local_C = [None], [0], bytearray(1), bytearray(1)
        self.stale, self.shortcuts, self.rooms, self.events, self.free = {}, {}, {}, set(), []
        self.nodes_seen, self.width = -1, 1
        self.links_S5, self.amounts_S2W = np.zeros((SLOTS_FIRST, LINKS), np.int64), np.zeros((SLOTS_FIRST, 2, 1), np.int64)
        self.changed_K, self.largest_W = np.zeros(0, np.int64), np.zeros(1, np.int64)

    def __len__(self):
        return self.slot_count - len(self.free)

    @property
    def clock(self):
        """Names the state of the nodes that the last ``admit`` or ``cut`` saw."""
        return self.changes.clock

    # ---- slots ---------------------------------------------------------------------------------------------------------------

    cpdef int64_t admit(self, PodInfo pod, tuple rejected_by, int64_t copies) except -2:
        """Give a slot to a Pod that has just failed; -1 if the screen cannot tell when it is worth another attempt. O(nodes)."""
        cdef Facts facts = pod.facts
        cdef int64_t slot
        if facts.features or pod.uid in self.nominator or pod.nominated_node:
            return self._admit(pod, rejected_by, copies, None)
        key = (facts.node_rules, facts.scheduler_name, facts.preemption_policy, rejected_by)
        self.refresh()
        number = self.shortcuts.get(key)
        if number is None or facts.demand is None:
            return self._admit(pod, rejected_by, copies, key)
        slot = self.new_slot(facts.demand, copies)
        self.assign(slot, number)
        if facts is not self.proved or self.changes.clock != self.proved_at or copies != self.proved_copies:
            self.begin_search(facts.priority, 0, slot)
            if self.passes(slot):
                self.release(slot)
                return self._admit(pod, rejected_by, copies, key) if self.table.index_of_pods.carriers else EMPTY
            self.proved, self.proved_at, self.proved_copies = facts, self.changes.clock, copies
        return slot

    cpdef int64_t new_slot(self, Demand demand, int64_t copies) except -1:
        """A sequence of one slot of the class RETRY. ``demand`` is what must fit; None for nothing, not even the Pod itself."""
        cdef int64_t slot = self.free.pop() if self.free else self.slot_count
        cdef Py_ssize_t index
        self.follow_shape()
        if slot == self.links_S5.shape[0]:
            self.links_S5 = np.pad(self.links_S5, ((0, slot), (0, 0)))
            self.amounts_S2W = np.pad(self.amounts_S2W, ((0, slot), (0, 0), (0, 0)))
        self.slot_count = max(self.slot_count, slot + 1)
        self.links_S5[slot, CLASS], self.links_S5[slot, COPIES] = RETRY_CLASS, copies
        self.links_S5[slot, NOMINATED_ROW] = self.links_S5[slot, LEFT] = self.links_S5[slot, RIGHT] = EMPTY
        self.counts_C[RETRY_CLASS] += 1
        for index in range(self.width):
            self.amounts_S2W[slot, OWN, index] = 0
        if demand is not None:
            self.amounts_S2W[slot, OWN, self.width - 1] = 1
            for index in range(demand.size):
                self.amounts_S2W[slot, OWN, demand.columns[index]] = demand.amounts[index]
        self.summarize(slot)
        return slot

    def nominate(self, int64_t slot, int64_t row):
        """Let a slot, which is in no longer sequence yet, pass whenever this row changes; -1 for none."""
        self.links_S5[slot, NOMINATED_ROW] = row
        self.summarize(slot)

    cpdef int assign(self, int64_t slot, Py_ssize_t number) except -1:
        """Move a slot to a class. With RETRY it passes the next time that it is screened."""
        cdef Py_ssize_t old = self.links_S5[slot, CLASS]
        self.links_S5[slot, CLASS] = number
        self.counts_C[number] += 1
        self.counts_C[old] -= 1
        if old != RETRY_CLASS and not self.counts_C[old]:
            self._drop_class(old)
        return 0

    cpdef int release(self, int64_t slot) except -1:
        """Free a slot that is in no longer sequence."""
        self.assign(slot, RETRY_CLASS)
        self.counts_C[RETRY_CLASS] -= 1
        self.free.append(slot)
        return 0

    cdef int follow_shape(self) except -1:
        if self.width != self.rows.column_count + 1:
            added = [self.width - 1] * (self.rows.column_count + 1 - self.width)
            self.amounts_S2W = np.ascontiguousarray(np.insert(np.asarray(self.amounts_S2W), added, 0, axis=2))
            self.width = self.rows.column_count + 1
            self.largest_W = np.zeros(self.width, np.int64)
        if self.changed_K.shape[0] != self.rows.count_N.shape[0]:
            self.changed_K = np.zeros(self.rows.count_N.shape[0], np.int64)
        return 0

    cpdef bint wakes(self, event, old, new) except -1:
        """Take in an event that the node table already shows; whether the Pods should be screened again."""
        if self.follows_pods or event[0] == "Node":
            return self._wakes(event, old, new)
        return event in self.events

    # ---- sequences -----------------------------------------------------------------------------------------------------------

    cdef void summarize(self, int64_t slot) noexcept:
        cdef int64_t smallest, left = self.links_S5[slot, LEFT], right = self.links_S5[slot, RIGHT]
        cdef Py_ssize_t column
        for column in range(self.width):
            smallest = self.amounts_S2W[slot, OWN, column] if self.links_S5[slot, NOMINATED_ROW] == EMPTY else 0
            if left != EMPTY:
                smallest = min(smallest, self.amounts_S2W[left, SMALLEST, column])
            if right != EMPTY:
                smallest = min(smallest, self.amounts_S2W[right, SMALLEST, column])
            self.amounts_S2W[slot, SMALLEST, column] = smallest

    cpdef int64_t joined(self, int64_t first, int64_t second) noexcept:
        """One sequence after another."""
        return join(self, first, second)

    def slots(self, int64_t sequence):
        """The slots of a sequence, in order."""
        if sequence == EMPTY:
            return []
        return [*self.slots(self.links_S5[sequence, LEFT]), sequence, *self.slots(self.links_S5[sequence, RIGHT])]

    cpdef tuple cut(self, int64_t sequence, int64_t priority, int64_t since):
        """Split a sequence at its first Pod that is worth an attempt: (before, slot, after); (sequence, -1, -1) if there is none.

        All its Pods have this priority, and none was worth an attempt at the ``clock`` ``since``.
        """
        if sequence == EMPTY:
            return EMPTY, EMPTY, EMPTY
        self.refresh()
        self.begin_search(priority, since, sequence)
        cdef int64_t slot = self.search(sequence)
        if slot == EMPTY:
            return sequence, EMPTY, EMPTY
        return self.before, slot, self.after

    # ---- the search ----------------------------------------------------------------------------------------------------------

    cdef int refresh(self) except -1:
        self.changes.follow()
        if self.stale or self.nodes_seen != self.node_log.end + len(self.table.pods):  # neither ever falls
            self.nodes_seen = self.node_log.end + len(self.table.pods)
            self._refresh()
        return 0

    cdef int begin_search(self, int64_t priority, int64_t since, int64_t sequence) except -1:
        """List the rows that changed and have room for the smallest requests of a sequence."""
        cdef Py_ssize_t row, column, number, count = 0
        cdef const int64_t *changed_at = &self.changes.changed_at[0]
        self.follow_shape()
        self.room = self.rooms.get(priority)
        if self.room is None:
            self.room = self.rooms[priority] = Room(self.table, self.nominator, self.changes, priority)
        self.room.follow_shape()
        for column in range(self.width):
            self.largest_W[column] = -1
        for row in range(len(self.room.pods)):
            if changed_at[row] > since:
                self.room.update(row)
                if not fits(&self.amounts_S2W[sequence, SMALLEST, 0], &self.room.room_N2W[row, PREEMPTED_PLANE, 0], self.width):
                    continue
                self.changed_K[count] = row
                count += 1
                for column in range(self.width):
                    self.largest_W[column] = max(self.largest_W[column], self.room.room_N2W[row, PREEMPTED_PLANE, column])
        self.since, self.changed_count, self.searched_masks_C, self.prunes = since, count, self.masks_C, True
        for number in range(len(self.masks_C)):
            if self.masks_C[number] is None and self.counts_C[number]:
                self.prunes = False
        return 0

    cdef int64_t search(self, int64_t slot) except -2:
        """The first slot of a subtree that passes. If there is one, the subtree is split into ``before``, it and ``after``."""
        if slot == EMPTY or (self.prunes and not self.may_fit(&self.amounts_S2W[slot, SMALLEST, 0])):
            return EMPTY
        cdef int64_t found = self.search(self.links_S5[slot, LEFT])
        if found != EMPTY:
            self.links_S5[slot, LEFT], self.after = self.after, slot
        elif self.passes(slot):
            found, self.before, self.after = slot, self.links_S5[slot, LEFT], self.links_S5[slot, RIGHT]
            self.links_S5[slot, LEFT] = self.links_S5[slot, RIGHT] = EMPTY
        else:
            found = self.search(self.links_S5[slot, RIGHT])
            if found == EMPTY:
                return EMPTY
            self.links_S5[slot, RIGHT], self.before = self.before, slot
        self.summarize(slot)
        return found

    cdef bint may_fit(self, const int64_t *requests) noexcept:
        """Whether any listed row has room for these requests, whatever the class."""
        cdef Py_ssize_t index
        if fits(requests, &self.largest_W[0], self.width):
            for index in range(self.changed_count):
                if fits(requests, &self.room.room_N2W[self.changed_K[index], PREEMPTED_PLANE, 0], self.width):
                    return True
        return False

    cdef bint passes(self, int64_t slot) except -1:
        cdef Py_ssize_t number = self.links_S5[slot, CLASS]
        cdef int64_t nominated = self.links_S5[slot, NOMINATED_ROW], copies = self.links_S5[slot, COPIES]
        cdef int plane = self.plane_C[number]
        mask = self.masks_C[number]
        if mask is None or (nominated != EMPTY and self.changes.changed_at[nominated] > self.since):
            return True
        if not fits(&self.amounts_S2W[slot, OWN, 0], &self.largest_W[0], self.width):
            return False
        if self.is_local_C[number] and self.searched_masks_C[number] is mask and self.copies_on(slot, mask, plane, False):
            if self.searched_masks_C is self.masks_C:
                self.searched_masks_C = list(self.masks_C)
            rows = np.array(self.changed_K[: self.changed_count])
            self.searched_masks_C[number] = self._narrowed(number, mask, rows, self.room.priority)
        if not self.copies_on(slot, self.searched_masks_C[number], plane, False):
            return False
        return copies == 1 or self.copies_on(slot, mask, plane, True) >= copies

    cdef int64_t copies_on(self, int64_t slot, bytes mask, int plane, bint everywhere) except -1:
        """1 if the Pod fits on an open row that changed, else 0; with ``everywhere``, how many copies fit on all open rows."""
        cdef const char *is_open = PyBytes_AS_STRING(mask)
        cdef const int64_t *requests = &self.amounts_S2W[slot, OWN, 0]
        cdef const int64_t *room
        cdef Py_ssize_t index, row, column
        cdef int64_t count, total = 0
        if len(mask) < len(self.room.pods):
            raise ValueError(f"the mask of class {self.links_S5[slot, CLASS]} is too short")
        for index in range(len(self.room.pods) if everywhere else self.changed_count):
            row = index if everywhere else self.changed_K[index]
            if everywhere:
                self.room.update(row)
            room = &self.room.room_N2W[row, plane, 0]
            if is_open[row] and fits(requests, room, self.width):
                if not everywhere:
                    return 1
                count = self.links_S5[slot, COPIES]
                for column in range(self.width):
                    if requests[column]:
                        count = min(count, room[column] // requests[column])
                total += count
        return total


cdef int64_t join(Backlog backlog, int64_t first, int64_t second) noexcept:
    if first == EMPTY or second == EMPTY:
        return max(first, second)
    if weight(first) > weight(second):
        backlog.links_S5[first, RIGHT] = join(backlog, backlog.links_S5[first, RIGHT], second)
        backlog.summarize(first)
        return first
    backlog.links_S5[second, LEFT] = join(backlog, first, backlog.links_S5[second, LEFT])
    backlog.summarize(second)
    return second


cdef inline bint fits(const int64_t *requests, const int64_t *room, Py_ssize_t width) noexcept nogil:
    cdef Py_ssize_t column
    for column in range(width):
        if requests[column] > room[column]:
            return False
    return True
