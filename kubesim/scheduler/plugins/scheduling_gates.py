"""SchedulingGates: a Pod with gates does not enter the queue.

Upstream: plugins/schedulinggates/scheduling_gates.go.
"""

from collections.abc import Mapping

from kubesim.scheduler.framework.contract import POD_GATES_ELIMINATED, ClusterEvent, Hint, Plugin, UntilPodUpdate, always
from kubesim.scheduler.state import PodInfo


class SchedulingGates(Plugin):
    """Keeps a Pod out of the queue while it has ``spec.schedulingGates``."""

    name = "SchedulingGates"
    extends = frozenset({"preEnqueue"})
    gated_by = "schedulingGates"  # PreEnqueue is skipped for Pods without this spec field

    def pre_enqueue(self, pod: PodInfo) -> str | None:
        gates = pod.facts.gates  # the names of the gates, from the parsed spec
        return UntilPodUpdate(f"waiting for scheduling gates: [{' '.join(gates)}]") if gates else None

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {POD_GATES_ELIMINATED: always}


PLUGIN = SchedulingGates
