"""A per-node cache of the Filter and Score results of scheduler plugins that are written in Python rather than compiled.

Each result is an array with one value per row; a row is a node's index in the node table, and ``_N`` marks such arrays. Only the rows that
have changed are computed again.

Results are keyed by the plugin's *signature* of a Pod, which consists of the Pod's fields that the plugin reads. All Pods with one
signature share an array, except that the signature ``UNSIGNABLE`` is never cached. A plugin's ``Scope`` says what else its result depends
on: the Node (``NODE``), the Node and its Pods (``ROW``), or anything (``CLUSTER``).
"""

from collections.abc import Callable, Hashable
from functools import partial
from typing import Any

import numpy as np

from kubesim.api.memo import evict_if_full
from kubesim.scheduler.framework.contract import UNSIGNABLE, Plugin, Scope
from kubesim.scheduler.state import Ints, NodeTable, PodInfo, RowsOrAll

CACHED_ARRAYS_MAX = 256


class CachedRowResults:
    """The per-node results of one plugin for one signature.

    ``compute(state, rows)`` fills ``values_N``; ``state`` is what the plugin prepared for the Pod, and ``rows=None`` means all rows. The
    entry is discarded as a whole when its ``version`` is out of date.
    """

    __slots__ = ("_compute", "_log_positions", "state", "values_N", "version")

    def __init__(self, compute: Callable[[Any, Any], Any], state: Any, values_N: Any, version: Hashable) -> None:
        self._compute = compute
        self._log_positions = (-1, -1)  # how far the table's ``node_log`` and ``pod_log`` have been read
        self.state = state
        self.values_N = values_N
        self.version = version

    def refresh(self, table: NodeTable, reads_pods: bool) -> Any:
        """Recompute the rows whose Node changed, and with ``reads_pods`` also the rows whose Pods changed.

        Return the new values of those rows, or None if there are none.
        """
        positions = (table.node_log.end, table.pod_log.end if reads_pods else 0)
        if positions == self._log_positions:
            return None
        rows = table.changed_rows(*self._log_positions) if reads_pods else table.node_log.since(self._log_positions[0])
        if rows is None or table.are_many(len(rows)):
            self.values_N[: table.row_count] = values_K = self._compute(self.state, None)
        else:
            index = np.array(rows, np.int64)
            self.values_N[index] = values_K = self._compute(self.state, index)
        self._log_positions = positions
        return values_K


class RowResultCache:
    """The cached results of one profile. It keeps at most ``CACHED_ARRAYS_MAX`` arrays, and evicts the oldest first."""

    def __init__(self, table: NodeTable) -> None:
        self._table = table
        self._entries: dict[Hashable, CachedRowResults] = {}

    def codes(self, plugin: Plugin, pod: PodInfo, state: Any) -> CachedRowResults:
        """Return a Filter plugin's up-to-date reason code for each node, as int64. The code is 0 if the node passes."""
        return self._get(plugin, pod, state, plugin.filter, plugin.filter_scope, np.int64)

    def scores(self, plugin: Plugin, pod: PodInfo, state: Any) -> CachedRowResults:
        """Return a Score plugin's up-to-date score for each node, before normalization. The scores are whole numbers in float64."""
        compute = plugin.score if plugin.checks else partial(_integer_scores, plugin)  # the checks cut scores to integers
        return self._get(plugin, pod, state, compute, plugin.score_scope, np.float64)

    def _get(
        self, plugin: Plugin, pod: PodInfo, state: Any, compute: Callable[[Any, Any], Any], scope: Scope, dtype: type
    ) -> CachedRowResults:
        table, signature = self._table, plugin.signature(pod)
        version: Hashable = table.array_epoch  # incremented when the table's arrays grow
        if scope is Scope.CLUSTER:
            plugin_version = plugin.version(state)  # changes whenever the plugin's result may change; None forbids caching
            signature = UNSIGNABLE if plugin_version is None else signature
            # ``node_epoch`` counts the changes to Nodes. ``generation`` grows when the Pod index discards some of its Pod counters,
            # to which a cached ``state`` may refer.
            version = (table.array_epoch, table.node_epoch, table.index_of_pods.generation, plugin_version)
        key = (plugin.name, dtype, signature)
        entry = self._entries.get(key)
        audit = plugin.checks and plugin.checks.audit
        if entry is None or entry.version != version:
            audit = None  # nothing is cached
            entry = CachedRowResults(compute, state, np.zeros(table.capacity, dtype), version)
            if signature is not UNSIGNABLE:
                evict_if_full(self._entries, CACHED_ARRAYS_MAX)
                self._entries[key] = entry
        entry.state = plugin.state_for(entry.state, pod)
        refreshed_K = entry.refresh(table, scope is Scope.ROW)
        if entry.state is not state and plugin.signature(pod) != signature:
            # The signature of a user's ``ScalarPlugin`` grows when it reads a field for the first time, as it has just done.
            # This Pod may differ in that field from the Pod that the entry was made for, so look it up again.
            return self._get(plugin, pod, state, compute, scope, dtype)
        if audit:
            is_filter = dtype is np.int64
            is_due = audit.is_filter_due(refreshed_K) if is_filter else next(audit.score_schedule)
            if is_due and not audit.holds("filter" if is_filter else "score", entry.values_N, compute, state):
                return self._get(plugin, pod, state, compute, scope, dtype)
        return entry


def _integer_scores(plugin: Plugin, state: Any, rows: RowsOrAll) -> Ints:
    return np.asarray(plugin.score(state, rows), np.int64)
