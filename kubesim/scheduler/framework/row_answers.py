"""A cache of the filter codes and raw scores of plugins that run in numpy, because they have no compiled form.

Results are keyed by the plugin's signature of a Pod (the parts of the Pod that it reads), so one array serves all Pods with that signature.
Only the rows that changed are computed again. A row is a node's index in the node table; ``_N`` arrays have one per row.
"""

from collections.abc import Callable, Hashable
from typing import Any

import numpy as np

from kubesim.api.memo import make_room
from kubesim.scheduler.framework.contract import UNSIGNABLE, Plugin, Scope
from kubesim.scheduler.state.arrays import Ints, RowsOrAll
from kubesim.scheduler.state.node_table import NodeTable
from kubesim.scheduler.state.pod_facts import PodInfo

CACHED_ARRAYS_MAX = 256
ALL_ROWS_SHARE = 8  # if more than 1/8 of the rows changed, compute all rows again


class CachedRowResults:
    """The results of ``compute(state, rows)`` in ``values_N``, which has the table's capacity."""

    __slots__ = ("_compute", "_positions", "state", "values_N", "version")

    def __init__(self, compute: Callable[[Any, Any], Any], state: Any, values_N: Any, version: Hashable) -> None:
        self._compute = compute
        self._positions = (-1, -1)  # how far the table's ``node_log`` and ``pod_log`` have been read
        self.state = state
        self.values_N = values_N
        self.version = version

    def refresh(self, table: NodeTable, reads_pods: bool) -> None:
        """Recompute the rows whose Node changed, and with ``reads_pods`` also the rows whose Pods changed."""
        positions = (table.node_log.end, table.pod_log.end if reads_pods else 0)
        if positions != self._positions:
            rows = table.changed_rows(*self._positions) if reads_pods else table.node_log.since(self._positions[0])
            if rows is None or len(rows) * ALL_ROWS_SHARE > table.row_count:
                self.values_N[: table.row_count] = self._compute(self.state, None)
            else:
                index = np.array(rows, np.int64)
                self.values_N[index] = self._compute(self.state, index)
            self._positions = positions


class RowResultCache:
    """The cached results of one profile. It keeps at most ``CACHED_ARRAYS_MAX`` arrays, and evicts the oldest first."""

    def __init__(self, table: NodeTable) -> None:
        self._table = table
        self._entries: dict[Hashable, CachedRowResults] = {}

    def codes(self, plugin: Plugin, pod: PodInfo, state: Any) -> CachedRowResults:
        """A filter's current reason codes (int64)."""
        return self._get(plugin, pod, state, plugin.filter, plugin.filter_scope, np.int64)

    def scores(self, plugin: Plugin, pod: PodInfo, state: Any) -> CachedRowResults:
        """A plugin's current raw scores (whole numbers in float64)."""

        def integer_scores(state: Any, rows: RowsOrAll) -> Ints:
            return np.asarray(plugin.score(state, rows), np.int64)

        return self._get(plugin, pod, state, integer_scores, plugin.score_scope, np.float64)

    def _get(
        self, plugin: Plugin, pod: PodInfo, state: Any, compute: Callable[[Any, Any], Any], scope: Scope, dtype: type
    ) -> CachedRowResults:
        table, signature = self._table, plugin.signature(pod)
        version: Hashable = table.layout
        if scope is Scope.CLUSTER:
            plugin_version = plugin.version(state)
            signature = UNSIGNABLE if plugin_version is None else signature
            version = (table.layout, table.node_epoch, table.index_of_pods.generation, plugin_version)
        key = (plugin.name, dtype, signature)
        found = self._entries.get(key)
        if found is None or found.version != version:
            found = CachedRowResults(compute, state, np.zeros(table.capacity, dtype), version)
            if signature is not UNSIGNABLE:
                make_room(self._entries, CACHED_ARRAYS_MAX)
                self._entries[key] = found
        found.refresh(table, scope is Scope.ROW)
        if found.state is not state and plugin.signature(pod) != signature:
            # A ScalarPlugin has just read a new metadata field, which extends its signature. The Pods may no longer share this entry.
            return self._get(plugin, pod, state, compute, scope, dtype)
        return found
