"""Cluster Autoscaler's scale-down decision, in two steps. ``shrinking.py`` acts on the result.

1. ``eligible_rows`` finds the nodes whose utilization is at or below the threshold.
2. ``RemovalSimulator`` tries to move their Pods to other nodes. A node is *unneeded* if all its Pods may be evicted and fit elsewhere.

``view`` is the autoscaler's copy of the cluster, and a ``Trial`` makes tentative changes to it. ``view.at[row]`` is a row's node. An array
whose name ends in ``_NR`` has a row per node and a column per resource.

Upstream: core/scaledown/{eligibility,planner}, simulator/utilization.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

from kubesim._core.autoscaler.records import Utilization
from kubesim.api.gpus import GPU, SHARE_RESOURCE
from kubesim.autoscaler.drain_rules import KeepReason, first_blocker, is_stuck_terminating, node_blocker
from kubesim.autoscaler.options import CaOptions
from kubesim.autoscaler.packing import relocate
from kubesim.autoscaler.records import READY, SCALE_DOWN_DISABLED, UNREADY, Node, Pod
from kubesim.autoscaler.trial import Trial
from kubesim.autoscaler.view import View

TO_BE_DELETED = "ToBeDeletedByClusterAutoscaler"
GPU_RESOURCES = (GPU, "amd.com/gpu", SHARE_RESOURCE)
SHARE_SCALE = 10**9
DRAINING_TAINT = {"key": TO_BE_DELETED, "effect": "NoSchedule"}


def utilization(view: View, options: CaOptions) -> Utilization:
    """Return the current utilization of the nodes: their Pods' requests divided by their allocatable resources.

    For a node with ResourceSlices and without a device plugin's GPUs, it is the allocated share of its devices instead.
    """
    table = view.table
    used_NR, allocatable_NR = table.used_NR, table.allocatable_NR
    ignored = list(_ignored_pods(view, options))
    if ignored or view.has_slices:
        used_NR, allocatable_NR = used_NR.copy(), allocatable_NR.copy()
    for row, pod, reduces_allocatable in ignored:
        for column, amount in pod.demand.items():
            used_NR[row, column] -= amount
            if reduces_allocatable:
                allocatable_NR[row, column] -= amount
    if view.has_slices:
        from kubesim.autoscaler.devices import device_utilizations

        for row, share in device_utilizations(view).items():  # it takes the place of the first two columns, cpu and memory
            used_NR[row, :2], allocatable_NR[row, :2] = round(share * SHARE_SCALE), SHARE_SCALE
    gpu_columns = [column for column in map(table.columns.find, GPU_RESOURCES) if column >= 0]
    threshold, gpu_threshold = options.scale_down_utilization_threshold, options.scale_down_gpu_utilization_threshold
    return Utilization(used_NR, allocatable_NR, gpu_columns, threshold, gpu_threshold)


def _ignored_pods(view: View, options: CaOptions) -> Iterator[tuple[int, Pod, bool]]:
    """Yield (row, Pod, reduces_allocatable) for each Pod that does not count towards utilization.

    These are terminating Pods on nodes that are down, which cannot finish terminating, and DaemonSet or mirror Pods if the options ignore
    them. The requests of the latter are also subtracted from the node's allocatable resources.
    """
    for row in view.rows(UNREADY):
        for pod in view.at[row].pods.values():
            if pod.info.is_terminating and not pod.is_daemon:  # ``info`` is the scheduler's record of the Pod
                yield row, pod, False
    ignores_daemons, ignores_mirrors = options.ignore_daemonsets_utilization, options.ignore_mirror_pods_utilization
    if not (ignores_daemons or ignores_mirrors):
        return
    for node in view.nodes.values():
        if len(node.pods) > len(node.movable):  # otherwise it has no DaemonSet or mirror Pods, which are never movable
            for pod in node.pods.values():
                if (ignores_daemons and pod.is_daemon) or (ignores_mirrors and pod.is_mirror):
                    yield node.row, pod, True


def eligible_rows(view: View, options: CaOptions, takes_ready: bool = True) -> list[int]:
    """Return the rows of the autoscaled nodes whose utilization is low enough. Ready nodes qualify only with ``takes_ready``."""
    return utilization(view, options).low_rows(view.columns, takes_ready, options.scale_down_unready_enabled)


class RemovalSimulator:
    """Simulates the removal of nodes, one after the other. A successful removal remains in the trial and uses up PodDisruptionBudgets.

    ``risky`` contains the unneeded nodes whose evictions exceed what a PodDisruptionBudget allows at once, so that their drain must wait.
    """

    def __init__(self, trial: Trial, options: CaOptions, now_ns: int) -> None:
        self._trial, self._options, self._now_ns = trial, options, now_ns
        self.search = trial.view.search(READY, wraps=True)  # the ready nodes; each search continues after the previous match
        self._used_disruptions: Counter[str] = Counter()
        self.risky: set[Node] = set()

    def attempt(self, node: Node, explains: bool = False) -> KeepReason | None:
        """Simulate removing a node. Return why it is needed, or None if it is not. ``explains`` adds the filters' reasons."""
        view = self._trial.view
        pods = self._trial.movable(node)  # the Pods that would need another node
        # Without PodDisruptionBudgets, skip the eviction rules for the Pods that only a budget could protect (``is_freely_evictable``).
        pods_to_check = pods if view.budgets else [pod for pod in pods if not pod.is_freely_evictable]
        if pods_to_check:  # Pods that are stuck terminating are ignored: they neither block the drain nor need another node
            pods = [pod for pod in pods if not is_stuck_terminating(pod, node, self._now_ns)]
            pods_to_check = [pod for pod in pods_to_check if not is_stuck_terminating(pod, node, self._now_ns)]

        # The node's own annotation, or one of its Pods, may forbid the drain.
        keep_reason = node_blocker(node.obj, SCALE_DOWN_DISABLED) if node.is_protected else None
        if not keep_reason and pods_to_check:
            keep_reason = first_blocker(view, pods_to_check, self._options, self._now_ns, self._used_disruptions)
        if keep_reason:
            return keep_reason

        stuck = relocate(self._trial, node, self.search, explains, DRAINING_TAINT, pods)  # the Pod that found no other node, if any
        if stuck:
            details = f": {stuck.reasons}" if stuck.reasons else ""
            return KeepReason("NoPlaceToMovePods", f"Pod {stuck.pod.info.key} fits on no other node{details}")
        if view.budgets:
            self._use_disruptions(node, pods)
        return None

    def _use_disruptions(self, node: Node, pods: list[Pod]) -> None:
        """Count the evictions of ``pods`` against their PodDisruptionBudgets, and mark the node as risky if they exceed one."""
        for pod in pods:
            for name, disruptions_allowed in self._trial.view.budgets_of(pod).items():
                self._used_disruptions[name] += 1
                if disruptions_allowed > 0 and self._used_disruptions[name] > disruptions_allowed:
                    self.risky.add(node)

    def attempt_all(self, rows: Iterable[int], count_max: int) -> tuple[list[int], dict[int, int]]:
        """Simulate removing the nodes in ``rows`` until ``count_max`` of them are unneeded.

        Return the unneeded rows, and a mapping from each needed row to the time at which its blocker expires (0 if it does not).
        """
        unneeded: list[int] = []
        needed: dict[int, int] = {}
        for row in rows:
            if len(unneeded) >= count_max:
                break
            if keep_reason := self.attempt(self._trial.view.at[row]):
                needed[row] = keep_reason.until_ns
            else:
                unneeded.append(row)
        return unneeded, needed
