"""The spare capacity that the capacity planner (``whatif.plan``) must keep, and how much of it a cluster lacks.

The user can require *headroom*, a share of CPU and memory that stays unrequested, and that the Pods of any one lost node or zone fit
elsewhere. A shortage is either predicted with a ``Forecast``, which runs only the scheduling algorithm, or simulated on a copy of the
cluster.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from kubesim.api.conditions import is_true
from kubesim.api.meta import controller_of
from kubesim.api.node_labels import ZONE, is_control_plane, permanent_taints, zone_of
from kubesim.api.resources import CPU, MEMORY, node_amounts
from kubesim.cluster.cluster import Cluster
from kubesim.types import Object
from kubesim.whatif.forecast import Forecast, UnplacedPods
from kubesim.whatif.impact import ImpactTracker
from kubesim.whatif.isolation import run_until_idle
from kubesim.whatif.pods import workload_of
from kubesim.whatif.upgrades import STALL_TIMEOUT_NS

SIMULATED_FAILURES_MAX = 6  # node or zone failures to simulate, the hardest first; the others are predicted
HEADROOM_UNITS = {CPU: 1000, MEMORY: 4 << 30}  # in millicores and bytes; lacking this much headroom counts like one unschedulable Pod
EPSILON = 1e-9


class Shortage(NamedTuple):
    """Missing spare capacity.

    ``headroom`` is in units of 1 CPU or 4 GiB. ``pods`` counts unschedulable Pods, summed over all node or zone failures.
    """

    headroom: float = 0
    pods: int = 0

    @property
    def total(self) -> float:
        """Both measures in one number, which is 0 if nothing is missing."""
        return self.headroom + self.pods

    def is_within(self, other: "Shortage") -> bool:
        """Whether this shortage is no larger than ``other`` in both measures."""
        return self.headroom <= other.headroom + EPSILON and self.pods <= other.pods


class _Deficit(NamedTuple):
    """The headroom that is missing of one resource: its amount in ``HEADROOM_UNITS``, and a message for the user."""

    amount: float
    message: str


class Unmet(NamedTuple):
    """The requirements that a cluster does not meet, each with a message.

    ``lacking`` has the resources and workloads that need more capacity. ``confined`` has the workloads that can run only on the lost nodes,
    so that more capacity would not help them.
    """

    lacking: dict[str, str]
    confined: dict[str, str]


@dataclass(frozen=True)
class SpareCapacity:
    """The spare capacity that the user asked for.

    ``headroom`` is the share of CPU and memory that must stay unrequested. ``survive`` is "node" or "zone" if the Pods of any single lost
    node or zone must fit elsewhere.
    """

    headroom: float = 0
    survive: str | None = None

    @property
    def is_requested(self) -> bool:
        """Whether the user asked for any spare capacity."""
        return self != SpareCapacity()

    def predicted(self, forecast: Forecast) -> Shortage:
        """Return the shortage that a forecast predicts."""
        unplaceable_count = sum(len(_unplaceable_without(forecast, nodes)) for nodes in self.losses(forecast).values())
        return Shortage(self._headroom_deficit(forecast), unplaceable_count)

    def simulated(self, cluster: Cluster) -> Shortage:
        """Return the shortage of a cluster. Only the hardest failures are simulated, and the others are predicted."""
        if not self.is_requested:
            return Shortage()
        forecast = Forecast(cluster)
        losses = self.losses(forecast)
        # By loss: how many Pods fit nowhere else. The predictions of the hardest losses are then replaced by simulations.
        counts = {name: len(_unplaceable_without(forecast, nodes)) for name, nodes in losses.items()}
        hardest = sorted(losses, key=lambda name: (-counts[name], -_requested_on(forecast, losses[name])[CPU]))
        for name in hardest[:SIMULATED_FAILURES_MAX]:
            counts[name] = cluster.branch(partial(_pending_without, nodes=losses[name]))  # runs on a copy of the cluster
        return Shortage(self._headroom_deficit(forecast), sum(counts.values()))

    def unmet(self, cluster: Cluster) -> Unmet:
        """Explain which requirements the cluster does not meet."""
        forecast = Forecast(cluster)
        confined: dict[str, str] = {}
        lacking = {name: deficit.message for name, deficit in self._missing_headroom(forecast).items()}
        for name, nodes in self.losses(forecast).items():
            for pod, message in _unplaceable_without(forecast, nodes):
                workload = workload_of(cluster, pod)
                if workload not in confined and workload not in lacking:
                    reasons = confined if _is_confined_to(forecast, nodes, pod) else lacking
                    reasons[workload] = f"after the loss of {self.survive} {name}: {message}"
        return Unmet(lacking, confined)

    def losses(self, forecast: Forecast) -> dict[str, list[str]]:
        """Return each loss that the cluster must survive: the name of the failed node or zone -> the nodes lost with it."""
        if not self.survive:
            return {}
        groups = defaultdict(list)
        for name, node in forecast.nodes.items():
            groups[name if self.survive == "node" else zone_of(node)].append(name)
        return {name: nodes for name, nodes in groups.items() if name}

    def _headroom_deficit(self, forecast: Forecast) -> float:
        return sum(deficit.amount for deficit in self._missing_headroom(forecast).values())

    def _missing_headroom(self, forecast: Forecast) -> dict[str, _Deficit]:
        """Return the headroom that is missing, for each resource and set of taints.

        Nodes with different taints are checked separately, because they serve different Pods.
        """
        if not self.headroom:
            return {}
        missing = {}
        for group, names in _usable_nodes_by_taints(forecast).items():
            used = _requested_on(forecast, names)
            if not any(map(forecast.movable, names)):  # a drain would evict nothing from these nodes
                continue
            for resource, unit in HEADROOM_UNITS.items():
                total = sum(node_amounts(forecast.node(name)["status"]["allocatable"]).get(resource, 0) for name in names)
                deficit = used[resource] - (1 - self.headroom) * total
                if total and deficit > EPSILON * total:
                    message = f"{1 - used[resource] / total:.1%} is free, not {self.headroom:.0%}"
                    missing[f"{resource} of {group}"] = _Deficit(deficit / unit, message)
        return missing


def _usable_nodes_by_taints(forecast: Forecast) -> dict[str, list[str]]:
    """Group the ready, uncordoned nodes under a description of their taints. Tainted control plane nodes are left out."""
    groups = defaultdict(list)
    for name, node in forecast.nodes.items():
        taints = ", ".join(sorted(each["key"] for each in permanent_taints(node) if each["effect"] != "PreferNoSchedule"))
        is_reserved = taints and is_control_plane(node)
        if is_true(node, "Ready") and not node["spec"].get("unschedulable") and not is_reserved:
            groups[f"nodes with the taint {taints}" if taints else "nodes without taints"].append(name)
    return groups


def parse_spare_capacity(cluster: Cluster, headroom: float | str, survive: str | None, has_zones: bool) -> SpareCapacity:
    """Validate and parse the ``headroom`` and ``survive`` options of a plan. Raises ValueError.

    ``has_zones`` is whether any of the plan's node pools specifies zones.
    """
    text = str(headroom).strip()
    try:
        number = float(text.removesuffix("%"))
    except ValueError:
        number = -1  # rejected by the range check below
    share = number / 100 if text.endswith("%") or number >= 1 else number  # "20%", 20 and 0.2 all mean a fifth
    if not 0 <= share < 1:
        raise ValueError(f'headroom is {headroom!r}; expected a share below 100%, such as "20%" or 0.2')
    if survive not in (None, "node", "zone"):
        raise ValueError(f'survive is {survive!r}; expected "node" or "zone"')
    if survive == "zone" and not has_zones and not any(map(zone_of, cluster.objects("nodes"))):
        raise ValueError(f"no node has the label {ZONE} and no pool has zones, so there is no zone to lose")
    return SpareCapacity(share, survive)


def _requested_on(forecast: Forecast, nodes: list[str]) -> Counter[str]:
    """Return the total CPU and memory requests of the Pods on ``nodes``."""
    # ``facts`` is a Pod's parsed spec. Its ``real`` requests lack the non-zero defaults that the scheduler uses for scoring.
    requests = [info.facts.requests.real for name in nodes for info in forecast.pods(name)]
    return Counter({resource: sum(each.get(resource, 0) for each in requests) for resource in HEADROOM_UNITS})


def _unplaceable_without(forecast: Forecast, nodes: list[str]) -> UnplacedPods:
    """Predict which Pods of ``nodes`` would fit nowhere else, as (Pod, message). Pods without a controller are ignored."""
    with forecast.trial():  # undoes the changes at the end of the block
        displaced_pods = forecast.remove_nodes(nodes)
        unplaced = forecast.place(filter(controller_of, displaced_pods))
    return unplaced


def _is_confined_to(forecast: Forecast, nodes: list[str], pod: Object) -> bool:
    """Whether a Pod can run only on ``nodes``: it would fit on no other node even if it requested no resources."""
    spec = {key: value for key, value in pod["spec"].items() if key not in ("initContainers", "resources", "overhead", "resourceClaims")}
    without_requests = {**pod, "spec": {**spec, "containers": [{"name": "main"}]}}
    with forecast.trial():
        forecast.remove_nodes(nodes)
        return bool(forecast.nodes and forecast.place([without_requests]))  # ``place`` returns the Pods that fit nowhere


def _pending_without(cluster: Cluster, nodes: list[str]) -> int:
    """Delete nodes, as a cloud provider would, and count the Pods left pending. Deletion frees volumes and Pod names."""
    tracker = ImpactTracker(cluster)
    for name in nodes:
        cluster.remove_node(name)
    cluster.run_for("2m")  # until the Pod garbage collector has deleted the nodes' Pods
    run_until_idle(cluster, STALL_TIMEOUT_NS)
    return sum(tracker.impact().pending.values())
