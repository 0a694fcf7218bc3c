"""A per-node cache of the Filter and Score results of scheduler plugins that are written in Python rather than compiled.

Each result is an array with one value per row; a row is a node's index in the node table, and ``_N`` marks such arrays. Only the rows that
have changed are computed again.

Results are keyed by the plugin's *signature* of a Pod, which consists of the Pod's fields that the plugin reads. All Pods with one
signature share an array. The reference implementation is in tests/property/scheduler/plain_plugins.py.
"""

cimport cython
from cpython.buffer cimport PyBUF_C_CONTIGUOUS, PyBUF_STRIDES, PyBUF_WRITABLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport int64_t
from libc.string cimport memcpy

from kubesim._core.scheduler.changes cimport ChangeLog

import numpy as np

from kubesim._core.api.memo import evict_if_full
from kubesim._core.scheduler.steps import Reject

cpdef enum:
    CACHED_ARRAYS_MAX = 256

cdef object BOOL = np.dtype(np.bool_), INT64 = np.dtype(np.int64), FLOAT64 = np.dtype(np.float64)
cdef object ARRAY = np.ndarray, empty = np.empty, zeros = np.zeros


@cython.final
cdef class CachedRowResults:
    """The per-node results of one plugin for one signature.

    ``compute(state, rows)`` fills ``values_N``; ``state`` is what the plugin prepared for the Pod, and ``rows=None`` means all rows. The
    entry is discarded as a whole when its ``version`` is out of date.
    """

    cdef object compute, version
    cdef int64_t node_position, pod_position  # how far the table's ``node_log`` and ``pod_log`` have been read
    cdef readonly object state, values_N
    cdef object step  # the result of ``reject_step``; None if a value has changed since

    def __cinit__(self, compute, state, values_N, version):
        self.compute, self.state, self.values_N, self.version = compute, state, values_N, version
        self.node_position = self.pod_position = -1

    def reject_step(self):
        """Return a step that rejects the rows whose code is not 0."""
        if self.step is None:
            self.step = Reject(self.values_N.astype(BOOL))
        return self.step

    cdef object refresh(self, table, bint reads_pods):
        """Recompute the rows whose Node changed, and with ``reads_pods`` also the rows whose Pods changed.

        Return the new values of those rows, or None if there are none.
        """
        cdef int64_t node_end = (<ChangeLog?> table.node_log).end
        cdef int64_t pod_end = (<ChangeLog?> table.pod_log).end if reads_pods else 0
        if node_end == self.node_position and pod_end == self.pod_position:
            return None
        rows = table.changed_rows(self.node_position, self.pod_position) if reads_pods else table.node_log.since(self.node_position)
        if rows is None or table.are_many(len(rows)):
            values_K = self.compute(self.state, None)
            self.values_N[: table.row_count], self.step = values_K, None
        else:
            index = int_array(rows)
            values_K = self.compute(self.state, index)
            if not has_codes(self.values_N, index, values_K):
                self.values_N[index], self.step = values_K, None
        self.node_position, self.pod_position = node_end, pod_end
        return values_K


cdef bint has_codes(values_N, index, codes_K) except -1:
    """Return true only if ``values_N[index]`` equals ``codes_K`` already. Most changes to a node leave a filter's code as it was."""
    cdef Py_buffer old, rows, new
    cdef Py_ssize_t position
    cdef int64_t row, code
    if type(codes_K) is not ARRAY or values_N.dtype is not INT64 or (codes_K.dtype is not BOOL and codes_K.dtype is not INT64):
        return False
    PyObject_GetBuffer(values_N, &old, PyBUF_C_CONTIGUOUS)
    PyObject_GetBuffer(index, &rows, PyBUF_STRIDES)
    PyObject_GetBuffer(codes_K, &new, PyBUF_STRIDES)
    cdef bint is_equal = new.ndim == 1 and new.shape[0] * <Py_ssize_t> sizeof(int64_t) == rows.len
    for position in range(new.shape[0] if is_equal else 0):
        row = (<int64_t *> rows.buf)[position]
        if new.itemsize == 1:
            code = (<char *> new.buf)[position * new.strides[0]] != 0
        else:
            memcpy(&code, <char *> new.buf + position * new.strides[0], sizeof(code))  # it may be unaligned
        is_equal = is_equal and 0 <= row < old.shape[0] and (<int64_t *> old.buf)[row] == code
    PyBuffer_Release(&old)
    PyBuffer_Release(&rows)
    PyBuffer_Release(&new)
    return is_equal


cpdef object int_array(list numbers):
    """Return ``np.array(numbers, np.int64)``."""
    cdef Py_buffer view
    cdef Py_ssize_t position
    array = empty(len(numbers), INT64)
    PyObject_GetBuffer(array, &view, PyBUF_WRITABLE)
    try:
        for position in range(view.len // <Py_ssize_t> sizeof(int64_t)):
            (<int64_t *> view.buf)[position] = numbers[position]
    finally:
        PyBuffer_Release(&view)
    return array


def score_array(list scores not None):
    """Return ``np.array(scores)``, without numpy's search for a type if all are ints or all are floats."""
    kind = type(scores[0]) if scores else None
    for score in scores:
        if type(score) is not kind:
            return np.array(scores)
    if kind is float:
        return np.fromiter(scores, FLOAT64, len(scores))
    try:
        return int_array(scores) if kind is int else np.array(scores)
    except OverflowError:
        return np.array(scores)


@cython.final
cdef class RowResults:
    """The cached results of one profile. It keeps at most ``CACHED_ARRAYS_MAX`` arrays, and evicts the oldest first.

    Args:
        table: The node table.
        scopes: The enum ``Scope``, which says what a result depends on besides the Pod.
        unsignable: The signature that is never cached.
    """

    cdef object table, row_scope, cluster_scope, unsignable
    cdef dict entries

    def __cinit__(self, table, scopes, unsignable):
        self.table, self.row_scope, self.cluster_scope, self.unsignable = table, scopes.ROW, scopes.CLUSTER, unsignable
        self.entries = {}

    def codes(self, plugin, pod, state):
        """Return a Filter plugin's up-to-date reason code for each node, as int64. The code is 0 if the node passes."""
        return self.get(plugin, pod, state, plugin.filter, plugin.filter_scope, is_filter=True)

    def scores(self, plugin, pod, state):
        """Return a Score plugin's up-to-date score for each node, before normalization. The scores are whole numbers in float64."""
        compute = plugin.score if plugin.checks else cut_to_integers(plugin)  # the checks cut scores to integers
        return self.get(plugin, pod, state, compute, plugin.score_scope, is_filter=False)

    cdef CachedRowResults get(self, plugin, pod, state, compute, scope, bint is_filter):
        table, signature = self.table, plugin.signature(pod)
        version = table.array_epoch  # incremented when the table's arrays grow
        if scope is self.cluster_scope:
            plugin_version = plugin.version(state)  # changes whenever the plugin's result may change; None forbids caching
            signature = self.unsignable if plugin_version is None else signature
            # ``node_epoch`` counts the changes to Nodes. ``generation`` grows when the Pod index discards some of its Pod counters,
            # to which a cached ``state`` may refer.
            version = (table.array_epoch, table.node_epoch, table.index_of_pods.generation, plugin_version)
        key = (plugin.name, is_filter, signature)
        cdef CachedRowResults entry = self.entries.get(key)
        audit = plugin.checks and plugin.checks.audit
        if entry is None or entry.version != version:
            audit = None  # nothing is cached
            entry = CachedRowResults(compute, state, zeros(table.capacity, INT64 if is_filter else FLOAT64), version)
            if signature is not self.unsignable:
                evict_if_full(self.entries, <int> CACHED_ARRAYS_MAX)
                self.entries[key] = entry
        entry.state = plugin.state_for(entry.state, pod)
        refreshed_K = entry.refresh(table, scope is self.row_scope)
        if entry.state is not state and plugin.signature(pod) != signature:
            # The signature of a user's ``ScalarPlugin`` grows when it reads a field for the first time, as it has just done.
            # This Pod may differ in that field from the Pod that the entry was made for, so look it up again.
            return self.get(plugin, pod, state, compute, scope, is_filter)
        if audit:
            is_due = audit.is_filter_due(refreshed_K) if is_filter else next(audit.score_schedule)
            if is_due and not audit.holds("filter" if is_filter else "score", entry.values_N, compute, state):
                return self.get(plugin, pod, state, compute, scope, is_filter)
        return entry


cdef object cut_to_integers(plugin):
    return lambda state, rows: np.asarray(plugin.score(state, rows), np.int64)
