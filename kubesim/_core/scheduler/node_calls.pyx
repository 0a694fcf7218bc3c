# cython: wraparound=True, boundscheck=True, binding=False, embedsignature.format=clinic
"""The loop that calls a ``ScalarPlugin``'s ``filter_node`` or ``score_node`` once for each node, and the ``NodeView`` that it passes.

Both are compiled, because in Python they would cost more than a typical plugin's own code.
The reference implementation is in tests/property/scheduler/plain_plugins.py.
"""

# With ``binding=False`` the functions are built-ins, which Python calls faster. The format ``clinic`` gives those their signatures.

cimport cython
from cpython.object cimport PyObject
from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport Rows

from kubesim._core.scheduler.pod_views import View
from kubesim.interruptions import raise_if_interruption

cdef extern from "Python.h":
    Py_ssize_t Py_REFCNT(PyObject *)


cdef class NodeReader:
    """The base class of ``NodeView``. That class supplies ``_FULL_NAMES`` and ``_column``, which resolve unknown resource names."""

    cdef public object _table
    cdef public Py_ssize_t _row
    # The table's amounts, and its column for each resource name. Both are None until the first amount is read.
    cdef Rows amounts
    cdef dict column_of
    cdef bint has_shown_pods  # or what they leave free

    def __getstate__(self):
        # ``copy.copy`` sees a subclass's attributes and slots, but not compiled fields.
        state = object.__getstate__(self)
        attributes, slots = state if isinstance(state, tuple) else (state, {})
        return attributes, {**slots, "_table": self._table, "_row": self._row}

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
        self.has_shown_pods = True
        return [info.obj for info in self._table.pods[self._row].values()]


def allocatable_amount(NodeReader node not None, resource, /):
    """Implement ``NodeView.allocatable``."""
    if resource == "pods":
        return int(node._table.pod_count_max_N[node._row])
    cdef Py_ssize_t column = find_column(node, resource)
    cdef int64_t allocatable = node.amounts.allocatable_NR[node._row, column]
    return allocatable if allocatable else device_counts(node, column)[0]


def free_amount(NodeReader node not None, resource, /):
    """Implement ``NodeView.free``."""
    node.has_shown_pods = True
    if resource == "pods":
        return node.allocatable(resource) - len(node._table.pods[node._row])
    cdef Py_ssize_t column = find_column(node, resource)
    cdef int64_t allocatable = node.amounts.allocatable_NR[node._row, column]
    if not allocatable:
        total, allocated = device_counts(node, column)
        if total:
            return total - allocated
    return allocatable - node.amounts.used_NR[node._row, column]


cdef inline tuple device_counts(NodeReader node, Py_ssize_t column):
    """Return how many devices of a resource a node has, and how many of them are allocated."""
    devices = node._table.devices
    return (0, 0) if devices is None else devices.counts_at(node._table.columns[column], node._row)


cdef inline Py_ssize_t find_column(NodeReader node, resource) except -1:
    """Return a resource's column in ``node.amounts``. Call this before reading those: a new column may replace their arrays."""
    if node.amounts is None:
        node.column_of = node._table.columns.index_of
        node.amounts = <Rows?> node._table.rows
    column = node.column_of.get(resource)
    if column is None:
        column = node.column_of.get(node._FULL_NAMES.get(resource))
    return node._column(resource) if column is None else column


@cython.final
cdef class TypeChecked:
    """Wraps a plugin's method. A call raises ``make_error(result)`` if the result is "", or has none of the allowed ``types``."""

    cdef readonly object method
    cdef object make_error
    cdef tuple types

    def __cinit__(self, method, tuple types not None, make_error):
        self.method = method
        self.types = types
        self.make_error = make_error

    def __call__(self, *arguments):
        return self.check(self.method(*arguments))

    def __getattr__(self, name):
        return getattr(self.method, name)  # such as ``__name__``, which a decorator may read

    cdef inline object check(self, result):
        if type(result) is str and not result:
            raise self.make_error(result)
        # Comparing exact types first is far cheaper than ``isinstance``.
        for allowed in self.types:
            if type(result) is allowed:
                return result
        if not isinstance(result, self.types):
            raise self.make_error(result)
        return result


@cython.final
@cython.auto_pickle(True)  # a unit test may copy its plugin
cdef class NodeCalls:
    """Calls one plugin's ``filter_node`` or ``score_node`` for some rows, in their order. A row whose node is gone gets the result 0.

    Args:
        view_class: ``NodeView``.
        reads: The record of what the plugin has read of Pods; see pod_views.pyx.

    Attributes:
        reasons: The distinct reasons that ``filter_node`` has returned. The first has the code 1.
        filtered_count, scored_count: The number of nodes for which each method was called.
        has_filtered_by_pods: Whether any call of ``filter_node`` has read a node's Pods, or what they leave free.
    """

    cdef object view_class, reads
    cdef dict code_by_reason
    cdef readonly list reasons
    cdef readonly int64_t filtered_count, scored_count
    cdef readonly bint has_filtered_by_pods

    def __init__(self, view_class, reads):
        self.view_class = view_class
        self.reads = reads
        self.code_by_reason = {}
        self.reasons = []

    def codes(self, table, filter_node, pod, list rows not None):
        """Return the code of each row's reason, which is 0 where the Pod fits."""
        cdef list nodes = table.nodes
        cdef list codes = []
        cdef NodeReader node = None
        cdef Py_ssize_t row
        for row in rows:
            reason = None
            if nodes[row] is not None:
                node = self.view_of(table, row, node)
                self.filtered_count += 1
                reason = self.call(filter_node, pod, node, is_score=False)
                self.has_filtered_by_pods |= node.has_shown_pods
            codes.append(0 if reason is None else self.code_of(reason))
        return codes

    def scores(self, table, score_node, pod, list rows not None):
        """Return the raw score of each row, as an int or a float."""
        cdef list nodes = table.nodes
        cdef list scores = []
        cdef NodeReader node = None
        cdef Py_ssize_t row
        for row in rows:
            score = 0
            if nodes[row] is not None:
                node = self.view_of(table, row, node)
                self.scored_count += 1
                score = self.call(score_node, pod, node, is_score=True)
            scores.append(score if isinstance(score, int) else float(score))
        return scores

    cdef inline object code_of(self, reason):
        code = self.code_by_reason.get(reason)
        if code is None:
            self.reasons.append(reason)
            code = self.code_by_reason[reason] = len(self.reasons)
        return code

    cdef inline NodeReader view_of(self, table, Py_ssize_t row, NodeReader previous):
        """Return a view of a row. To save an allocation, it reuses the ``previous`` row's view, unless the plugin has kept that."""
        cdef bint is_reusable = previous is not None and Py_REFCNT(<PyObject *> previous) == 1  # only the loop refers to it
        cdef NodeReader node = previous if is_reusable else <NodeReader?> self.view_class.__new__(self.view_class)
        node._table = table
        node._row = row
        return node

    cdef inline object call(self, method, pod, node, bint is_score):
        try:
            return call_once(method, pod, node)
        except Exception as error:
            raise_if_interruption(error)
            if not isinstance(pod, View):
                raise
        return self.retry_with_plainer_pod(method, pod, node, is_score)

    cdef object retry_with_plainer_pod(self, method, pod, node, bint is_score):
        """Call a method again that has raised on a view of a Pod. It may need real dicts and lists, as orjson does.

        The first retry passes the real spec, and the second the real Pod. That part then counts as read entirely.
        """
        reads = self.reads["spec"] if isinstance(pod["spec"], View) else self.reads
        was_whole = reads.is_whole
        reads.is_whole = True
        try:
            return self.call(method, self.reads.view(pod.value), node, is_score)
        except Exception:
            # The view was not the cause. Scheduling goes on if a score raised on an infeasible node, so let Pods share results again.
            if is_score:
                reads.is_whole = was_whole
            raise


cdef inline object call_once(method, pod, node):
    if type(method) is TypeChecked:  # unwrapping it saves a tuple of arguments
        return (<TypeChecked> method).check((<TypeChecked> method).method(pod, node))
    return method(pod, node)
