"""What a node autoscaler does for every Pod: keep it in its view, and move it in a trial.

``NodeTable.check`` verifies the table, and tests/autoscaler/test_search.py the columns. Dimension key: N rows of the node table.
"""

from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport Rows
from kubesim._core.scheduler.relocation cimport Host, Movable, Search
from kubesim._core.scheduler.residents cimport Residents
from kubesim._core.scheduler.room cimport ChangeLog

cpdef enum:  # the steps of a trial; DONE took effect at once
    LIFT = -1
    HIDE = 0
    PLACE = 1
    DONE = 2


cdef class Tally:
    """The base of ``Columns``: those of them that follow the movable Pods. ``bind`` again when they were replaced."""

    cdef int64_t[::1] movable_count, intricate_count, changed_ns
    cdef double[::1] cost

    def bind(self, movable_count_N, intricate_count_N, changed_ns_N, cost_N):
        """Write to these arrays from now on."""
        self.movable_count, self.intricate_count, self.changed_ns, self.cost = movable_count_N, intricate_count_N, changed_ns_N, cost_N

    cdef int count(self, Host node, Movable pod, int sign, int64_t now_ns) except -1:
        if not 0 <= node.row < self.cost.shape[0]:
            raise IndexError(f"row {node.row} of {self.cost.shape[0]}")
        self.movable_count[node.row] = len(node.movable)
        self.cost[node.row] += sign * pod.cost  # exact: costs are multiples of 2^-27
        self.changed_ns[node.row], node.by_size = now_ns, None
        if not pod.is_simple:
            self.intricate_count[node.row] += sign
        return 0


cdef class Ledger:
    """The base of ``View``, which defines ``_examine`` and ``_drop_stand_in``: where each Pod is."""

    cdef readonly object table
    cdef readonly Tally columns
    cdef readonly dict nodes, pods, pending
    cdef readonly set undisruptable
    cdef readonly int64_t priority_min
    cdef public int64_t version
    cdef dict homeless  # the Pods that are bound to nodes that are not known, by node and uid
    cdef Residents residents
    cdef bint counts_nominated

    def __init__(self, table, Tally columns not None, int64_t priority_min, bint counts_nominated):
        self.table, self.residents, self.columns = table, table.residents, columns
        self.priority_min, self.counts_nominated = priority_min, counts_nominated
        self.nodes, self.pods, self.pending, self.homeless, self.undisruptable = {}, {}, {}, {}, set()

    def put_pod(self, Movable pod not None, node_name, bint is_unschedulable, nominated, int64_t now_ns):
        """Add a Pod, or replace it by its new state."""
        cdef Movable old = self.pods.get(pod.uid)
        if old is not None:
            pod.hint, pod.order = old.hint, pod.order[:2] + old.order[2:]
            self.remove_pod(pod.uid, now_ns)
        self.pods[pod.uid] = pod
        self.version += 1
        self._examine(pod)
        if pod.facts.priority < self.priority_min:
            return
        name = node_name or (nominated if self.counts_nominated else "")
        if name in self.nodes:
            self.enter(pod, self.nodes[name], now_ns)
        elif name:
            self.homeless.setdefault(name, {})[pod.uid] = pod
        elif is_unschedulable and not nominated and pod.moves:
            self.pending[pod.uid] = pod

    cpdef int remove_pod(self, uid, int64_t now_ns) except -1:
        """Forget a Pod; an unknown one is ignored."""
        cdef Movable pod = self.pods.pop(uid, None)
        if pod is None:
            return 0
        self.version += 1
        self.undisruptable.discard(uid)
        if pod.node is not None:
            self.leave(pod, now_ns)
        elif self.pending.pop(uid, None) is None and self.homeless:
            self.homeless = {name: pods for name, pods in self.homeless.items() if pods.pop(uid, None) is None or pods}
        return 0

    def _house(self, Host node not None, int64_t now_ns):
        """Put on a node the Pods that were bound to it while it was not known."""
        for pod in self.homeless.pop(node.name, {}).values():
            self.enter(pod, node, now_ns)

    def _unhouse(self, Host node not None):
        """Undo ``_house``, for all Pods of the node."""
        for pod in list(node.pods.values()):
            self.leave(pod, 0)
            self.homeless.setdefault(node.name, {})[pod.uid] = pod

    cdef int enter(self, Movable pod, Host node, int64_t now_ns) except -1:
        if not pod.moves and node.expected:
            self._drop_stand_in(pod, node)
        pod.node, node.pods[pod.uid] = node, pod
        if has_only_amounts(pod):
            self.residents.enter(pod.info, node.row)
        else:
            self.table.add_pod(pod.info, node.name)
        if pod.moves:
            node.movable[pod.uid] = pod
            self.columns.count(node, pod, 1, now_ns)
        return 0

    cdef int leave(self, Movable pod, int64_t now_ns) except -1:
        cdef Host node = pod.node
        pod.node = None
        del node.pods[pod.uid]
        if has_only_amounts(pod):
            self.residents.leave(pod.info)
        else:
            self.table.remove_pod(pod.info)
        if pod.moves:
            del node.movable[pod.uid]
            self.columns.count(node, pod, -1, now_ns)
        return 0


cdef inline bint has_only_amounts(Movable pod) except -1:
    """Whether ``Residents`` records all that the table keeps of a Pod."""
    return pod.facts.demand is not None and not (pod.facts.host_ports or pod.facts.volume_count or pod.facts.claims)


cdef class Moves:
    """The base of ``Trial``, which defines ``_complete`` and ``_find``: the steps, as far as they change amounts."""

    cdef Rows rows
    cdef ChangeLog node_log
    cdef object index_of_pods
    cdef readonly list _steps  # (step, its Pod, taint or undoing function, row)
    cdef readonly list _undos  # of the first steps, which the table has in full
    cdef dict placed

    def __init__(self, table):
        self.rows, self.node_log, self.index_of_pods = table.rows, table.node_log, table.index_of_pods
        self._steps, self._undos, self.placed = [], [], {}

    def mark(self):
        """The present state, for ``undo``."""
        return len(self._steps)

    def undo(self, Py_ssize_t mark):
        """Take back what was done since ``mark``."""
        cdef int step
        while len(self._steps) > mark:
            step, subject, row = self._steps.pop()
            if step == PLACE:
                (<list> self.placed[row]).pop()
            if len(self._undos) > len(self._steps):
                self._undos.pop()()
            elif step == DONE:
                subject()
            elif step != HIDE:
                self.rows.take(row, (<Movable?> subject).demand, -step)

    def place(self, Movable pod not None, row):
        """Put a Pod on a row."""
        self.rows.take(row, pod.demand, PLACE)
        self._steps.append((<int> PLACE, pod, row))
        self.placed.setdefault(row, []).append(pod)
        if pod.facts.has_pod_terms:  # they decide which other Pods are plain
            self._complete()

    def lift(self, pods, row):
        """Take Pods off their row."""
        for pod in pods:
            self.rows.take(row, (<Movable?> pod).demand, LIFT)
            self._steps.append((<int> LIFT, pod, row))

    def hide(self, row, taint=None):
        """Take a node out of all topology domains, or only give it a taint. The caller keeps it out of searches."""
        self._steps.append((<int> HIDE, taint, row))

    def movable(self, Host node not None):
        """The Pods that would have to leave a node: its own, and those that this trial has put there."""
        return [*node.movable.values(), *self.placed.get(node.row, ())]

    def find(self, Movable pod not None, Search search not None):
        """The first row of a search where a Pod passes all filters, or -1."""
        if pod.mask is None or pod.mask.position != self.node_log.end or self.index_of_pods.carriers:
            return self._find(pod, search)
        return search.first(pod, pod.mask, pod.demand)
