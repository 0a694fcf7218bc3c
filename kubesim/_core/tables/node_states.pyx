"""One pass over a run in the order of time, which gives the cluster's totals at each instant, and each node's means and peaks.

A node *changes* with each version of its Node object, and when a Pod is bound, ends or is resized there. All changes of one instant give
it one new *state*, which lasts until the next. For example, for cpu::

    change          joins   Pod bound   Pod bound   Pod ends
    time            0       5           5           9
    cpu added       0       +2          +1          -2
    cpu in state    0                   3           1

Array suffixes: V versions, X changes, Z resizes, T instants, G the GPUs of a node, and the columns O of what a node offers and U of its
usage. The last resource counts Pods. The reference implementation is tests/results/plain_metrics.py.
"""

cimport cython
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport INT64_MAX, int64_t, uint8_t

from kubesim._core.replay.feed cimport NEVER
from kubesim._core.tables.stranded cimport PodShapes

import numpy as np

cdef Py_ssize_t SHORT_LENGTH_MAX = 1024  # for so few instants, writing a constant each time is quicker than broadcasting it; shrinks to 1

cpdef enum:  # the columns O; ALLOCATABLE is the first of one for each resource
    PRESENT, READY, PRICE, ALLOCATABLE

cpdef enum:  # the columns U; ALLOCATED is the first of one for each resource, after which come the stranded amounts
    PRICE_IN_USE, IN_USE, ALLOCATED


@cython.final
cdef class NodeStates:
    """The result of the pass. It costs O(changes * log(changes)), for sorting them.

    Args:
        nodes: The ``NodeVersions``.
        offer_VO: What each version offers. An extra last row of zeros stands for a node that does not exist yet.
        pods: The ``PodColumns``.
        amount_RA: Their requests.
        shapes: The workload for which capacity counts as stranded.
        begin_ns: Earlier changes are moved to this time.
        end_ns: The last state of each node lasts until this time.

    Attributes:
        time_ns_T, pending_T: The instants, and the number of pending Pods.
        offer_OT, usage_UT: The sums over all nodes.
        offer_seconds_NO, usage_seconds_NU: Each node's integrals over time: of its price, its being in use, and its resources but Pods.
        offer_peak_NO, usage_peak_NU: Likewise its largest values.
    """

    cdef readonly object time_ns_T, pending_T, offer_OT, usage_UT, offer_seconds_NO, usage_seconds_NU, offer_peak_NO, usage_peak_NU

    def __init__(self, nodes, offer_VO, pods, amount_RA, PodShapes shapes not None, int64_t begin_ns, int64_t end_ns):
        cdef Sweep sweep = Sweep(nodes, offer_VO, pods, amount_RA, shapes)
        resizes = () if pods.resizes is None else (pods.bound_ns_A[pods.resizes.pod_X], pods.resizes.time_ns_X)
        times = np.concatenate((pods.bound_ns_A, pods.ended_ns_A, nodes.time_ns_V, *resizes, (begin_ns, end_ns)))
        creations = pods.created_ns_A.copy()
        creations.sort()
        # Memory that is never written takes no room: the end of each row, and the row of prices if there are none.
        length = len(times) + len(creations)
        instants = np.empty((2, length), np.int64)
        is_constant = nodes.last_change_ns <= begin_ns and length > SHORT_LENGTH_MAX
        offers = np.empty((sweep.offer_count, 1 if is_constant else length), np.int64)
        usages = np.zeros((sweep.usage_count, length), np.int64)
        count = sweep.run(times, times.argsort(), creations, begin_ns, instants, offers, usages)
        sweep.finish(end_ns)
        self.time_ns_T, self.pending_T = instants[0, :count], instants[1, :count]
        self.offer_OT, self.usage_UT = offers[:, :count], usages[:, :count]
        if is_constant:
            self.offer_OT = np.broadcast_to(offers, (len(offers), count))
        self.offer_seconds_NO, self.usage_seconds_NU = sweep.offer_seconds_NO.base, sweep.usage_seconds_NU.base
        self.offer_peak_NO, self.usage_peak_NU = sweep.offer_peak_NO.base, sweep.usage_peak_NU.base


cdef struct Node:
    int64_t version, workload_pod_count    # with the changes of this instant; the version is -1 before the first
    int64_t state_version, state_since_ns  # without them
    bint is_changed


@cython.final
cdef class Sweep:
    """The nodes at one instant of the pass."""

    cdef PodShapes shapes
    cdef Py_ssize_t node_count, resource_count, gpu_count, offer_count, usage_count, changed_count
    cdef int64_t pending_count
    cdef const int64_t[:] node_V, node_A, bound_ns_A, shared_gpu_A, pod_Z
    cdef const uint8_t[:] daemon_A
    cdef const int64_t[:, ::1] offer_VO, amount_RA, extra_ZR
    cdef double[:, ::1] pods_VR      # how many Pods of the workload request each resource, and fit on the empty node
    cdef Node *nodes
    cdef int64_t[:, ::1] used_NR     # with the changes of this instant; further columns have the used share of each GPU
    cdef int64_t[:, ::1] usage_NU    # in each node's state, which lacks them
    cdef int64_t[::1] changed_nodes, offer_O, usage_U
    cdef double[:, ::1] offer_seconds_NO, usage_seconds_NU
    cdef int64_t[:, ::1] offer_peak_NO, usage_peak_NU

    def __init__(self, nodes, offer_VO, pods, amount_RA, PodShapes shapes):
        self.shapes, self.offer_VO, self.amount_RA = shapes, offer_VO, amount_RA
        self.node_V, self.node_count = nodes.node_V, len(nodes.states)
        self.node_A = pods.node.codes.astype(np.int64, copy=False)
        self.bound_ns_A, self.shared_gpu_A, self.daemon_A = pods.bound_ns_A, pods.shared_gpu_A, pods.daemon_A
        self.pod_Z = self.node_A[:0]
        if pods.resizes is not None:
            self.pod_Z, self.extra_ZR = pods.resizes.pod_X, pods.resizes.extra_XR
        self.resource_count = shapes.resource_count
        self.gpu_count = pods.shared_gpu_A.max(initial=-1) + 1 if shapes.gpu >= 0 else 0
        self.offer_count = ALLOCATABLE + self.resource_count
        self.usage_count = ALLOCATED + 2 * self.resource_count - 1  # no Pod counts are stranded
        if offer_VO.shape != (len(self.node_V) + 1, self.offer_count) or amount_RA.shape != (self.resource_count, len(self.node_A)):
            raise ValueError("expected an offer for each version and a request for each Pod, of the same resources")
        self.allocate()

    def __dealloc__(self):
        PyMem_Free(self.nodes)

    cdef int allocate(self) except -1:
        cdef Py_ssize_t node, version
        self.nodes = <Node *> PyMem_Calloc(self.node_count, sizeof(Node))
        if self.nodes == NULL:
            raise MemoryError
        self.used_NR = np.zeros((self.node_count, self.resource_count + self.gpu_count), np.int64)
        self.usage_NU = np.zeros((self.node_count, self.usage_count), np.int64)
        self.changed_nodes = np.empty(self.node_count, np.int64)
        self.offer_O, self.usage_U = np.zeros(self.offer_count, np.int64), np.zeros(self.usage_count, np.int64)
        offers, usages = (self.node_count, self.offer_count), (self.node_count, ALLOCATED + self.resource_count)
        self.offer_seconds_NO, self.offer_peak_NO = np.zeros(offers), np.zeros(offers, np.int64)
        self.usage_seconds_NU, self.usage_peak_NU = np.zeros(usages), np.zeros(usages, np.int64)
        self.pods_VR = np.zeros((self.node_V.shape[0], self.resource_count))
        for version in range(self.node_V.shape[0]):
            self.shapes.count_on_empty(&self.offer_VO[version, ALLOCATABLE], &self.pods_VR[version, 0])
        for node in range(self.node_count):
            self.nodes[node].version = self.nodes[node].state_version = -1
        return 0

    cdef Py_ssize_t run(self, const int64_t[::1] time_ns_X, const Py_ssize_t[::1] by_time, const int64_t[::1] creations_ns, int64_t now_ns,
                        int64_t[:, ::1] instant_2T, int64_t[:, ::1] offer_OT, int64_t[:, ::1] usage_UT) noexcept:
        """Apply all changes and creations of Pods, and write the totals after each instant. Return the number of instants."""
        cdef Py_ssize_t column, position = 0, created_count = 0, instant = 0
        while now_ns != INT64_MAX:
            while position < by_time.shape[0] and time_ns_X[by_time[position]] <= now_ns:
                if time_ns_X[by_time[position]] != NEVER:
                    self.apply(by_time[position])
                position += 1
            while created_count < creations_ns.shape[0] and creations_ns[created_count] <= now_ns:
                created_count += 1
                self.pending_count += 1
            while self.changed_count:
                self.changed_count -= 1
                self.begin_state(self.changed_nodes[self.changed_count], now_ns)

            instant_2T[0, instant], instant_2T[1, instant] = now_ns, self.pending_count
            for column in range(self.offer_count if instant < offer_OT.shape[1] else 0):
                offer_OT[column, instant] = self.offer_O[column]
            for column in range(PRICE_IN_USE if self.offer_O[PRICE] else IN_USE, usage_UT.shape[0]):
                usage_UT[column, instant] = self.usage_U[column]
            instant += 1

            now_ns = time_ns_X[by_time[position]] if position < by_time.shape[0] else INT64_MAX
            if created_count < creations_ns.shape[0]:
                now_ns = min(now_ns, creations_ns[created_count])
        return instant

    cdef void finish(self, int64_t end_ns) noexcept:
        cdef Py_ssize_t node
        for node in range(self.node_count):
            self.end_state(node, end_ns)

    # ---- changes -------------------------------------------------------------------------------------------------------------

    cdef inline void apply(self, Py_ssize_t change) noexcept:
        """Apply a change. They are numbered in this order: bindings, ends, versions, the bindings of resized Pods, and resizes."""
        cdef Py_ssize_t ended = change - self.node_A.shape[0]
        cdef Py_ssize_t version = ended - self.node_A.shape[0]
        cdef Py_ssize_t resize = version - self.node_V.shape[0], resize_count = self.pod_Z.shape[0]
        cdef Py_ssize_t node
        if ended < 0:
            self.pending_count -= 1
            self.add_pod(change, 1)
        elif version < 0:
            self.pending_count -= self.bound_ns_A[ended] == NEVER
            self.add_pod(ended, -1)
        elif resize < 0:
            node = self.changing(self.node_V[version])
            self.nodes[node].version = max(self.nodes[node].version, version)  # the changes of an instant come in any order
        elif resize < 2 * resize_count:
            self.add_extra(resize % resize_count, 1 if resize < resize_count else -1)

    cdef inline bint has_node(self, Py_ssize_t pod) noexcept:
        return self.bound_ns_A[pod] != NEVER and 0 <= self.node_A[pod] < self.node_count  # spec.nodeName may name one that never existed

    cdef inline Py_ssize_t changing(self, Py_ssize_t node) noexcept:
        """Note that a node changes in this instant, and return it."""
        if not self.nodes[node].is_changed:
            self.nodes[node].is_changed = True
            self.changed_nodes[self.changed_count] = node
            self.changed_count += 1
        return node

    cdef inline void add_pod(self, Py_ssize_t pod, int sign) noexcept:
        if not self.has_node(pod):
            return
        cdef Py_ssize_t node = self.changing(self.node_A[pod])
        cdef Py_ssize_t resource
        for resource in range(self.resource_count):
            self.used_NR[node, resource] += sign * self.amount_RA[resource, pod]
        if not self.daemon_A[pod]:
            self.nodes[node].workload_pod_count += sign
        if self.gpu_count and self.shared_gpu_A[pod] >= 0:
            self.used_NR[node, self.resource_count + self.shared_gpu_A[pod]] += sign * self.amount_RA[self.shapes.gpu, pod]

    cdef void add_extra(self, Py_ssize_t resize, int sign) noexcept:
        """Add what a Pod had beyond its next size, from its binding until a resize."""
        if not self.has_node(self.pod_Z[resize]):
            return
        cdef Py_ssize_t node = self.changing(self.node_A[self.pod_Z[resize]])
        cdef Py_ssize_t resource
        for resource in range(self.resource_count):
            self.used_NR[node, resource] += sign * self.extra_ZR[resize, resource]

    # ---- states --------------------------------------------------------------------------------------------------------------

    cdef inline const int64_t *offer_of(self, Py_ssize_t version) noexcept:
        return &self.offer_VO[version if version >= 0 else self.node_V.shape[0], 0]

    cdef inline void end_state(self, Py_ssize_t node, int64_t now_ns) noexcept:
        """Add a node's state to its integrals and peaks."""
        cdef const int64_t *offer_O = self.offer_of(self.nodes[node].state_version)
        cdef double seconds = (now_ns - self.nodes[node].state_since_ns) / 1e9
        cdef Py_ssize_t column
        for column in range(PRICE, self.offer_count - 1):
            self.offer_seconds_NO[node, column] += offer_O[column] * seconds
        for column in range(IN_USE, ALLOCATED + self.resource_count - 1):
            self.usage_seconds_NU[node, column] += self.usage_NU[node, column] * seconds
            self.usage_peak_NU[node, column] = max(self.usage_peak_NU[node, column], self.usage_NU[node, column])

    cdef inline void begin_state(self, Py_ssize_t node, int64_t now_ns) noexcept:
        """Give a changed node its new state, and update the totals."""
        cdef int64_t *usage_U = &self.usage_NU[node, 0]
        cdef const int64_t *offer_O = self.offer_of(self.nodes[node].version)
        cdef Py_ssize_t column
        self.end_state(node, now_ns)
        if self.nodes[node].state_version != self.nodes[node].version:
            for column in range(self.offer_count):
                self.offer_O[column] += offer_O[column] - self.offer_of(self.nodes[node].state_version)[column]
                self.offer_peak_NO[node, column] = max(self.offer_peak_NO[node, column], offer_O[column])
        self.nodes[node].state_version = self.nodes[node].version
        self.nodes[node].state_since_ns = now_ns
        self.nodes[node].is_changed = False
        for column in range(self.usage_count):
            self.usage_U[column] -= usage_U[column]
            usage_U[column] = 0
        if offer_O[PRESENT]:  # Pods outlive a removed node until garbage collection
            self.find_usage(node, offer_O, usage_U)
        for column in range(self.usage_count):
            self.usage_U[column] += usage_U[column]

    cdef inline void find_usage(self, Py_ssize_t node, const int64_t *offer_O, int64_t *usage_U) noexcept:
        cdef const int64_t *used_R = &self.used_NR[node, 0]
        cdef Py_ssize_t resource, count = self.resource_count
        usage_U[IN_USE] = self.nodes[node].workload_pod_count > 0
        usage_U[PRICE_IN_USE] = usage_U[IN_USE] * offer_O[PRICE]
        for resource in range(count):
            usage_U[ALLOCATED + resource] = used_R[resource]
        if used_R[count - 1]:  # a node without Pods strands nothing
            self.shapes.find_stranded(&offer_O[ALLOCATABLE], &self.pods_VR[self.nodes[node].version, 0], used_R, used_R + count,
                                      self.gpu_count, &usage_U[ALLOCATED + count])
