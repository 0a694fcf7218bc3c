"""The rules by which a Pod or an annotation blocks the removal of a node, for Cluster Autoscaler and for Karpenter.

Each ``*_blocker`` function returns a ``KeepReason`` (a *blocker*), or None if nothing blocks. The capacity planner ``whatif.plan`` obeys
the rules of both autoscalers.

``view`` is the autoscaler's cache of the cluster, and a *budget* is a PodDisruptionBudget. ``Pod`` is the autoscaler's record of a Pod. Its
flag ``is_movable`` means that the Pod would need another node after a drain, unlike a DaemonSet Pod. Its flag ``is_freely_evictable`` is a
shortcut: it is set if only a budget could block the Pod's eviction.

Upstream: cluster-autoscaler/simulator/drainability/rules; karpenter/pkg/controllers/state/statenode.go, pkg/utils/pdb.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Literal, NamedTuple

from kubesim.api.conditions import status_of
from kubesim.api.meta import annotations_of
from kubesim.autoscaler.options import DrainOptions
from kubesim.autoscaler.records import CA_PREFIX, DO_NOT_DISRUPT, SAFE_TO_EVICT, SCALE_DOWN_DISABLED, Node, Pod
from kubesim.autoscaler.view import View
from kubesim.kernel.time import SECOND, format_duration, parse_go_duration, parse_time
from kubesim.kubelet.admission import tolerates
from kubesim.types import Object

SAFE_VOLUMES_ANNOTATION = f"{CA_PREFIX}safe-to-evict-local-volumes"
CUSTOM_PODS_FLAG = "skip-nodes-with-custom-controller-pods"
TERMINATION_MARGIN_NS = 30 * SECOND  # how long after its grace period a terminating Pod counts as stuck
REPLICATING_KINDS = frozenset(("ReplicaSet", "ReplicationController", "StatefulSet", "Job"))
Reason = Literal[
    "NotAutoscaled", "Starting", "CurrentlyBeingDeleted", "Removed", "Flapping", "NotEnoughPdb", "SeveralPdbs", "LosesWork",
    # Cluster Autoscaler's
    "ClusterUnhealthy", "ScaleDownDisabled", "ScaleDownDisabledAnnotation", "NodeGroupMinSizeReached", "MinimalResourceLimitExceeded",
    "NotUnderutilized", "NotReplicated", "ControllerNotFound", "UnmovableKubeSystemPod", "NotSafeToEvictAnnotation",
    "BlockedByOnCompletionPod", "LocalStorageRequested", "NoPlaceToMovePods", "ScaleDownFailed", "NotUnneededYet", "NotUnneededLongEnough",
    "Unneeded",
    # Karpenter's
    "DoNotDisrupt", "Unconsolidatable", "NotConsolidatableYet", "Nominated", "DisruptionBudget", "Consolidatable",
]  # fmt: skip
NODE_REASONS: dict[str, Reason] = {SCALE_DOWN_DISABLED: "ScaleDownDisabledAnnotation", DO_NOT_DISRUPT: "DoNotDisrupt"}
DISRUPTED_TAINT = {"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}


class KeepReason(NamedTuple):
    """The reason why a node is not removed.

    Attributes:
        reason: Upstream's name of the reason.
        message: An explanation for the user.
        until_ns: When the reason expires; 0 if it does not expire.
        setting: The flag, field or annotation to change so that the reason no longer applies; "" if there is none.
    """

    reason: Reason
    message: str
    until_ns: int = 0
    setting: str = ""


def node_blocker(node: Object, annotation: str) -> KeepReason | None:
    """Return a blocker if the node has ``annotation``, which forbids its removal, set to "true"."""
    if annotations_of(node).get(annotation) != "true":
        return None
    return KeepReason(NODE_REASONS[annotation], f'it has {annotation}: "true"', setting=annotation)


def is_stuck_terminating(pod: Pod, node: Node, now_ns: int) -> bool:
    """Return whether Cluster Autoscaler ignores a terminating Pod, because it is long past its grace period or its node is down."""
    if pod.is_freely_evictable or not pod.info.is_terminating:
        return False
    grace_ns = pod.obj["spec"].get("terminationGracePeriodSeconds", 30) * SECOND
    return not node.is_ready or now_ns > parse_time(pod.obj["metadata"]["deletionTimestamp"]) + grace_ns + TERMINATION_MARGIN_NS


def first_blocker(
    view: View, pods: Iterable[Pod], options: DrainOptions, now_ns: int, used_disruptions: Counter[str] | None = None
) -> KeepReason | None:
    """Return the first reason why Cluster Autoscaler cannot evict one of these Pods.

    ``used_disruptions`` counts the evictions already planned for other nodes, by PodDisruptionBudget.
    """
    for pod in pods:
        if blocker := drain_blocker(view, pod, options, now_ns, used_disruptions):
            return blocker
    return None


def drain_blocker(
    view: View, pod: Pod, options: DrainOptions, now_ns: int, used_disruptions: Counter[str] | None = None
) -> KeepReason | None:
    """Return why Cluster Autoscaler cannot evict a Pod. The first rule that applies decides."""
    if not pod.is_movable or (pod.is_freely_evictable and not view.budgets):
        return None
    kind, owner = pod.owner  # the kind and name of its controller; both are empty if it has none
    pod_label = f"Pod {pod.info.key}"
    safe_to_evict = pod.annotations.get(SAFE_TO_EVICT)
    if kind in REPLICATING_KINDS and options.skip_nodes_with_custom_controller_pods and not view.has_controller(pod):
        message = f"{pod_label} belongs to {kind} {owner}, but there is no built-in {kind} of that name"
        return KeepReason("ControllerNotFound", message, setting=CUSTOM_PODS_FLAG)
    if safe_to_evict == "true":
        return None
    if safe_to_evict == "on-completion":
        return KeepReason(
            "BlockedByOnCompletionPod", f"{pod_label} has {SAFE_TO_EVICT}: on-completion and is still running", setting=SAFE_TO_EVICT
        )
    if not kind and not view.replaces_bare_pods:  # the replay of a workload trace recreates even Pods without a controller
        return KeepReason("NotReplicated", f"{pod_label} has no controller that would replace it", setting=SAFE_TO_EVICT)
    if kind and kind not in REPLICATING_KINDS and options.skip_nodes_with_custom_controller_pods:
        return KeepReason("NotReplicated", f"{pod_label} belongs to a custom controller, {kind} {owner}", setting=CUSTOM_PODS_FLAG)
    budgets = view.budgets_of(pod)
    if pod.info.namespace == "kube-system" and options.skip_nodes_with_system_pods and not budgets:
        return _system_pod_blocker(pod, options.blocking_system_pod_distruption_timeout_ns, now_ns)
    if safe_to_evict == "false":
        return KeepReason("NotSafeToEvictAnnotation", f'{pod_label} has {SAFE_TO_EVICT}: "false"', setting=SAFE_TO_EVICT)
    if options.skip_nodes_with_local_storage and (volume := local_volume(pod.obj)):
        return KeepReason(
            "LocalStorageRequested", f"{pod_label} has local storage in the volume {volume}", setting="skip-nodes-with-local-storage"
        )
    disruptions_left = {name: allowed - (used_disruptions[name] if used_disruptions else 0) for name, allowed in budgets.items()}
    return _exhausted_budget_blocker(pod_label, disruptions_left)


def _system_pod_blocker(pod: Pod, timeout_ns: int, now_ns: int) -> KeepReason | None:
    """Return a blocker for a kube-system Pod without a budget, unless the Pod is older than ``timeout_ns``."""
    if now_ns > pod.created_ns + timeout_ns:
        return None
    message = f"Pod {pod.info.key} is a system Pod without a PodDisruptionBudget, and younger than {format_duration(timeout_ns)}"
    return KeepReason("UnmovableKubeSystemPod", message, pod.created_ns + timeout_ns + 1, "skip-nodes-with-system-pods")


def local_volume(pod: Object) -> str:
    """Return the name of a Pod's first volume on the node's disk that is not annotated as safe to lose, or ""."""
    safe = annotations_of(pod).get(SAFE_VOLUMES_ANNOTATION, "").split(",")
    for volume in pod["spec"].get("volumes") or ():
        is_local = "hostPath" in volume or ("emptyDir" in volume and (volume["emptyDir"] or {}).get("medium") != "Memory")
        if is_local and volume["name"] not in safe:
            return str(volume["name"])
    return ""


def _exhausted_budget_blocker(pod_label: str, budgets: dict[str, int]) -> KeepReason | None:
    """Return a blocker if one of ``budgets``, which maps each name to the disruptions that it still allows, allows none."""
    name = next((name for name, allowed in budgets.items() if allowed < 1), None)
    if not name:
        return None
    budget_label = f"PodDisruptionBudget {name}"
    return KeepReason("NotEnoughPdb", f"{pod_label} is covered by {budget_label}, which allows no more disruptions", setting=budget_label)


def do_not_disrupt(pod: Pod, now_ns: int) -> KeepReason | None:
    """Return a blocker if Karpenter's do-not-disrupt annotation protects a Pod. Its value is "true", or a duration from the Pod's start."""
    value = pod.annotations.get(DO_NOT_DISRUPT)
    if value is None or pod.info.is_terminating:
        return None
    blocker = KeepReason("DoNotDisrupt", f'Pod {pod.info.key} has {DO_NOT_DISRUPT}: "{value}"', setting=DO_NOT_DISRUPT)
    try:
        span_ns = parse_go_duration(value)
    except ValueError:
        return blocker if value == "true" else None
    started = (pod.obj.get("status") or {}).get("startTime")
    until_ns = (parse_time(started) if started else pod.created_ns) + span_ns
    return blocker._replace(until_ns=until_ns) if now_ns < until_ns else None


def disruption_blocker(view: View, pod: Pod, now_ns: int) -> KeepReason | None:
    """Return why Karpenter cannot evict a Pod. Pods without a controller, local storage and system Pods do not block Karpenter."""
    return do_not_disrupt(pod, now_ns) or (budget_blocker(view, pod) if view.budgets else None)


def budget_blocker(view: View, pod: Pod) -> KeepReason | None:
    """Return why PodDisruptionBudgets would refuse the eviction of a Pod now."""
    budgets, pod_label = view.budgets_of(pod), f"Pod {pod.info.key}"
    if not budgets or pod.is_mirror or pod.info.is_terminating or (pod.is_daemon and tolerates(pod.obj["spec"], DISRUPTED_TAINT)):
        return None  # no budget covers the Pod, or the drain does not evict it
    if len(budgets) > 1:
        return KeepReason(
            "SeveralPdbs", f"{pod_label} is covered by several PodDisruptionBudgets ({', '.join(budgets)}), so it cannot be evicted"
        )
    policy = view.budgets[next(iter(budgets))]["spec"].get("unhealthyPodEvictionPolicy")
    if policy == "AlwaysAllow" and status_of(pod.obj, "Ready") == "False":
        return None
    return _exhausted_budget_blocker(pod_label, budgets)


def is_unevictable(view: View, pod: Pod, now_ns: int) -> bool:
    """Return whether Karpenter considers a Pod impossible to evict, and therefore reserves no capacity for it on other nodes."""
    specs = [view.budgets[name]["spec"] for name in view.budgets_of(pod)]
    allows_none = any(spec.get("maxUnavailable") in (0, "0%") or spec.get("minAvailable") == "100%" for spec in specs)
    return bool(do_not_disrupt(pod, now_ns) or ((allows_none or len(specs) > 1) and budget_blocker(view, pod)))
