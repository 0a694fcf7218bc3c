"""The steps of an autoscaler's trial. The reference is ``NodeTable.check``, in tests/autoscaler/test_search.py."""

from kubesim._core.autoscaler.records cimport Host, Movable
from kubesim._core.autoscaler.search cimport Search
from kubesim._core.scheduler.placement cimport Rows
from kubesim._core.scheduler.room cimport ChangeLog

cpdef enum:  # the steps of a trial; DONE took effect at once
    LIFT = -1
    HIDE = 0
    PLACE = 1
    DONE = 2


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

    def __enter__(self):
        return self

    def __exit__(self, kind, error, trace):
        self.undo(0)

    def mark(self):
        """The present state, for ``undo``."""
        return len(self._steps)

    cpdef undo(self, Py_ssize_t mark):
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

    cpdef place(self, Movable pod, row):
        """Put a Pod on a row."""
        self.rows.take(row, (<Movable?> pod).demand, PLACE)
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

    cpdef Py_ssize_t find(self, Movable pod, Search search) except -2:
        """The first row of a search where a Pod passes all filters, or -1."""
        if pod is None or search is None:
            raise TypeError("expected a Pod and a search")
        if pod.mask is None or pod.mask.position != self.node_log.end or self.index_of_pods.carriers:
            return self._find(pod, search)
        return search.first(pod, pod.mask, pod.demand)

    def place_all(self, pods, Search search not None):
        """Place each Pod that fits on a row of the search; return the others."""
        return [pod for pod in pods if self.fit(pod, search) < 0]

    def place_until_stuck(self, pods, Search search not None):
        """Place Pods until one fits on no row of the search; return that one, or None."""
        for pod in pods:
            if self.fit(pod, search) < 0:
                return pod
        return None

    cpdef Py_ssize_t fit(self, Movable pod, Search search) except -2:
        """Place a Pod on the row that ``find`` returns, and return that."""
        cdef Py_ssize_t row = self.find(pod, search)
        if row >= 0:
            self.place(pod, row)
        return row
