"""The copies of nodes and Pods that user code reads from an engine. api/recycler.pyx makes them, and says what ``kept`` holds."""

cimport cython

from kubesim._core.api.recycler cimport aligned, copy_at, replace_by_copies
from kubesim._core.scheduler.pods cimport PodInfo


@cython.final
cdef class Copies:
    """Copies from a node table's lists ``nodes`` and ``pods``. It keeps up to two for each object that was last read in each row."""

    cdef list table_nodes, table_pods
    cdef list kept_nodes  # a place for each row
    cdef dict kept_pods   # row -> the places of its Pods

    def __init__(self, list nodes not None, list pods not None):
        self.table_nodes, self.table_pods = nodes, pods
        self.kept_nodes, self.kept_pods = [], {}

    @cython.boundscheck(True)
    cpdef object node(self, Py_ssize_t row):
        """Return a copy of a row's node, or None if it has none."""
        original = self.table_nodes[row]
        while len(self.kept_nodes) <= row:
            self.kept_nodes.append(None)
        return copy_at(self.kept_nodes, row, original)

    def nodes(self):
        """Return copies of all nodes."""
        cdef Py_ssize_t row
        return [self.node(row) for row in range(len(self.table_nodes)) if self.table_nodes[row] is not None]

    @cython.boundscheck(True)
    def pods(self, row):
        """Return copies of a row's Pods."""
        cdef PodInfo info
        cdef list pods = [info.obj if info._obj is None else info._obj for info in (<dict> self.table_pods[row]).values()]
        cdef list kept = self.kept_pods.get(row)
        if kept is None or len(kept) != len(pods):
            kept = self.kept_pods[row] = aligned(kept or [], pods)
        replace_by_copies(kept, pods)
        return pods
