"""The NodeName scheduler plugin: a Pod with ``spec.nodeName`` fits only on that node.

``filter`` checks many rows and ``filter_row`` one; 0 means that the Pod fits.

Upstream: plugins/nodename/node_name.go.
"""

from collections.abc import Hashable, Mapping
from typing import Any

import numpy as np

from kubesim.scheduler.framework.contract import NODE_ADD, SKIP, UNRESOLVABLE, ClusterEvent, Hint, Plugin, Prepared, Rejection, Scope, Skip
from kubesim.scheduler.state import NODE_NAME, Ints, PodInfo, RowsOrAll

REJECTION = Rejection(UNRESOLVABLE, ("node(s) didn't match the requested node name",))


class NodeName(Plugin):
    """Filters by ``spec.nodeName``. The state that PreFilter passes to Filter is that name."""

    name = "NodeName"
    extends = frozenset({"preFilter", "filter"})  # the extension points that the plugin implements
    filter_scope = Scope.NODE
    feature = NODE_NAME  # the plugin is called only for Pods that have this feature

    def signature(self, pod: PodInfo) -> Hashable:
        """Return the part of the Pod that this plugin reads. Pods with equal signatures share filter results."""
        return pod.node_name

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(pod.node_name) if pod.node_name else SKIP

    def filter(self, state: str, rows: RowsOrAll) -> Ints:
        return (self.table.index(rows) != self.table.find(state)).astype(np.int64)

    def filter_row(self, state: str, row: int) -> int:
        return int(self.table.names[row] != state)

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTION

    def events(self) -> Mapping[ClusterEvent, Hint]:
        """Retry a rejected Pod when its node is added. The queueing hint gets the Pod, and the old and the new Node."""
        return {NODE_ADD: lambda pod, old, new: not pod.node_name or new["metadata"]["name"] == pod.node_name}


PLUGIN = NodeName
