"""The resources that are available on each node to Pods of a given priority, now and after preemption.

    free             = allocatable - requested - requests of nominated Pods of at least this priority
    after preemption = free + requests of Pods of lower priority

Negative amounts count as 0. The GPU column is an upper bound: it ignores nominated Pods, and is unlimited if any Pod can be preempted.
Each node is a row of the scheduler's node table, and a row is recomputed only when it is read after a change. One cache serves the
compiled scheduling cycle, victim selection and the ``Backlog``, which decides which unschedulable Pods are worth a retry. The reference
implementation is in tests/scheduler/test_backlog_search.py.

The suffix of an array gives its shape: N rows, R resources, and W = R + 2 columns, of which the last two count GPUs and Pods.
``pod.facts`` is a Pod's parsed spec, and its ``demand`` holds the requests.
"""

cimport cython
from libc.stdint cimport INT64_MAX, int64_t
from libc.string cimport memcpy

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.nominator cimport Nominator
from kubesim._core.scheduler.pods cimport PodInfo

import numpy as np

from kubesim._core.api.memo import evict_if_full

cdef enum:
    PRIORITIES_MAX = 64  # the number of priorities whose results are cached; shrinks to 1

# The indexes into the second axis of ``amounts_N2W``, exported for Python code.
FREE, AFTER_PREEMPTION = FREE_PLANE, PREEMPTED_PLANE


@cython.final
cdef class AvailableResources:
    """The resources that are available on each node to the Pods of one priority."""

    def __init__(self, int64_t priority, Py_ssize_t capacity, Py_ssize_t width):
        self.priority, self.width = priority, width
        self.amounts_N2W = np.zeros((capacity, PLANES, width), np.int64)
        self.preemptable_count_N = np.zeros(capacity, np.int32)
        self.computed_at_N = np.zeros(capacity, np.int64)  # on the logical clock of ``AvailabilityCache.changes``


@cython.final
cdef class AvailabilityCache:
    """Caches the ``AvailableResources`` of each priority in use, for one node table and its nominated Pods."""

    def __init__(self, table, Nominator nominator not None):
        self.table, self.nominator = table, nominator
        self.rows, self.pod_accounting, self.pods, self.names = table.rows, table.pod_accounting, table.pods, table.names
        self.by_priority = {}
        # The *requester* is the Pod being scheduled. Its uid and row are recorded only while it is nominated to a node.
        self.requester_row = -1

    cdef AvailableResources for_priority(self, int64_t priority, uid):
        """Return the resources available on each node to Pods of ``priority``. Call ``update`` on a row before reading it.

        The nomination of Pod ``uid``, if given, does not count against it.
        """
        if self.changes is None:  # ``changes`` tracks when the Pods or the nominations of each row last changed
            self.changes = RowChanges(self.table, (self.nominator.log,), tracks_amounts=True)
        self.changes.read_logs()
        if self.requester_uid is not None or (uid is not None and len(self.nominator)):
            self.set_requester(uid)
        if self.gpus is not None:
            self.gpus.sync()
        if self.width != self.rows.column_count + EXTRA_COLUMNS or self.capacity != self.rows.count_N.shape[0]:
            self.width, self.capacity = self.rows.column_count + EXTRA_COLUMNS, self.rows.count_N.shape[0]
            self.layout_version += 1
            self.by_priority.clear()
        cdef AvailableResources available = self.by_priority.get(priority)
        if available is None:
            evict_if_full(self.by_priority, PRIORITIES_MAX)  # evicts the oldest entries if the cache is full
            available = self.by_priority[priority] = AvailableResources(priority, self.capacity, self.width)
        available.has_preemptable_pods = self.pod_accounting.has_pods_below(priority)
        return available

    cdef int set_requester(self, uid) except -1:
        """Set the Pod whose nomination is ignored, and mark the rows that this affects as changed."""
        cdef Py_ssize_t row = -1 if uid is None else self.nominator.row_of_pod(uid)
        if row == self.requester_row and (row < 0 or uid == self.requester_uid):
            return 0
        self.changes.tick()
        if self.requester_row >= 0:
            self.changes.mark_row(self.requester_row)
        if row >= 0:
            self.changes.mark_row(row)
        self.requester_uid = uid if row >= 0 else None
        self.requester_row = row
        return 0

    cdef int compute(self, AvailableResources available, Py_ssize_t row) except -1:
        """Recompute one row of ``available`` by the formulas at the top of this file."""
        cdef Py_ssize_t column, width = self.width
        cdef int64_t *free = &available.amounts_N2W[row, FREE_PLANE, 0]
        cdef int64_t *after_preemption = &available.amounts_N2W[row, PREEMPTED_PLANE, 0]
        cdef const int64_t *sums_W
        cdef int preemptable_count = 0
        cdef PodInfo pod
        available.computed_at_N[row] = self.changes.clock
        for column in range(width - EXTRA_COLUMNS):
            free[column] = self.rows.allocatable_NR[row, column] - self.rows.used_NR[row, column]
        free[width - GPU_FROM_END] = 0 if self.gpus is None else <int64_t> self.gpus.largest_N[row]
        free[width - SLOTS_FROM_END] = self.rows.count_max_N[row] - self.rows.count_N[row]
        for pod in self.nominated_on(row, available.priority) or ():
            add_demand(free, width, pod.facts.demand, sign=-1)
        memcpy(after_preemption, free, width * sizeof(int64_t))
        if available.has_preemptable_pods:
            sums_W = self.pod_accounting.sums_below(available.priority, row)
            preemptable_count = sums_W[0]
            after_preemption[width - SLOTS_FROM_END] += preemptable_count
            for column in range(width - EXTRA_COLUMNS):
                after_preemption[column] += sums_W[1 + column]
        available.preemptable_count_N[row] = preemptable_count
        if preemptable_count:
            after_preemption[width - GPU_FROM_END] = INT64_MAX
        for column in range(PLANES * width):  # also covers ``after_preemption``, which follows ``free`` in memory
            free[column] = max(free[column], 0)
        return 0

    cdef list nominated_on(self, Py_ssize_t row, int64_t priority):
        """Return the Pods of at least this priority that are nominated to a row, except ``requester_uid``; None or [] if there are none."""
        if not len(self.nominator):
            return None
        cdef dict pods = self.nominator.by_node.get(self.names[row])
        cdef PodInfo pod
        if pods is None:
            return None
        return [pod for pod in pods.values() if pod.facts.priority >= priority and pod.uid != self.requester_uid]

    cdef list unpreemptable_on(self, Py_ssize_t row, int64_t priority):
        """Return the Pods on a row that a Pod of this priority cannot preempt."""
        cdef PodInfo pod
        return [pod for pod in (<dict> self.pods[row]).values() if pod.facts.priority >= priority]

    def of(self, int64_t priority, rows):
        """Return a copy of what is available on these rows, with shape (len(rows), 2, W). Raise IndexError for a row that is not in use."""
        cdef AvailableResources available = self.for_priority(priority, None)
        cdef Py_ssize_t row
        for row in rows:
            if not 0 <= row < len(self.pods):
                raise IndexError(f"row {row} of {len(self.pods)}")
            self.update(available, row)
        return np.asarray(available.amounts_N2W)[rows]
