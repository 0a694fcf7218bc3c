"""A per-node cache of the Filter and Score results of scheduler plugins that are written in Python rather than compiled.

An array with the suffix ``_N`` has a value for every row, and one with ``_K`` has a value for each row that was just computed. After a Pod
is placed, only the rows that have changed are computed again.

Results are keyed by the plugin's *signature* of a Pod, which consists of the Pod's fields that the plugin reads. All Pods with one
signature share an array. The plugin's ``Scope`` says what else a result depends on: the Node (``NODE``), the Node and its Pods (``ROW``),
or anything (``CLUSTER``). The reference implementation is in tests/property/scheduler/plain_plugins.py.
"""

cimport cython
from cpython.buffer cimport PyBUF_WRITABLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog

import numpy as np

from kubesim._core.api.memo import evict_if_full
from kubesim._core.scheduler.steps import Reject

cpdef enum:
    CACHED_ARRAYS_MAX = 256  # shrinks to 1

# These are looked up once, and not for each Pod.
cdef object BOOL = np.dtype(np.bool_), INT64 = np.dtype(np.int64), FLOAT64 = np.dtype(np.float64)
cdef object ARRAY = np.ndarray, empty = np.empty, zeros = np.zeros


@cython.final
cdef class CachedRowResults:
    """The per-node results of one plugin for one signature: a filter's reason codes, or raw scores.

    ``compute(state, rows)`` fills ``values_N``; ``state`` is what the plugin prepared for the Pod, and ``rows=None`` means all rows. The
    entry is discarded as a whole when its ``version`` is out of date.
    """

    cdef object compute, version
    cdef bint is_filter
    cdef int64_t node_position, pod_position  # how far the table's ``node_log`` and ``pod_log`` have been read
    cdef readonly object state, values_N
    cdef const int64_t[::1] codes_N  # a filter's ``values_N``; None until ``has_codes`` needs it
    cdef object cached_step  # the result of ``reject_step``; None if a code has changed since

    def __cinit__(self, compute, state, Py_ssize_t capacity, bint is_filter, version):
        self.compute = compute
        self.state = state
        self.is_filter = is_filter
        self.version = version
        self.values_N = zeros(capacity, INT64 if is_filter else FLOAT64)
        self.codes_N = None
        self.node_position = self.pod_position = -1

    def reject_step(self):
        """Return the filter step (see steps.pyx) that rejects the rows whose code is not 0."""
        if self.cached_step is None:
            self.cached_step = Reject(self.values_N.astype(BOOL))
        return self.cached_step

    cdef object refresh(self, table, bint reads_pods):
        """Recompute the rows whose Node changed, and with ``reads_pods`` also the rows whose Pods changed.

        Return the new values of those rows, as an array or a list, or None if nothing has changed.
        """
        cdef int64_t node_end = (<ChangeLog?> table.node_log).end
        cdef int64_t pod_end = (<ChangeLog?> table.pod_log).end if reads_pods else 0
        if node_end == self.node_position and pod_end == self.pod_position:
            return None
        rows = table.changed_rows(self.node_position, self.pod_position) if reads_pods else table.node_log.since(self.node_position)
        if rows is None or table.are_many(len(rows)):
            values_K = self.compute(self.state, None)
            self.values_N[: table.row_count] = values_K
            self.cached_step = None
        else:
            values_K = self.recompute(int_array(rows))
        self.node_position = node_end
        self.pod_position = pod_end
        return values_K

    cdef object recompute(self, rows_K):
        values_K = self.compute(self.state, rows_K)
        # Most changes to a node leave a filter's code as it was. The cached step then stays valid.
        if self.is_filter and type(values_K) is ARRAY:
            codes = values_K.tolist()
            if type(codes) is list and self.has_codes(rows_K.tolist(), codes):
                return codes
        self.values_N[rows_K] = values_K
        self.cached_step = None
        return values_K

    @cython.boundscheck(True)
    cdef bint has_codes(self, list rows, list codes) except -1:
        """Return whether these rows have these codes already."""
        cdef Py_ssize_t position
        if len(rows) != len(codes):
            return False
        if self.codes_N is None:
            self.codes_N = self.values_N
        for position in range(len(rows)):
            if codes[position] != self.codes_N[<Py_ssize_t> rows[position]]:
                return False
        return True


cpdef object int_array(list numbers):
    """Return ``np.array(numbers, np.int64)``, but faster."""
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
    """Return ``np.array(scores)``. It is faster if all are ints or all are floats, since numpy then need not infer a dtype."""
    kind = type(scores[0]) if scores else None
    for score in scores:
        if type(score) is not kind:
            return np.array(scores)
    if kind is float:
        return np.fromiter(scores, FLOAT64, len(scores))
    try:
        return int_array(scores) if kind is int else np.array(scores)
    except OverflowError:  # a score does not fit int64
        return np.array(scores)


@cython.final
cdef class RowResults:
    """The cached results of one profile. It keeps at most ``CACHED_ARRAYS_MAX`` arrays, and evicts the oldest first.

    Args:
        table: The node table.
        scopes: The enum ``Scope``. It is passed in, because ``_core`` does not import the scheduler's Python code.
        unsignable: ``UNSIGNABLE``, the signature whose results are never cached.
    """

    cdef object table, row_scope, cluster_scope, unsignable
    cdef dict entries  # (plugin name, whether it is a filter, signature) -> CachedRowResults

    def __cinit__(self, table, scopes, unsignable):
        self.table = table
        self.row_scope = scopes.ROW
        self.cluster_scope = scopes.CLUSTER
        self.unsignable = unsignable
        self.entries = {}

    def codes(self, plugin, pod, state):
        """Return a Filter plugin's up-to-date reason code for each node, as int64. The code is 0 if the node passes."""
        return self.get(plugin, pod, state, plugin.filter, plugin.filter_scope, is_filter=True)

    def scores(self, plugin, pod, state):
        """Return a Score plugin's up-to-date score for each node, before normalization, as float64."""
        return self.get(plugin, pod, state, plugin.score, plugin.score_scope, is_filter=False)

    cdef CachedRowResults get(self, plugin, pod, state, compute, scope, bint is_filter):
        """Find or create the entry for a Pod, and bring it up to date."""
        table = self.table
        signature = plugin.signature(pod)
        version = table.array_epoch  # incremented when the table's arrays grow
        if scope is self.cluster_scope:
            # The version changes whenever the plugin's result may change; None forbids caching. A user may have that name for a value.
            get_version = plugin.version
            plugin_version = get_version(state) if callable(get_version) else None
            signature = self.unsignable if plugin_version is None else signature
            # ``node_epoch`` counts the changes to Nodes. ``generation`` grows when the Pod index discards some of its Pod counters,
            # to which a cached ``state`` may refer.
            version = (table.array_epoch, table.node_epoch, table.index_of_pods.generation, plugin_version)
        key = (plugin.name, is_filter, signature)
        cdef CachedRowResults entry = self.entries.get(key)
        audit = plugin.checks and plugin.checks.audit
        if entry is None or entry.version != version:
            audit = None  # a new entry has no cached result to audit
            entry = CachedRowResults(compute, state, table.capacity, is_filter, version)
            if signature is not self.unsignable:
                evict_if_full(self.entries, <int> CACHED_ARRAYS_MAX)
                self.entries[key] = entry
        entry.state = plugin.state_for(entry.state, pod)
        refreshed_K = entry.refresh(table, scope is self.row_scope)
        if entry.state is not state and plugin.signature(pod) != signature:
            # The signature of a user's ``ScalarPlugin`` grows when it reads a field for the first time, as it has just done.
            # This Pod may differ in that field from the Pod that the entry was made for, so look it up again.
            return self.get(plugin, pod, state, compute, scope, is_filter)
        # Now and then, a custom plugin's cached results are compared with fresh ones. A failed audit stops the caching.
        if audit:
            is_due = audit.is_filter_due(refreshed_K) if is_filter else next(audit.score_schedule)
            if is_due and not audit.holds("filter" if is_filter else "score", entry.values_N, compute, state):
                return self.get(plugin, pod, state, compute, scope, is_filter)
        return entry
