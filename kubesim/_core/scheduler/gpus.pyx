"""The free thousandths of each GPU of each node, as columns of the node table. The reference is ``GpuDevices.free_row``.

A Pod needs whole GPUs, or a share of one. Its *need* is that in thousandths, and it fits where the *largest* need is at least as large:
all unused GPUs together, or else the largest remainder of a shared one. The columns are computed when they are read, for changed rows only.

Dimension key: N rows of the node table (its capacity), G GPUs of the largest node.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport PodInfo

import numpy as np


@cython.final
cdef class GpuColumns:
    """Follows a node table.

    Args:
        table: The node table.
        resource: The resource that counts whole GPUs.
        share_of: Returns the thousandths of one GPU that a Pod's labels request.
        devices_of: Returns the GPUs that a Pod's annotation names. It is asked only about Pods that were bound elsewhere.
    """

    def __init__(self, table, resource, share_of, devices_of):
        self.table, self.rows, self.pods = table, table.rows, table.pods
        self.resource, self.share_of, self.devices_of = resource, share_of, devices_of
        self.column = -1

    # ---- requests ------------------------------------------------------------------------------------------------------------

    cdef int find_column(self) except -1:
        if self.column < 0 and self.column_count != self.rows.column_count:
            self.column_count = self.rows.column_count
            self.column = self.table.columns.find(self.resource)
        return 0

    cdef int64_t whole_count(self, PodInfo info) except -1:
        cdef Demand demand = self.table.demand(info.facts) if info.facts.demand is None else info.facts.demand
        self.find_column()
        return max(demand.amount_of(self.column), 0)

    cpdef int64_t share(self, PodInfo info) except -1:
        """Return the thousandths of one GPU that a Pod requests. Its label is parsed once, or once for its template."""
        if info.gpu_share < 0:
            info.gpu_share = self.share_of(info.labels) if info.template is None else self.share(info.template)
        return info.gpu_share

    cpdef int64_t need(self, PodInfo info) except -1:
        """Return the thousandths that a Pod needs: of its whole GPUs, or else its share."""
        return self.whole_count(info) * WHOLE or self.share(info)

    def request(self, PodInfo info not None):
        """Return a Pod's whole GPUs, and its thousandths of one GPU."""
        return self.whole_count(info), self.share(info)

    # ---- the columns ---------------------------------------------------------------------------------------------------------

    def free(self):
        """Return the current free thousandths: int64 (N, G), valid until the table changes."""
        self.sync()
        return np.asarray(self.free_NG)

    def largest(self):
        """Return the current largest need that fits: float64 (N,), valid until the table changes."""
        self.sync()
        return np.asarray(self.largest_N)

    cpdef int sync(self) except -1:
        """Bring the columns up to date. O(Pods on the changed rows)."""
        cdef Py_ssize_t row, capacity = self.rows.count_N.shape[0]
        if self.changes is None:
            self.changes = RowChanges(self.table, (), follows_amounts=True)
            self.free_NG, self.largest_N, self.scratch_G = np.zeros((0, 1), np.int64), np.zeros(0), np.zeros(1, np.int64)
        self.changes.follow()
        self.find_column()
        if self.largest_N.shape[0] != capacity:
            self.free_NG, self.largest_N = np.zeros((capacity, self.free_NG.shape[1]), np.int64), np.zeros(capacity)
            self.synced_at = 0
        row = self.changes.newest
        while row >= 0 and self.changes.changed_at[row] > self.synced_at:
            self.update(row)
            row = self.changes.older_N[row]
        self.synced_at = self.changes.clock
        return 0

    cdef int update(self, Py_ssize_t row) except -1:
        cdef Py_ssize_t device, count = self.tally(row, (<dict> self.pods[row]).values(), None)
        if count > self.free_NG.shape[1]:
            self.free_NG = np.pad(self.free_NG, ((0, 0), (0, count - self.free_NG.shape[1])))
        for device in range(self.free_NG.shape[1]):
            self.free_NG[row, device] = self.scratch_G[device] if device < count else 0
        self.largest_N[row] = largest_of(&self.scratch_G[0], count)
        return 0

    cdef int64_t largest_beside(self, Py_ssize_t row, pods) except? -1:
        """The largest need that would fit on a row if it held exactly these Pods. ``sync`` must have run once."""
        cdef Py_ssize_t count = self.tally(row, pods, None)
        return largest_of(&self.scratch_G[0], count)

    cdef Py_ssize_t tally(self, Py_ssize_t row, pods, PodInfo left_out) except -1:
        """Write to ``scratch_G`` what these Pods leave free of a row's GPUs; return the number of GPUs.

        Pods without assigned GPUs, such as nominated ones, then take the fullest GPU with room, in their order.
        """
        cdef Py_ssize_t device, count = 0 if self.column < 0 else self.rows.allocatable_NR[row, self.column]
        cdef list unassigned = None
        cdef PodInfo pod
        if count <= 0:
            return 0
        if count > self.scratch_G.shape[0]:
            self.scratch_G = np.zeros(count, np.int64)
        cdef int64_t *free = &self.scratch_G[0]
        for device in range(count):
            free[device] = WHOLE
        for pod in pods:
            if pod is left_out:
                continue
            if pod.gpus is not None or read_assignment(self, pod):
                take_assigned(free, count, pod.gpus)
            elif self.need(pod):
                unassigned = [pod] if unassigned is None else unassigned + [pod]
        for pod in unassigned or ():
            take_anywhere(free, count, self.need(pod), self.whole_count(pod))
        return count

    # ---- Reserve -------------------------------------------------------------------------------------------------------------

    cpdef bint reserve(self, PodInfo info) except -1:
        """Assign GPUs to a Pod that was assumed: the first unused ones, or for a share the fullest with room. False if none has room."""
        cdef int64_t need = self.need(info)
        if not need:
            return True
        if info.row < 0:
            raise ValueError(f"pod {info.key} is on no node")
        if self.changes is None:
            self.sync()
        cdef Py_ssize_t device, count = self.tally(info.row, (<dict> self.pods[info.row]).values(), info)
        cdef const int64_t *free = &self.scratch_G[0]
        cdef Py_ssize_t whole_count = self.whole_count(info)
        if largest_of(free, count) < need or (not whole_count and need > WHOLE):
            return False
        if whole_count:
            unused = [device for device in range(count) if free[device] == WHOLE]
            info.gpus = tuple(unused[:whole_count]), <int> WHOLE
        else:
            info.gpus = (fullest_with_room(free, count, need),), need
        if self.changes.amounts_position == self.rows.position:  # the columns were read after the Pod was assumed
            self.rows.touch(info.row)
        return True


cdef bint read_assignment(GpuColumns columns, PodInfo pod) except -1:
    """Give a Pod the GPUs of its annotation; false if it names none."""
    if pod._obj is None or not columns.need(pod):
        return False
    devices = columns.devices_of(pod._obj)
    if devices:
        pod.gpus = devices, <int64_t> WHOLE if columns.whole_count(pod) else columns.share(pod)
    return pod.gpus is not None


cdef int take_assigned(int64_t *free, Py_ssize_t count, tuple assignment) except -1:
    cdef int64_t amount = assignment[1]
    cdef Py_ssize_t device
    for device in assignment[0]:
        if 0 <= device < count:
            free[device] -= amount
    return 0


cdef void take_anywhere(int64_t *free, Py_ssize_t count, int64_t need, int64_t whole_count) noexcept:
    cdef int64_t amount = WHOLE if whole_count else need
    cdef Py_ssize_t device
    for _ in range(min(max(whole_count, 1), count)):
        device = fullest_with_room(free, count, amount)
        free[device] = max(free[device] - amount, 0)


cdef Py_ssize_t fullest_with_room(const int64_t *free, Py_ssize_t count, int64_t amount) noexcept:
    """The first of the GPUs with the least free that is at least ``amount``; without one, the first of the emptiest."""
    cdef Py_ssize_t device, best = -1, emptiest = 0
    for device in range(count):
        if free[device] >= amount and (best < 0 or free[device] < free[best]):
            best = device
        if free[device] > free[emptiest]:
            emptiest = device
    return emptiest if best < 0 else best


cdef int64_t largest_of(const int64_t *free, Py_ssize_t count) noexcept:
    cdef int64_t unused = 0, remainder = 0
    cdef Py_ssize_t device
    for device in range(count):
        unused += WHOLE * (free[device] == WHOLE)
        remainder = max(remainder, free[device])
    return unused or remainder
