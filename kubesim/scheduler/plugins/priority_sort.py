"""PrioritySort: Pods are tried by priority, then by the time when they were queued.

Upstream: plugins/queuesort/priority_sort.go.
"""

from typing import Any

from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.state import PodInfo


class PrioritySort(Plugin):
    """The default order of the active queue."""

    name = "PrioritySort"
    extends = frozenset({"queueSort"})

    def sort_key(self, pod: PodInfo, timestamp_ns: int) -> Any:
        return -pod.facts.priority, timestamp_ns


PLUGIN = PrioritySort
