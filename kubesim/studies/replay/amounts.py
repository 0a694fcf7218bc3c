"""Resources as policies and rank functions name them.

A name is "cpu" (in millicores), "memory" (in bytes), "pods", an extended resource such as "nvidia.com/gpu", or "gpu", which counts whole
and fractional GPUs together. An extended resource that nothing has is 0.
"""

from collections.abc import Callable
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.api.resources import PODS
from kubesim.scheduler import NodeTable
from kubesim.scheduler.state import Ints, is_resource_name
from kubesim.workload.traces.trace import Trace, constant


class NodeAmounts(NamedTuple):
    """Views of one resource in the node table. They must be divided by ``unit``."""

    allocatable_N: Ints
    used_N: Ints
    unit: int


class Amounts:
    """The requests of a trace's Pods and the resources of the nodes, by name. ``table_of`` returns the node table on first use."""

    def __init__(self, trace: Trace, table_of: Callable[[], NodeTable]) -> None:
        self._trace = trace
        self._table_of = table_of
        self._requests: dict[str, Any] = {}
        self._nodes: dict[str, NodeAmounts] = {}
        self._viewed: tuple[object, int, int] = (None, 0, 0)  # the array, the node version and the number of rows that those views are of

    @cached_property
    def table(self) -> NodeTable:
        """The node table."""
        return self._table_of()

    def requests_P(self, resource: str) -> Any:
        """Return each Pod's request, read-only. Raises KeyError for an unknown name."""
        if resource not in self._requests:
            name, unit = resolve(resource, self._trace)
            trace = self._trace
            if name in trace.resources:
                request_P = trace.requests_PR[:, trace.resources.index(name)]
            else:
                request_P = constant(int(name == PODS), trace.pod_count)
            self._requests[resource] = read_only(request_P if unit == 1 else request_P / unit)
        return self._requests[resource]

    def of_nodes(self, resource: str) -> NodeAmounts:
        """Return what each node has of a resource, and what its Pods request. Raises KeyError for an unknown name."""
        table = self.table
        array, version, count = self._viewed
        if array is not table.used_NR or version != table.node_epoch or count != table.row_count:
            self._viewed = (table.used_NR, table.node_epoch, table.row_count)
            self._nodes.clear()
        return self._nodes.get(resource) or self._view(resource)

    def _view(self, resource: str) -> NodeAmounts:
        table, count = self.table, self.table.row_count
        name, unit = resolve(resource, self._trace)
        if name == PODS:
            self._nodes[resource] = NodeAmounts(table.pod_count_max_N[:count], table.pod_count_N[:count], unit)
        elif (column := table.columns.find(name)) >= 0:
            self._nodes[resource] = NodeAmounts(table.allocatable_NR[:count, column], table.used_NR[:count, column], unit)
        else:
            return NodeAmounts(np.zeros(count, np.int64), np.zeros(count, np.int64), unit)
        return self._nodes[resource]


def resolve(resource: str, trace: Trace) -> tuple[str, int]:
    """Return the name that Pods and nodes have for a resource, and how much of that counts as 1. Raises KeyError for an unknown name."""
    check_resource(resource, trace)
    if resource != "gpu":
        return resource, 1
    return (SHARE_RESOURCE, WHOLE) if SHARE_RESOURCE in trace.resources else (GPU, 1)  # the former counts whole GPUs too


def check_resource(resource: str, trace: Trace) -> None:
    """Raise KeyError for a name that no resource can have, which would otherwise read as 0."""
    if resource not in (*trace.resources, "gpu", PODS) and not is_resource_name(resource):
        raise KeyError(f"there is no resource {resource!r}; expected one of {', '.join(trace.resources)}, gpu or pods")


def read_only(array: Any) -> Any:
    """Forbid writes through an array, and return it."""
    array.setflags(False)  # by position, which takes half the time
    return array
