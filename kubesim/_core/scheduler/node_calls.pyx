# cython: wraparound=True, boundscheck=True
"""What runs for each node on behalf of a ``ScalarPlugin``: the view of the node, the call, and the check of its result.

A row is a node's index in the node table. The reference implementation is in tests/property/scheduler/plain_plugins.py.
"""

cimport cython
from cpython.object cimport PyObject
from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport Rows

from kubesim._core.scheduler.pod_views import View

cdef extern from "Python.h":
    Py_ssize_t Py_REFCNT(PyObject *)


cdef class NodeReader:
    """The compiled part of ``NodeView``, which adds ``_column`` and ``_FULL_NAMES`` for the resources that the table does not list."""

    cdef public object _table, _row

    def __getstate__(self):
        return getattr(self, "__dict__", None), {"_table": self._table, "_row": self._row}

    @property
    def name(self):
        """The node's name."""
        return self._table.names[self._row] or ""

    @property
    def labels(self):
        """A copy of the node's labels."""
        return {**self._table.labels[self._row]}

    @property
    def pods(self):
        """The bound and assumed Pods on the node, in the order they were added. Do not change them."""
        return [info.obj for info in self._table.pods[self._row].values()]

    def allocatable(self, resource):
        """Return the allocatable amount: millicores of cpu, bytes of memory and storage, units of others, "gpu" and "pods" too."""
        if resource == "pods":
            return int(self._table.pod_count_max_N[self._row])
        return amount_of(self, resource, is_free=False)

    def free(self, resource):
        """Return the allocatable amount minus the requests of the node's Pods, in the same units."""
        if resource == "pods":
            return self.allocatable(resource) - len(self._table.pods[self._row])
        return amount_of(self, resource, is_free=True)


cdef object amount_of(NodeReader node, resource, bint is_free):
    cdef dict columns = node._table.columns.index_of
    found = columns.get(resource)
    if found is None:
        found = columns.get(node._FULL_NAMES.get(resource))
    cdef Py_ssize_t column = node._column(resource) if found is None else found  # first, since adding a column may replace the arrays
    cdef Rows rows = <Rows?> node._table.rows
    cdef Py_ssize_t row = node._row
    return rows.allocatable_NR[row, column] - (rows.used_NR[row, column] if is_free else 0)


@cython.final
cdef class TypeChecked:
    """Calls ``method``, and raises the exception ``error(result)`` if its result is "" or has none of the ``types``."""

    cdef object method, error
    cdef tuple types

    def __cinit__(self, method, tuple types not None, error):
        self.method, self.types, self.error = method, types, error

    def __call__(self, *arguments):
        return self.checked(self.method(*arguments))

    cdef inline object checked(self, result):
        if type(result) is str and not result:
            raise self.error(result)
        for each in self.types:  # far cheaper than ``isinstance``
            if type(result) is each:
                return result
        if not isinstance(result, self.types):
            raise self.error(result)
        return result


@cython.final
cdef class NodeCalls:
    """Calls a plugin's ``filter_node`` or ``score_node`` for rows, in their order. A row without a node gets 0.

    Args:
        view_class: ``NodeView``.
        reads: The ``Reads`` that the views of Pods fill.

    Attributes:
        reasons: What ``filter_node`` has returned for the codes 1, 2 and so on.
    """

    cdef object view_class, reads
    cdef dict code_of
    cdef readonly list reasons
    cdef readonly int64_t filtered_count, scored_count  # nodes

    def __cinit__(self, view_class, reads):
        self.view_class, self.reads = view_class, reads
        self.code_of, self.reasons = {}, []

    def codes(self, table, method, pod, list rows not None):
        """Return the code of each row's reason, which is 0 where the Pod fits."""
        cdef list nodes = table.nodes, codes = []
        cdef NodeReader node = None
        for row in rows:
            reason = None
            if nodes[row] is not None:
                node = self.view_of(table, row, node)
                self.filtered_count += 1
                reason = self.call(method, pod, node, is_score=False)
            codes.append(0 if reason is None else self.code(reason))
        return codes

    def scores(self, table, method, pod, list rows not None):
        """Return the raw score of each row, as an int or a float."""
        cdef list nodes = table.nodes, scores = []
        cdef NodeReader node = None
        for row in rows:
            score = 0
            if nodes[row] is not None:
                node = self.view_of(table, row, node)
                self.scored_count += 1
                score = self.call(method, pod, node, is_score=True)
            scores.append(score if isinstance(score, int) else float(score))
        return scores

    cdef inline object code(self, reason):
        code = self.code_of.get(reason)
        if code is None:
            self.reasons.append(reason)
            code = self.code_of[reason] = len(self.reasons)
        return code

    cdef inline NodeReader view_of(self, table, row, NodeReader last):
        """Return a view of a row. It is the caller's ``last`` view, unless the plugin has kept that."""
        cdef bint is_kept = Py_REFCNT(<PyObject *> last) > 1
        cdef NodeReader node = <NodeReader?> self.view_class.__new__(self.view_class) if last is None or is_kept else last
        node._table, node._row = table, row
        return node

    cdef inline object call(self, method, pod, node, bint is_score):
        try:
            return call_once(method, pod, node)
        except Exception:
            if not isinstance(pod, View):
                raise
        return self.call_with_plainer_pod(method, pod, node, is_score)

    cdef object call_with_plainer_pod(self, method, pod, node, bint is_score):
        """A method that has failed may need real dicts and lists, so give it those of the spec, and then all."""
        reads = self.reads["spec"] if isinstance(pod["spec"], View) else self.reads
        was_whole, reads.is_whole = reads.is_whole, True
        try:
            return self.call(method, self.reads.view(pod.value), node, is_score)
        except Exception:
            if is_score:  # the view was not the cause, and scheduling may go on, so keep the signature narrow
                reads.is_whole = was_whole
            raise


cdef inline object call_once(method, pod, node):
    if type(method) is TypeChecked:  # this spares a tuple of arguments
        return (<TypeChecked> method).checked((<TypeChecked> method).method(pod, node))
    return method(pod, node)
