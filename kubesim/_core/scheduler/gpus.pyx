"""Track how much of each GPU of each node is free, in thousandths, so that several Pods can share a GPU.

A Pod requests either whole GPUs or a share of one GPU; ``need`` is that request in thousandths. The largest request that fits on a node is
the sum of its unused GPUs or, if it has none, the largest free part of a shared GPU. ``largest_N`` stores that amount for each node, and
``free_NG`` the free part of each GPU. Both arrays are updated when they are read, and only for changed rows.
The reference implementation is ``GpuDevices.free_row``.

The suffix of an array's name gives its dimensions: N rows (as many as the table has capacity for), G GPUs of the largest node. A
``PodInfo`` is the scheduler's record of a Pod. Its ``facts`` are the parsed spec, a ``Demand`` holds its resource requests, and its
``gpus`` are its assignment: (GPU indexes, thousandths of each), or None.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport PodInfo

import numpy as np


@cython.final
cdef class GpuColumns:
    """The free part of each GPU, derived from the Pods in a node table.

    Args:
        table: The node table.
        resource: The resource that counts whole GPUs.
        share_of: Returns the thousandths of one GPU that a Pod's labels request.
        devices_of: Returns the GPUs that a Pod's annotation names. It is called only for Pods that ``reserve`` has not handled.
    """

    def __init__(self, table, resource, share_of, devices_of):
        self.table, self.rows, self.pods = table, table.rows, table.pods
        self.resource, self.share_of, self.devices_of = resource, share_of, devices_of
        self.column = -1  # the index of ``resource`` among the table's resource columns; -1 while the table has no such column

    # ---- requests ------------------------------------------------------------------------------------------------------------

    cdef int find_column(self) except -1:
        """Look up the table's resource column for whole GPUs, if it is still unknown and the table has gained columns."""
        if self.column < 0 and self.column_count != self.rows.column_count:
            self.column_count = self.rows.column_count
            self.column = self.table.columns.find(self.resource)
        return 0

    cdef int64_t whole_count(self, PodInfo info) except -1:
        """Return the number of whole GPUs that a Pod requests."""
        cdef Demand demand = self.table.demand(info.facts) if info.facts.demand is None else info.facts.demand
        self.find_column()
        return max(demand.amount_of(self.column), 0)

    cpdef int64_t share(self, PodInfo info) except -1:
        """Return the thousandths of one GPU that a Pod requests. Its label is parsed once, or once for its template."""
        if info is None:
            raise TypeError("expected a PodInfo, got None")
        if info.gpu_share < 0:  # not parsed yet
            info.gpu_share = self.share_of(info.labels) if info.template is None else self.share(info.template)
        return info.gpu_share

    cpdef int64_t need(self, PodInfo info) except -1:
        """Return a Pod's GPU request in thousandths: its whole GPUs if it requests any, and otherwise its share of one GPU."""
        if info is None:
            raise TypeError("expected a PodInfo, got None")
        return self.whole_count(info) * WHOLE_GPU or self.share(info)

    def request(self, PodInfo info not None):
        """Return a Pod's whole GPUs, and its thousandths of one GPU."""
        return self.whole_count(info), self.share(info)

    # ---- the arrays ----------------------------------------------------------------------------------------------------------

    def free(self):
        """Return the current free thousandths: int64 (N, G), valid until the table changes."""
        self.sync()
        return np.asarray(self.free_NG)

    def largest(self):
        """Return the largest request that now fits on each row: float64 (N,), valid until the table changes."""
        self.sync()
        return np.asarray(self.largest_N)

    cpdef int sync(self) except -1:
        """Bring the arrays up to date. O(Pods on the changed rows)."""
        cdef Py_ssize_t row, capacity = self.rows.count_N.shape[0]  # N, the length of any per-row array
        if self.changes is None:  # ``changes`` tracks when each row last changed, on a logical clock
            # A row counts as changed only if its node or its used resources change.
            self.changes = RowChanges(self.table, logs=(), tracks_amounts=True)
            self.free_NG, self.largest_N, self.scratch_G = np.zeros((0, 1), np.int64), np.zeros(0), np.zeros(1, np.int64)
        self.changes.read_logs()
        self.find_column()
        if self.largest_N.shape[0] != capacity:
            self.free_NG, self.largest_N = np.zeros((capacity, self.free_NG.shape[1]), np.int64), np.zeros(capacity)
            self.synced_at = 0  # the new arrays are empty, so recompute every row
        row = self.changes.newest  # the changed rows form a linked list, from the latest change to the oldest
        while row >= 0 and self.changes.changed_at[row] > self.synced_at:
            self.update(row)
            row = self.changes.older_N[row]
        self.synced_at = self.changes.clock
        return 0

    cdef int update(self, Py_ssize_t row) except -1:
        cdef Py_ssize_t device, count = self.compute_free(row, self.pods[row], excluded=None)
        if count > self.free_NG.shape[1]:
            self.free_NG = np.pad(self.free_NG, ((0, 0), (0, count - self.free_NG.shape[1])))
        for device in range(self.free_NG.shape[1]):
            self.free_NG[row, device] = self.scratch_G[device] if device < count else 0
        self.largest_N[row] = largest_fitting_request(&self.scratch_G[0], count)
        return 0

    cdef int64_t largest_with_pods(self, Py_ssize_t row, pods) except? -1:
        """Return the largest request that would fit on a row if exactly these Pods were on it. ``sync`` must have run once."""
        cdef Py_ssize_t count = self.compute_free(row, dict(enumerate(pods)), excluded=None)
        return largest_fitting_request(&self.scratch_G[0], count)

    cdef Py_ssize_t compute_free(self, Py_ssize_t row, dict pods, PodInfo excluded) except -1:
        """Write to ``scratch_G`` how much of each GPU of a row the ``pods`` other than ``excluded`` leave free. Return the number of GPUs.

        Pods without assigned GPUs, such as nominated Pods, are counted last and in order, each on the fullest GPU on which it fits.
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
            free[device] = WHOLE_GPU
        for pod in pods.values():  # a typed dict needs no view and no iterator
            if pod is excluded:
                continue
            if pod.gpus is not None or read_assignment(self, pod):
                subtract_assigned(free, count, pod.gpus)
            elif self.need(pod):
                unassigned = [pod] if unassigned is None else unassigned + [pod]
        for pod in unassigned or ():
            subtract_best_fit(free, count, self.need(pod), self.whole_count(pod))
        return count

    # ---- Reserve -------------------------------------------------------------------------------------------------------------

    cpdef bint reserve(self, PodInfo info) except -1:
        """Assign GPUs to an assumed Pod, and return False if they do not fit.

        Whole GPUs are the first unused ones. A share goes to the fullest GPU on which it fits.
        """
        if info is None:
            raise TypeError("expected a PodInfo, got None")
        cdef int64_t need = self.need(info)
        if not need:
            return True
        if info.row < 0:
            raise ValueError(f"pod {info.key} is on no node")
        if self.changes is None:
            self.sync()
        cdef Py_ssize_t device, count = self.compute_free(info.row, self.pods[info.row], excluded=info)
        cdef const int64_t *free = &self.scratch_G[0]
        cdef Py_ssize_t whole_count = self.whole_count(info)
        if largest_fitting_request(free, count) < need or (not whole_count and need > WHOLE_GPU):
            return False
        if self.table.reserved_gpus is not None:
            keep_to(&self.scratch_G[0], count, need, self.table.reserved_gpus.get(info.row, ()))
        if whole_count:
            unused = [device for device in range(count) if free[device] == WHOLE_GPU]
            info.gpus = tuple(unused[:whole_count]), <int> WHOLE_GPU
        else:
            info.gpus = (best_fit_gpu(free, count, need),), need
        # If the arrays were synced after the Pod was assumed, mark its row as changed again, so that they pick up this assignment.
        if self.changes.amounts_position == self.rows.position:  # ``changes`` has read all changes of the used resources
            self.rows.touch(info.row)
        return True


cdef int keep_to(int64_t *free, Py_ssize_t count, int64_t need, devices) except -1:
    """Make all GPUs of a node but some look full, unless a need does not fit on those."""
    cdef list before = [free[device] for device in range(count)]
    for device in range(count):
        free[device] *= device in devices
    if largest_fitting_request(free, count) < need:
        for device in range(count):
            free[device] = before[device]
    return 0


cdef bint read_assignment(GpuColumns columns, PodInfo pod) except -1:
    """Set ``pod.gpus`` from the Pod's annotation. Return False if the annotation names no GPU."""
    if pod._obj is None or not columns.need(pod):
        return False
    devices = columns.devices_of(pod._obj)
    if devices:
        pod.gpus = devices, <int64_t> WHOLE_GPU if columns.whole_count(pod) else columns.share(pod)
    return pod.gpus is not None


cdef int subtract_assigned(int64_t *free, Py_ssize_t count, tuple assignment) except -1:
    """Subtract an assignment, which is (GPU indexes, thousandths of each), from ``free``."""
    cdef int64_t amount = assignment[1]
    cdef Py_ssize_t device
    for device in <tuple> assignment[0]:
        if 0 <= device < count:
            free[device] -= amount
    return 0


cdef void subtract_best_fit(int64_t *free, Py_ssize_t count, int64_t need, int64_t whole_count) noexcept:
    """Subtract a Pod without assigned GPUs from ``free``, using the fullest GPUs on which it fits."""
    cdef int64_t amount = WHOLE_GPU if whole_count else need
    cdef Py_ssize_t device
    for _ in range(min(max(whole_count, 1), count)):
        device = best_fit_gpu(free, count, amount)
        free[device] = max(free[device] - amount, 0)


cdef Py_ssize_t best_fit_gpu(const int64_t *free, Py_ssize_t count, int64_t amount) noexcept:
    """Return the fullest GPU that has ``amount`` free, or the emptiest GPU if none has. On a tie, the first one wins."""
    cdef Py_ssize_t device, best = -1, emptiest = 0
    for device in range(count):
        if free[device] >= amount and (best < 0 or free[device] < free[best]):
            best = device
        if free[device] > free[emptiest]:
            emptiest = device
    return emptiest if best < 0 else best


cdef int64_t largest_fitting_request(const int64_t *free, Py_ssize_t count) noexcept:
    """Return the sum of the unused GPUs or, if there are none, the largest free part of a shared GPU."""
    cdef int64_t unused = 0, remainder = 0
    cdef Py_ssize_t device
    for device in range(count):
        unused += WHOLE_GPU * (free[device] == WHOLE_GPU)
        remainder = max(remainder, free[device])
    return unused or remainder
