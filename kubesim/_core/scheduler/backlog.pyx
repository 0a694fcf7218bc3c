"""The Pods that the backlog screen holds, and the search for the first one whose requests fit on a node that changed.

A slot is one Pod: its class, its nominated row, its W requests, and how many copies of it must fit (a gang). A class has a mask of rows
(bytes; None lets its Pods pass always) and selects a plane of the room. A sequence of slots is a treap, named by its root. Each subtree
knows its smallest requests, so a search skips those that fit on no changed row, and cutting and joining take O(log n).
The reference is in tests/scheduler/test_backlog_search.py.

Dimension key: S slots, C classes, K changed rows, W resources (see room.pyx).
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.room cimport EXTRA_COLUMNS, GPU_FROM_END, PREEMPTED_PLANE, Rooms, add_demand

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

cdef enum:  # the fields of a slot
    CLASS, NOMINATED_ROW, COPIES, LEFT, RIGHT, LINKS

cdef enum:  # the amounts of a slot: its own requests, and the smallest in its subtree
    OWN, SMALLEST

cdef enum:
    SLOTS_FIRST = 64

RETRY, NO_SLOT = RETRY_CLASS, EMPTY


@cython.final
cdef class Backlog:
    """The slots of one ``Screen``. ``backlog.pxd`` describes the arguments and attributes."""

    def __init__(self, Rooms rooms not None, screen, gpu_plugin):
        table = rooms.table
        self.rooms, self.screen, self.gpu_plugin, self.rows, self.node_log = rooms, screen, gpu_plugin, table.rows, table.node_log
        self.changes = RowChanges(table, (table.node_log, table.pod_log, rooms.nominator.log))
        self.masks_C, self.counts_C, self.plane_C, self.is_local_C = [None], [0], bytearray(1), bytearray(1)
        self.stale, self.shortcuts, self.events, self.free = {}, {}, set(), []
        self.nodes_seen, self.width = -1, EXTRA_COLUMNS
        self.links_S5, self.amounts_S2W = np.zeros((SLOTS_FIRST, LINKS), np.int64), np.zeros((SLOTS_FIRST, 2, self.width), np.int64)
        self.changed_K, self.largest_W = np.zeros(0, np.int64), np.zeros(self.width, np.int64)

    def __len__(self):
        return self.slot_count - len(self.free)

    @property
    def clock(self):
        """Names the state of the nodes that the last ``admit`` or ``cut`` saw."""
        return self.changes.clock

    # ---- slots ---------------------------------------------------------------------------------------------------------------

    cpdef int64_t admit(self, PodInfo pod, tuple rejected_by, int64_t copies) except -2:
        """Give a slot to a Pod that has just failed; NO_SLOT if the screen cannot tell when it is worth another attempt."""
        cdef Facts facts = pod.facts
        if facts.features or pod.uid in self.rooms.nominator or pod.nominated_name():
            return self.screen.admit(pod, rejected_by, copies, None)
        key = (facts.node_rules, facts.scheduler_name, facts.preemption_policy, rejected_by)
        self.refresh()
        number = self.shortcuts.get(key)
        if number is None or facts.demand is None:
            return self.screen.admit(pod, rejected_by, copies, key)
        cdef int64_t gpu_need = self.gpu_need(pod, rejected_by)
        cdef int64_t slot = self.new_slot(facts.demand, copies, gpu_need)
        self.assign(slot, number)
        if facts is self.proved and self.changes.clock == self.proved_at and copies >= self.proved_copies:
            if gpu_need >= self.proved_gpu_need:
                return slot
        self.room = self.rooms.at(facts.priority, None)
        if self.fits_anywhere(slot):
            self.release(slot)
            return self.screen.admit(pod, rejected_by, copies, key) if self.rooms.table.index_of_pods.carriers else EMPTY
        self.note_no_room(facts, copies, gpu_need)
        return slot

    cdef int note_no_room(self, Facts facts, int64_t copies, int64_t gpu_need) except -1:
        """Spare ``admit`` its pass over the nodes: it is known that such Pods fit nowhere now."""
        self.changes.follow()
        self.proved, self.proved_at, self.proved_copies, self.proved_gpu_need = facts, self.changes.clock, copies, gpu_need
        return 0

    cpdef int64_t gpu_need(self, PodInfo pod, tuple rejected_by) except -1:
        """Return the thousandths of GPUs that a Pod waits for: 0 unless GpuDevices rejected it."""
        return self.rooms.gpus.need(pod) if self.rooms.gpus is not None and self.gpu_plugin in rejected_by else 0

    cpdef int64_t new_slot(self, Demand demand, int64_t copies, int64_t gpu_need=0) except -1:
        """Return a sequence of one slot of the class RETRY. ``demand`` is what must fit; None for nothing, not even the Pod itself."""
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
        self.amounts_S2W[slot, OWN, self.width - GPU_FROM_END] = gpu_need
        if demand is not None:
            add_demand(&self.amounts_S2W[slot, OWN, 0], self.width, demand, 1)
        self.summarize(slot)
        return slot

    def nominate(self, int64_t slot, int64_t row):
        """Let a slot, which is not yet joined with others, pass whenever this row changes; -1 for none."""
        self.links_S5[slot, NOMINATED_ROW] = row
        self.summarize(slot)

    cpdef int assign(self, int64_t slot, Py_ssize_t number) except -1:
        """Move a slot to a class. With RETRY it passes the next time that it is screened."""
        cdef Py_ssize_t old = self.links_S5[slot, CLASS]
        self.links_S5[slot, CLASS] = number
        self.counts_C[number] += 1
        self.counts_C[old] -= 1
        if old != RETRY_CLASS and not self.counts_C[old]:
            self.screen.drop_class(old)
        return 0

    cpdef int release(self, int64_t slot) except -1:
        """Free a slot that is not joined with others."""
        self.assign(slot, RETRY_CLASS)
        self.counts_C[RETRY_CLASS] -= 1
        self.free.append(slot)
        return 0

    cdef int follow_shape(self) except -1:
        cdef Py_ssize_t width = self.rows.column_count + EXTRA_COLUMNS
        if self.width != width:
            added = [self.width - EXTRA_COLUMNS] * (width - self.width)
            self.amounts_S2W = np.ascontiguousarray(np.insert(np.asarray(self.amounts_S2W), added, 0, axis=2))
            self.width = width
            self.largest_W = np.zeros(self.width, np.int64)
        if self.changed_K.shape[0] != self.rows.count_N.shape[0]:
            self.changed_K = np.zeros(self.rows.count_N.shape[0], np.int64)
        return 0

    cpdef bint wakes(self, event, old, new) except -1:
        """Take in an event that the node table already shows; whether the Pods should be screened again."""
        if self.follows_pods or event[0] == "Node":
            return self.screen.wakes(event, old, new)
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

    def cut(self, int64_t sequence, int64_t priority, int64_t since):
        """Split a sequence at its first Pod that is worth an attempt: (before, slot, after); (sequence, -1, -1) if there is none.

        All its Pods have this priority, and none was worth an attempt at the ``clock`` ``since``.
        """
        slot = self.split(sequence, priority, since)
        return self.before, slot, self.after

    cdef int64_t split(self, int64_t sequence, int64_t priority, int64_t since) except -2:
        """``cut``, with the two sequences in ``before`` and ``after``."""
        cdef int64_t slot = EMPTY
        if sequence != EMPTY:
            self.refresh()
            self.begin_search(priority, since, sequence)
            slot = self.search(sequence)
        if slot == EMPTY:
            self.before, self.after = sequence, EMPTY
        return slot

    # ---- the search ----------------------------------------------------------------------------------------------------------

    cdef int refresh(self) except -1:
        self.changes.follow()
        if self.stale or self.nodes_seen != self.node_log.end + len(self.rooms.pods):  # neither ever falls
            self.nodes_seen = self.node_log.end + len(self.rooms.pods)
            self.screen.refresh()
        return 0

    cdef int begin_search(self, int64_t priority, int64_t since, int64_t sequence) except -1:
        """List the rows that changed and have room for the smallest requests of a sequence."""
        cdef Py_ssize_t column, number, count = 0, row = self.changes.newest
        cdef const int64_t *room
        self.follow_shape()
        self.room = self.rooms.at(priority, None)
        for column in range(self.width):
            self.largest_W[column] = -1
        while row >= 0 and self.changes.changed_at[row] > since:
            self.rooms.update(self.room, row)
            room = &self.room.room_N2W[row, PREEMPTED_PLANE, 0]
            if fits(&self.amounts_S2W[sequence, SMALLEST, 0], room, self.width):
                self.changed_K[count] = row
                count += 1
                for column in range(self.width):
                    self.largest_W[column] = max(self.largest_W[column], room[column])
            row = self.changes.older_N[row]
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
        """Whether a Pod is worth another attempt."""
        cdef Py_ssize_t number = self.links_S5[slot, CLASS]
        cdef int64_t nominated = self.links_S5[slot, NOMINATED_ROW]
        mask = self.masks_C[number]
        if mask is None or (nominated != EMPTY and self.changes.changed_at[nominated] > self.since):
            return True
        if not fits(&self.amounts_S2W[slot, OWN, 0], &self.largest_W[0], self.width):
            return False
        if self.is_local_C[number] and self.searched_masks_C[number] is mask and self.fits_on_changed(slot, mask):
            if self.searched_masks_C is self.masks_C:
                self.searched_masks_C = list(self.masks_C)
            rows = np.sort(self.changed_K[: self.changed_count])
            self.searched_masks_C[number] = self.screen.narrowed(number, mask, rows, self.room.priority)
        return self.fits_on_changed(slot, self.searched_masks_C[number]) and self.all_copies_fit(slot)

    cdef bint fits_on_changed(self, int64_t slot, bytes mask) except -1:
        cdef const char *is_open = open_rows(self, mask)
        cdef int plane = self.plane_C[self.links_S5[slot, CLASS]]
        cdef Py_ssize_t index, row
        for index in range(self.changed_count):
            row = self.changed_K[index]
            if is_open[row] and fits(&self.amounts_S2W[slot, OWN, 0], &self.room.room_N2W[row, plane, 0], self.width):
                return True
        return False

    cdef bint fits_anywhere(self, int64_t slot) except -1:
        """``passes`` as if all rows had changed, for a class without local filters."""
        cdef Py_ssize_t row, number = self.links_S5[slot, CLASS]
        cdef int plane = self.plane_C[number]
        if self.masks_C[number] is None:
            return True
        cdef const char *is_open = open_rows(self, self.masks_C[number])
        for row in range(len(self.rooms.pods)):
            if is_open[row]:
                self.rooms.update(self.room, row)
                if fits(&self.amounts_S2W[slot, OWN, 0], &self.room.room_N2W[row, plane, 0], self.width):
                    return self.all_copies_fit(slot)
        return False

    cdef bint all_copies_fit(self, int64_t slot) except -1:
        """Whether the amounts of all Pods of a gang fit on the open rows, given that one Pod does."""
        cdef int64_t count, missing = self.links_S5[slot, COPIES]
        if missing == 1:
            return True
        cdef Py_ssize_t row, column, number = self.links_S5[slot, CLASS]
        cdef const char *is_open = open_rows(self, self.masks_C[number])
        cdef const int64_t *requests = &self.amounts_S2W[slot, OWN, 0]
        cdef int plane = self.plane_C[number]
        for row in range(len(self.rooms.pods)):
            if is_open[row]:
                self.rooms.update(self.room, row)
                count = missing
                for column in range(self.width):
                    if requests[column] and column != self.width - GPU_FROM_END:
                        count = min(count, self.room.room_N2W[row, plane, column] // requests[column])
                missing -= count
                if not missing:
                    return True
        return False


cdef const char *open_rows(Backlog backlog, bytes mask) except NULL:
    if len(mask) < len(backlog.rooms.pods):
        raise ValueError(f"a mask has {len(mask)} rows; expected {len(backlog.rooms.pods)}")
    return PyBytes_AS_STRING(mask)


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
