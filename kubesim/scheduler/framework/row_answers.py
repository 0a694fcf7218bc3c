"""The filter codes and raw scores of plugins without a compiled form, cached per plugin signature.

One array serves all Pods that the plugin cannot tell apart, whatever else they request, and only changed rows are computed again.

Dimension key: N rows of the node table.
"""

from collections.abc import Callable, Hashable
from typing import Any

import numpy as np

from kubesim.api.memo import make_room
from kubesim.scheduler.framework.contract import UNSIGNABLE, Plugin, Scope
from kubesim.scheduler.state.arrays import Ints, RowsOrAll
from kubesim.scheduler.state.node_table import NodeTable
from kubesim.scheduler.state.pod_facts import PodInfo

ANSWERS_MAX = 256
ALL_ROWS_SHARE = 8  # more changed rows than one in this many: compute all


class RowAnswers:
    """The results of ``compute(state, rows)`` in ``values_N``, which has the table's capacity."""

    __slots__ = ("_compute", "_positions", "state", "values_N", "version")

    def __init__(self, compute: Callable[[Any, Any], Any], state: Any, values_N: Any, version: Hashable) -> None:
        self._compute = compute
        self._positions = (-1, -1)  # in the logs of nodes and Pods
        self.state = state
        self.values_N = values_N
        self.version = version

    def refresh(self, table: NodeTable, reads_pods: bool) -> None:
        """Compute the rows whose node changed, and with ``reads_pods`` also those whose Pods did."""
        positions = (table.node_log.end, table.pod_log.end if reads_pods else 0)
        if positions != self._positions:
            rows = table.changed_rows(*self._positions) if reads_pods else table.node_log.since(self._positions[0])
            if rows is None or len(rows) * ALL_ROWS_SHARE > table.row_count:
                self.values_N[: table.row_count] = self._compute(self.state, None)
            else:
                index = np.array(rows, np.int64)
                self.values_N[index] = self._compute(self.state, index)
            self._positions = positions


class SharedAnswers:
    """The cache of one profile; at most ``ANSWERS_MAX`` arrays, the oldest out first."""

    def __init__(self, table: NodeTable) -> None:
        self._table = table
        self._known: dict[Hashable, RowAnswers] = {}

    def codes(self, plugin: Plugin, pod: PodInfo, state: Any) -> RowAnswers:
        """A filter's current reason codes (int64)."""
        return self._get(plugin, pod, state, plugin.filter, plugin.filter_scope, np.int64)

    def scores(self, plugin: Plugin, pod: PodInfo, state: Any) -> RowAnswers:
        """A plugin's current raw scores (whole numbers in float64)."""

        def whole_scores(state: Any, rows: RowsOrAll) -> Ints:
            return np.asarray(plugin.score(state, rows), np.int64)

        return self._get(plugin, pod, state, whole_scores, plugin.score_scope, np.float64)

    def _get(self, plugin: Plugin, pod: PodInfo, state: Any, compute: Callable[[Any, Any], Any], scope: Scope, dtype: type) -> RowAnswers:
        table, signature = self._table, plugin.signature(pod)
        version: Hashable = table.layout
        if scope is Scope.CLUSTER:
            own = plugin.version(state)
            signature = UNSIGNABLE if own is None else signature
            version = (table.layout, table.node_epoch, table.index_of_pods.generation, own)
        key = (plugin.name, dtype, signature)
        found = self._known.get(key)
        if found is None or found.version != version:
            found = RowAnswers(compute, state, np.zeros(table.capacity, dtype), version)
            if signature is not UNSIGNABLE:
                make_room(self._known, ANSWERS_MAX)
                self._known[key] = found
        found.refresh(table, scope is Scope.ROW)
        if found.state is not state and plugin.signature(pod) != signature:
            return self._get(plugin, pod, state, compute, scope, dtype)  # a ScalarPlugin read one more field of the other Pod just now
        return found
