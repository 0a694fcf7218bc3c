"""Find the first unschedulable Pod that is worth retrying, so that the scheduling queue can skip attempts that would certainly fail.

A Pod that fitted nowhere can fit only on a node that has changed since. If Pods that request 8, 6, 2 and 4 CPUs wait in that order, and
3 CPUs become free on one node, ``cut`` returns the third Pod, and the lists of the Pods before and after it. This works as follows:

1. ``admit`` stores a Pod's requests in a numbered record, its *slot*. It also assigns the Pod to a *class* of Pods that are allowed on the
   same nodes. The Python object ``self.screen`` runs the filter plugins to compute each class's *mask* of allowed nodes.
2. ``joined`` concatenates slots into a *sequence*. This list is stored as a tree (slots.pyx), and identified by its root.
3. ``cut`` searches a sequence in order. Each subtree stores its minimum requests, and is skipped if even those fit on no changed node.
   It also stores the set of its classes, by which the search finds the Pods that must be retried whatever they request.
   Where the minimum is too loose, the subtree gets a *frontier* of several *bounds* (frontiers.pyx, backlog_bounds.pxi).

A class's *plane* says which resources its Pods can use: the free ones (FREE_PLANE), or also those of lower-priority Pods (PREEMPTED_PLANE).
A class is *local* if its mask omits some filters, which then run during the search. A gang that is more than copies of one Pod has a slot
in GANG_CLASS, for which its ``WaitingGang`` (gang_room.pyx) decides.

Array suffixes give the shape: S slots, F fields, C classes, N rows, K changed rows, and W resource columns, of which the last two are GPUs
and the number of Pods. The reference implementation is in tests/scheduler/test_backlog_search.py.
"""

cimport cython
from libc.math cimport INFINITY
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.frontiers cimport Bound, Frontier, amounts_of, has_bounds
from kubesim._core.scheduler.limits cimport ports_conflict
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.availability cimport EXTRA_COLUMNS, GPU_FROM_END, PREEMPTED_PLANE, AvailabilityCache, add_demand
from kubesim._core.scheduler.gang_room cimport UNLIMITED, WaitingGang, are_ports_free, checked_mask, copies_that_fit, is_refused
from kubesim._core.scheduler.slots cimport CLASS, COPIES, EMPTY, LEFT, NOMINATED_ROW, REQUESTS, RIGHT, SHARED_BIT, SUBTREE_CLASSES
from kubesim._core.scheduler.slots cimport SUBTREE_MIN, Slots, class_bit, fits, subtree_of

import numpy as np

cdef extern from *:
    int lowest_bit "__builtin_ctzll"(unsigned long long) noexcept nogil
    void prefetch "__builtin_prefetch"(const void *address) noexcept nogil

cdef enum:
    MANY_ROWS = 16  # after a search that found more changed rows, the next one first tries to do without collecting them; shrinks to 1

RETRY, GANGS, NO_SLOT, WHOLE_GANG = RETRY_CLASS, GANG_CLASS, EMPTY, ALL_MEMBERS  # the names under which Python code imports these constants

include "backlog_bounds.pxi"


@cython.final
cdef class Backlog(Slots):
    """The unschedulable Pods of one scheduler, as slots. ``backlog.pxd`` describes the attributes.

    ``EMPTY`` (-1) stands for no slot, no row or the empty sequence. ``RETRY_CLASS`` is the class whose Pods are retried unconditionally.

    Args:
        availability: The resources that are available on each node to Pods of each priority.
        screen: The ``BacklogScreen``, which assigns Pods to classes and computes the masks.
        gpu_plugin: The name of the filter plugin that checks GPUs.
    """

    def __init__(self, AvailabilityCache availability not None, screen, gpu_plugin):
        Slots.__init__(self, EXTRA_COLUMNS)
        table = availability.table
        self.availability, self.screen, self.gpu_plugin = availability, screen, gpu_plugin
        self.rows, self.node_log = table.rows, table.node_log
        self.changes = RowChanges(table, (table.node_log, table.pod_log, availability.nominator.log))
        # At first, the only classes are RETRY_CLASS and GANG_CLASS.
        self.masks_C = [None, None]
        self.counts_C = [0, 0]
        self.plane_C = bytearray(2)
        self.is_local_C = bytearray(2)
        self.gangs, self.on_release = {}, {}
        self.ports_by_class = {}
        self.stale = {}
        self.shortcuts = {}
        self.events = set()
        self.nominated_by_row = {}
        self.nodes_version = -1
        self.changed_rows_K, self.max_available_W = np.zeros(0, np.int64), np.zeros(self.width, np.int64)
        self.bound_W = np.zeros(self.width, np.int64)

    @property
    def clock(self):
        """The logical time of the node changes that the last ``admit`` or ``cut`` saw. ``cut`` takes it as ``since``."""
        return self.changes.clock

    # ---- slots ---------------------------------------------------------------------------------------------------------------

    cpdef int64_t admit(self, PodInfo pod, tuple rejected_by, int64_t copies) except -2:
        """Create a slot for a Pod that has just failed to schedule, and return it.

        ``rejected_by`` names the plugins that rejected the Pod. ``copies`` is how many such Pods must fit, which exceeds 1 for a gang,
        or ALL_MEMBERS. Return EMPTY if the backlog cannot determine when the Pod is worth retrying.

        This is the fast path for Pods whose class is cached in ``shortcuts``. All other Pods go to ``BacklogScreen.admit``.
        """
        cdef Facts facts = pod.facts  # the parsed spec; ``features`` is nonzero if it uses topology spread, Pod affinity or the like
        if facts.features or copies == ALL_MEMBERS or pod.uid in self.availability.nominator or pod.nominated_name():
            return self.screen.admit(pod, rejected_by, copies, None)  # no key: this Pod's class must not be cached
        key = (facts.node_rules, facts.scheduler_name, facts.priority, facts.preemption_policy, rejected_by)
        self.refresh()
        class_index = self.shortcuts.get(key)
        if class_index is None or facts.demand is None:
            return self.screen.admit(pod, rejected_by, copies, key)
        cdef int64_t gpu_need = self.gpu_need(pod, rejected_by)
        cdef int64_t slot = self.new_slot(facts.demand, copies, gpu_need)
        self.assign(slot, class_index)
        # The slot is valid only if the requests and the mask explain the failure, so check that the Pod really fits nowhere.
        if is_known_not_to_fit(self, facts, copies, gpu_need):
            return slot
        self.available = self.availability.for_priority(facts.priority, uid=None)
        if self.fits_anywhere(slot):
            self.release(slot)
            if facts.group or self.availability.table.index_of_pods.counts_by_term:  # other Pods may explain the failure
                return self.screen.admit(pod, rejected_by, copies, key)
            return EMPTY
        self.record_no_fit(facts, copies, gpu_need)
        return slot

    cdef int record_no_fit(self, Facts facts, int64_t copies, int64_t gpu_need) except -1:
        """Record that such a request fits on no node now, so that ``admit`` can skip its pass over the nodes."""
        self.changes.read_logs()
        self.no_fit_at = self.changes.clock
        self.no_fit_facts, self.no_fit_copies, self.no_fit_gpu_need = facts, copies, gpu_need
        return 0

    cpdef int64_t gpu_need(self, PodInfo pod, tuple rejected_by) except -1:
        """Return the thousandths of GPUs that a Pod waits for: 0 unless GpuDevices rejected it."""
        return self.availability.gpus.need(pod) if self.availability.gpus is not None and self.gpu_plugin in rejected_by else 0

    cpdef int64_t new_slot(self, Demand demand, int64_t copies, int64_t gpu_need=0) except -1:
        """Return a new slot of RETRY_CLASS, whose Pods the next search retries unconditionally.

        ``demand`` has the requests that must fit. With None, not even the node's limit on the number of Pods is checked.
        """
        self.resize_to_table()
        cdef int64_t slot = self.allocate()
        self.fields_SF[slot, CLASS], self.fields_SF[slot, COPIES] = RETRY_CLASS, copies
        self.counts_C[RETRY_CLASS] += 1
        self.amounts_S2W[slot, REQUESTS, self.width - GPU_FROM_END] = gpu_need  # the GPU column is the last but one
        if demand is not None:
            add_demand(&self.amounts_S2W[slot, REQUESTS, 0], self.width, demand, sign=1)
        self.update_subtree(slot)
        return slot

    def nominate(self, int64_t slot, int64_t row):
        """Retry the Pod of a slot once ``row`` changes; -1 means no row. Call this at most once for a slot."""
        if row != EMPTY:
            wake_nominated(self)  # so that earlier changes do not count for this Pod
            self.fields_SF[slot, NOMINATED_ROW] = row
            self.nominated_by_row.setdefault(row, []).append(slot)

    def reopen(self, rows):
        """Have the waiting Pods checked again against rows that a mask has gained, at the next cluster event of any kind.

        A spread constraint opens a whole zone at once. That is no reason to retry the Pods that still wait for their victims there.
        """
        wake_nominated(self)
        self.changes.mark(rows)
        self.woken_at = self.opened_at = self.changes.clock
        if not self.nominated_by_row:
            return
        for row in rows:
            for slot in self.nominated_by_row.get(row, ()):
                if fits_beside_residents(self, slot, row):
                    self.assign(slot, RETRY_CLASS)

    cdef object nominated_node(self, int64_t slot):
        """Return the name of the node that ``nominate`` has recorded, or ""."""
        cdef int64_t row = self.fields_SF[slot, NOMINATED_ROW]
        return "" if row == EMPTY else self.availability.names[row]

    cpdef int assign(self, int64_t slot, Py_ssize_t class_index) except -1:
        """Move a slot to a class, and drop its old class if that is now empty. In RETRY_CLASS, the next search returns it."""
        cdef Py_ssize_t old = self.fields_SF[slot, CLASS]
        self.set_class(slot, class_index)
        self.counts_C[class_index] += 1
        self.counts_C[old] -= 1
        if old > GANG_CLASS and not self.counts_C[old]:
            self.screen.drop_class(old)
        return 0

    cpdef int release(self, int64_t slot) except -1:
        """Free a slot that is not joined with others."""
        cdef int64_t row = self.fields_SF[slot, NOMINATED_ROW]
        if row != EMPTY:
            self.nominated_by_row[row].remove(slot)
            if not self.nominated_by_row[row]:
                del self.nominated_by_row[row]
        self.assign(slot, RETRY_CLASS)
        self.counts_C[RETRY_CLASS] -= 1
        self.free_slots.append(slot)
        if self.on_release:
            for callback in self.on_release.pop(slot, ()):
                callback()
        return 0

    cdef int resize_to_table(self) except -1:
        """Grow the arrays if the node table has gained resource columns or rows."""
        cdef Py_ssize_t width = self.rows.column_count + EXTRA_COLUMNS
        if self.width != width:
            # Insert a column of zeros for each new resource, before the columns for GPUs and for the number of Pods.
            self.insert_columns(self.width - EXTRA_COLUMNS, width - self.width)
            self.bound_W = np.zeros(self.width, np.int64)
            self.max_available_W = np.zeros(self.width, np.int64)
        if self.changed_rows_K.shape[0] != self.rows.count_N.shape[0]:
            self.changed_rows_K, self.changed_count = np.zeros(self.rows.count_N.shape[0], np.int64), 0
        return 0

    cpdef bint wakes(self, event, old, new) except -1:
        """Process a cluster event that the node table already reflects. Return whether the Pods should be searched again."""
        resource = (<tuple> event)[0]  # an event is (resource, action)
        if self.depends_on_pods or (resource != "AssignedPod" and resource != "Pod"):
            return self.screen.wakes(event, old, new)
        return event in self.events

    # ---- the search ----------------------------------------------------------------------------------------------------------

    def cut(self, int64_t sequence, int64_t priority, int64_t since):
        """Split a sequence at its first Pod that is worth retrying. Return (before, slot, after), or (sequence, -1, -1) if there is none.

        All Pods of the sequence must have ``priority``, and none of them was worth retrying when ``clock`` had the value ``since``.
        """
        slot = self.split(sequence, priority, since)
        return self.before, slot, self.after

    cdef int64_t split(self, int64_t sequence, int64_t priority, int64_t since) except -2:
        """Like ``cut``, but return only the slot, and store the two sequences in ``self.before`` and ``self.after``.

        ``self.since`` becomes the ``since`` for a search of ``self.after``, which need not examine the same useless rows again.
        """
        cdef int64_t slot = EMPTY
        self.since = since
        if sequence != EMPTY:
            self.refresh()
            wake_nominated(self)
            if self.changed_count > MANY_ROWS:
                slot = self.first_slot(sequence)
                if is_plainly_worth_retrying(self, slot, priority, since):
                    self.before, self.after = EMPTY, self.without_first(sequence)
                    return slot
            self.begin_search(priority, since, sequence)
            slot = self.search(sequence)
        if slot == EMPTY:
            self.before, self.after = sequence, EMPTY
        return slot

    cdef int refresh(self) except -1:
        """Read the change logs, and have the class masks recomputed if a node changed or a mask is stale."""
        self.changes.read_logs()
        # The number of Node changes and the number of rows only grow, so their sum changes whenever either does.
        cdef int64_t nodes_version = self.node_log.end + len(self.availability.pods)
        if self.stale or self.nodes_version != nodes_version:
            self.nodes_version = nodes_version
            self.screen.refresh()
        return 0

    cdef int begin_search(self, int64_t priority, int64_t since, int64_t sequence) except -1:
        """Collect in ``changed_rows_K`` the rows that changed after ``since`` and on which a Pod of the sequence might fit."""
        cdef Py_ssize_t column, count = 0, row = self.changes.newest
        cdef const int64_t *available
        self.resize_to_table()
        self.available = self.availability.for_priority(priority, uid=None)
        for column in range(self.width):
            self.max_available_W[column] = -1
        while row >= 0 and self.changes.changed_at[row] > since:  # the rows are linked from the newest change to the oldest
            self.availability.update(self.available, row)
            available = available_on(self, row, PREEMPTED_PLANE)
            if fits(&self.amounts_S2W[sequence, SUBTREE_MIN, 0], available, self.width) and suits_any_class(self, sequence, row):
                self.changed_rows_K[count] = row
                count += 1
                for column in range(self.width):
                    self.max_available_W[column] = max(self.max_available_W[column], available[column])
            row = self.changes.older_N[row]
        self.since = self.changes.changed_at[self.changed_rows_K[count - 1]] - 1 if count else self.changes.clock
        self.changed_count = count
        self.rejected_slot = EMPTY
        self.frontiers.begin_search()
        self.narrowed_masks_C = self.masks_C
        self.maskless_classes = classes_without_mask(self)
        return 0

    cdef int64_t search(self, int64_t slot) except -2:
        """Return the first slot that is worth retrying in the subtree whose root is ``slot``, or EMPTY.

        If one is found, the subtree is split around it: ``self.before`` and ``self.after`` become the roots of the two remaining parts.
        """
        if slot == EMPTY:
            return EMPTY
        cdef bint can_prune = not self.fields_SF[slot, SUBTREE_CLASSES] & self.maskless_classes
        if can_prune and not self.may_fit(&self.amounts_S2W[slot, SUBTREE_MIN, 0]):
            return EMPTY
        if has_bounds(subtree_of(self, slot)) and not may_any_bound_fit(self, slot):
            return EMPTY
        self.visit_count += 1
        prefetch_summaries(self, self.fields_SF[slot, LEFT])
        prefetch_summaries(self, self.fields_SF[slot, RIGHT])
        cdef int64_t found = self.search(self.fields_SF[slot, LEFT])
        if found != EMPTY:
            # This slot and its right subtree come after the found slot.
            self.fields_SF[slot, LEFT] = self.after
            self.after = slot
        elif self.is_worth_retrying(slot):
            found = slot
            self.before, self.after = self.fields_SF[slot, LEFT], self.fields_SF[slot, RIGHT]
            self.fields_SF[slot, LEFT] = self.fields_SF[slot, RIGHT] = EMPTY
        else:
            found = self.search(self.fields_SF[slot, RIGHT])
            if found == EMPTY:
                if self.frontiers.note_miss(subtree_of(self, slot)):
                    build_frontier(self, slot)
                return EMPTY
            # This slot and its left subtree come before the found slot.
            self.fields_SF[slot, RIGHT] = self.before
            self.before = slot
        self.update_subtree(slot)
        return found

    cdef bint may_fit(self, const int64_t *requests) noexcept:
        """Return whether these requests fit on any row of ``changed_rows_K`` after preemption, ignoring the class masks."""
        cdef Py_ssize_t index
        if fits(requests, &self.max_available_W[0], self.width):
            for index in range(self.changed_count):
                if fits(requests, available_on(self, self.changed_rows_K[index], PREEMPTED_PLANE), self.width):
                    return True
        return False

    cdef bint is_worth_retrying(self, int64_t slot) except -1:
        """Return whether a slot's Pod may fit on a changed row, or its class has no mask."""
        cdef Py_ssize_t class_index = self.fields_SF[slot, CLASS]
        mask = self.masks_C[class_index]
        if class_index == GANG_CLASS:
            return (<WaitingGang?> self.gangs[slot]).may_start(self.available, self.round)
        if mask is None:
            return True
        cdef const int64_t *requests = requests_of(self, slot)
        if not fits(requests, &self.max_available_W[0], self.width) or is_like_rejected(self, slot):
            return False
        # If the class's mask omits some filters, run them on the changed rows: once per search, and only after a Pod's requests fit.
        cdef bint has_pending_filters = self.is_local_C[class_index] != 0 and self.narrowed_masks_C[class_index] is mask
        if has_pending_filters and self.fits_on_changed(requests, class_index, mask):
            if self.narrowed_masks_C is self.masks_C:  # copy on write
                self.narrowed_masks_C = list(self.masks_C)
            rows = np.sort(self.changed_rows_K[: self.changed_count])
            self.narrowed_masks_C[class_index] = self.screen.narrowed(class_index, mask, rows, self.available.priority)
        if has_new_room(self, requests, class_index, self.fields_SF[slot, COPIES]):
            return True
        self.rejected_slot = slot
        return False

    cdef bint fits_on_changed(self, const int64_t *requests, Py_ssize_t class_index, bytes mask) except -1:
        """Return whether requests of a class fit on a changed row that the mask allows."""
        cdef const char *allowed_N = mask_bytes(self, mask)
        cdef int plane = self.plane_C[class_index]
        cdef Py_ssize_t index, row
        for index in range(self.changed_count):
            row = self.changed_rows_K[index]
            if allowed_N[row] and fits(requests, available_on(self, row, plane), self.width):
                if not self.ports_by_class or has_free_ports(self, class_index, row):
                    return True
        return False

    cdef bint fits_anywhere(self, int64_t slot) except -1:
        """Like ``is_worth_retrying``, but examine all rows. The slot's class must not be local, nor have host ports."""
        cdef Py_ssize_t row, class_index = self.fields_SF[slot, CLASS]
        cdef int plane = self.plane_C[class_index]
        if self.masks_C[class_index] is None:
            return True
        cdef const char *allowed_N = mask_bytes(self, self.masks_C[class_index])
        for row in range(len(self.availability.pods)):
            if allowed_N[row]:
                self.availability.update(self.available, row)
                if fits(requests_of(self, slot), available_on(self, row, plane), self.width):
                    return self.all_copies_fit(requests_of(self, slot), class_index, self.fields_SF[slot, COPIES])
        return False

    cdef bint all_copies_fit(self, const int64_t *requests, Py_ssize_t class_index, int64_t wanted) except -1:
        """Return whether the requests of all Pods of a gang fit on the allowed rows, given that those of one Pod do."""
        if wanted == 1:
            return True
        cdef int plane = self.plane_C[class_index]
        cdef bytes mask = self.masks_C[class_index]
        return copies_that_fit(self.availability, self.available, plane, mask, requests, (), UNLIMITED, wanted) == wanted


cdef inline bint has_new_room(Backlog backlog, const int64_t *requests, Py_ssize_t class_index, int64_t copies) except -1:
    """Return whether one Pod of a class fits on a changed row, and all its copies fit somewhere."""
    if not backlog.fits_on_changed(requests, class_index, backlog.narrowed_masks_C[class_index]):
        return False
    return backlog.all_copies_fit(requests, class_index, copies)


cdef bint is_plainly_worth_retrying(Backlog backlog, int64_t slot, int64_t priority, int64_t since) except -1:
    """Return True if a slot has no mask, or is worth retrying by a row that the last search collected. Amortized O(1).

    When many nodes become free at once, one Pod after the other is retried. Collecting the changed rows for each would be quadratic.
    """
    cdef Py_ssize_t row, class_index = backlog.fields_SF[slot, CLASS]
    mask = backlog.masks_C[class_index]
    if mask is None:
        return class_index != GANG_CLASS
    if backlog.is_local_C[class_index] or backlog.fields_SF[slot, COPIES] != 1:
        return False
    backlog.resize_to_table()
    backlog.available = backlog.availability.for_priority(priority, uid=None)
    cdef const char *allowed_N = mask_bytes(backlog, mask)
    cdef int plane = backlog.plane_C[class_index]
    while backlog.changed_count:
        row = backlog.changed_rows_K[backlog.changed_count - 1]
        if allowed_N[row] and backlog.changes.changed_at[row] > since:
            backlog.availability.update(backlog.available, row)
            if fits(requests_of(backlog, slot), available_on(backlog, row, plane), backlog.width):
                if has_free_ports(backlog, class_index, row):
                    return True
        backlog.changed_count -= 1
    return False


cdef inline int wake_nominated(Backlog backlog) except -1:
    """Move to RETRY_CLASS the slots whose nominated row has changed since the last call. O(changed rows)."""
    if backlog.nominated_by_row and backlog.woken_at != backlog.changes.clock:
        for row in backlog.changes.since(backlog.woken_at):
            for slot in backlog.nominated_by_row.get(row, ()):
                backlog.assign(slot, RETRY_CLASS)
    backlog.woken_at = backlog.changes.clock
    return 0


cdef bint fits_beside_residents(Backlog backlog, int64_t slot, Py_ssize_t row) except -1:
    """Return whether the Pods on a row leave a slot's requests and host ports free. Nominated Pods do not count."""
    cdef const int64_t *requests = requests_of(backlog, slot)
    cdef Py_ssize_t column
    cdef PodInfo pod
    for column in range(backlog.width - EXTRA_COLUMNS):
        if requests[column] and requests[column] > backlog.rows.allocatable_NR[row, column] - backlog.rows.used_NR[row, column]:
            return False
    cdef tuple ports = backlog.ports_by_class.get(backlog.fields_SF[slot, CLASS], ())
    return not any([ports_conflict(ports, pod.facts.host_ports) for pod in (<dict> backlog.availability.pods[row]).values()])


cdef bint suits_any_class(Backlog backlog, int64_t sequence, Py_ssize_t row) except -1:
    """Return False if each class of a sequence is kept off a row by its mask, its host ports, or the sequence's minimum requests."""
    cdef int64_t classes = backlog.fields_SF[sequence, SUBTREE_CLASSES]
    cdef const int64_t *requests = &backlog.amounts_S2W[sequence, SUBTREE_MIN, 0]
    cdef Py_ssize_t class_index
    if classes >> SHARED_BIT:
        return True
    while classes:
        class_index = lowest_bit(classes)
        classes &= classes - 1  # clears that bit
        mask = backlog.masks_C[class_index]
        if mask is None or not mask_bytes(backlog, mask)[row]:
            continue
        if fits(requests, available_on(backlog, row, backlog.plane_C[class_index]), backlog.width):
            if not backlog.ports_by_class or has_free_ports(backlog, class_index, row):
                return True
    return False


cdef int64_t classes_without_mask(Backlog backlog) except -1:
    """Return the set of the classes whose Pods may be worth retrying whatever they request."""
    cdef int64_t found = 0
    cdef Py_ssize_t class_index
    for class_index in range(len(backlog.masks_C)):
        if backlog.masks_C[class_index] is None and backlog.counts_C[class_index]:
            found |= class_bit(class_index)
    return found


cdef inline bint is_like_rejected(Backlog backlog, int64_t slot) noexcept:
    """Return whether this search has just found no room for a slot of the same class that requests no more."""
    cdef int64_t other = backlog.rejected_slot
    if other == EMPTY or backlog.fields_SF[other, CLASS] != backlog.fields_SF[slot, CLASS]:
        return False
    if backlog.fields_SF[other, COPIES] > backlog.fields_SF[slot, COPIES]:
        return False
    return fits(requests_of(backlog, other), requests_of(backlog, slot), backlog.width)


cdef bint has_free_ports(Backlog backlog, Py_ssize_t class_index, Py_ssize_t row) except -1:
    cdef tuple ports = backlog.ports_by_class.get(class_index)
    return ports is None or are_ports_free(backlog.availability, backlog.available.priority, backlog.plane_C[class_index], ports, row)


cdef inline void prefetch_summaries(Backlog backlog, int64_t slot) noexcept:
    """The slots of a long queue do not fit in the processor's cache."""
    if slot != EMPTY:
        prefetch(&backlog.fields_SF[slot, SUBTREE_CLASSES])
        prefetch(&backlog.amounts_S2W[slot, SUBTREE_MIN, 0])


cdef inline const int64_t *requests_of(Backlog backlog, int64_t slot) noexcept:
    return &backlog.amounts_S2W[slot, REQUESTS, 0]


cdef inline const int64_t *available_on(Backlog backlog, Py_ssize_t row, int plane) noexcept:
    """Return what a row has free now (FREE_PLANE), or would have free without its Pods of lower priority (PREEMPTED_PLANE)."""
    return &backlog.available.amounts_N2W[row, plane, 0]


cdef inline bint is_known_not_to_fit(Backlog backlog, Facts facts, int64_t copies, int64_t gpu_need) noexcept:
    """Return whether ``record_no_fit`` has recorded an equal or smaller request, and no node has changed since."""
    if facts is not backlog.no_fit_facts or backlog.changes.clock != backlog.no_fit_at:
        return False
    return copies >= backlog.no_fit_copies and gpu_need >= backlog.no_fit_gpu_need


cdef inline const char *mask_bytes(Backlog backlog, bytes mask) except NULL:
    return <const char *> checked_mask(backlog.availability, mask)
