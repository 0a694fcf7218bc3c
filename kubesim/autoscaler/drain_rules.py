"""Which Pods keep their node, by the rules of Cluster Autoscaler and of Karpenter. ``plan`` obeys both.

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

LOCAL_VOLUMES = f"{CA_PREFIX}safe-to-evict-local-volumes"
CUSTOM_CONTROLLERS = "skip-nodes-with-custom-controller-pods"
REPLICATING = frozenset(("ReplicaSet", "ReplicationController", "StatefulSet", "Job"))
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
DISRUPTED = {"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}


class Stay(NamedTuple):
    """Why a node is not removed.

    Attributes:
        reason: Upstream's name of the reason.
        message: A sentence.
        until_ns: When it lapses; 0 if it does not by itself.
        setting: The flag, field or annotation to change so that it no longer applies; "" if there is none.
    """

    reason: Reason
    message: str
    until_ns: int = 0
    setting: str = ""


def node_blocker(node: Object, annotation: str) -> Stay | None:
    """Whether a node has this autoscaler's annotation against its removal."""
    if annotations_of(node).get(annotation) != "true":
        return None
    return Stay(NODE_REASONS[annotation], f'it has {annotation}: "true"', setting=annotation)


def is_left_behind(pod: Pod, node: Node, now_ns: int) -> bool:
    """Whether Cluster Autoscaler ignores a terminating Pod: it is long overdue, or will be, since its node is down."""
    if pod.is_unguarded or not pod.info.is_terminating:
        return False
    grace_ns = pod.obj["spec"].get("terminationGracePeriodSeconds", 30) * SECOND
    return not node.is_ready or now_ns > parse_time(pod.obj["metadata"]["deletionTimestamp"]) + grace_ns + 30 * SECOND


def first_blocker(view: View, pods: Iterable[Pod], options: DrainOptions, now_ns: int, spent: Counter[str] | None = None) -> Stay | None:
    """Why Cluster Autoscaler cannot evict all of these Pods. ``spent`` counts other nodes' disruptions, by PodDisruptionBudget."""
    for pod in pods:
        if stay := drain_blocker(view, pod, options, now_ns, spent):
            return stay
    return None


def drain_blocker(view: View, pod: Pod, options: DrainOptions, now_ns: int, spent: Counter[str] | None = None) -> Stay | None:
    """Why Cluster Autoscaler cannot evict a Pod. The first rule that applies decides."""
    if not pod.moves or (pod.is_unguarded and not view.budgets):
        return None
    (kind, owner), what, safe = pod.owner, f"Pod {pod.info.key}", pod.annotations.get(SAFE_TO_EVICT)
    if kind in REPLICATING and options.skip_nodes_with_custom_controller_pods and not view.has_controller(pod):
        message = f"{what} belongs to {kind} {owner}, but there is no built-in {kind} of that name"
        return Stay("ControllerNotFound", message, setting=CUSTOM_CONTROLLERS)
    if safe == "true":
        return None
    if safe == "on-completion":
        return Stay("BlockedByOnCompletionPod", f"{what} has {SAFE_TO_EVICT}: on-completion and is still running", setting=SAFE_TO_EVICT)
    if not kind and not view.replaces_bare_pods:
        return Stay("NotReplicated", f"{what} has no controller that would replace it", setting=SAFE_TO_EVICT)
    if kind and kind not in REPLICATING and options.skip_nodes_with_custom_controller_pods:
        return Stay("NotReplicated", f"{what} belongs to a custom controller, {kind} {owner}", setting=CUSTOM_CONTROLLERS)
    budgets = view.budgets_of(pod)
    if pod.info.namespace == "kube-system" and options.skip_nodes_with_system_pods and not budgets:
        return _system_pod(pod, options.blocking_system_pod_distruption_timeout_ns, now_ns)
    if safe == "false":
        return Stay("NotSafeToEvictAnnotation", f'{what} has {SAFE_TO_EVICT}: "false"', setting=SAFE_TO_EVICT)
    if options.skip_nodes_with_local_storage and (volume := local_volume(pod.obj)):
        return Stay("LocalStorageRequested", f"{what} has local storage in the volume {volume}", setting="skip-nodes-with-local-storage")
    return _exhausted(what, {name: allowed - (spent[name] if spent else 0) for name, allowed in budgets.items()})


def _system_pod(pod: Pod, age_ns: int, now_ns: int) -> Stay | None:
    if now_ns > pod.created_ns + age_ns:
        return None
    message = f"Pod {pod.info.key} is a system Pod without a PodDisruptionBudget, and younger than {format_duration(age_ns)}"
    return Stay("UnmovableKubeSystemPod", message, pod.created_ns + age_ns + 1, "skip-nodes-with-system-pods")


def local_volume(pod: Object) -> str:
    """The name of a Pod's first volume on the node's disk that is not marked as safe to lose, or ""."""
    safe = annotations_of(pod).get(LOCAL_VOLUMES, "").split(",")
    for volume in pod["spec"].get("volumes") or ():
        is_local = "hostPath" in volume or ("emptyDir" in volume and (volume["emptyDir"] or {}).get("medium") != "Memory")
        if is_local and volume["name"] not in safe:
            return str(volume["name"])
    return ""


def _exhausted(what: str, budgets: dict[str, int]) -> Stay | None:
    name = next((name for name, allowed in budgets.items() if allowed < 1), None)
    setting = f"PodDisruptionBudget {name}"
    return Stay("NotEnoughPdb", f"{what} is covered by {setting}, which allows no more disruptions", setting=setting) if name else None


def do_not_disrupt(pod: Pod, now_ns: int) -> Stay | None:
    """Karpenter's annotation on a Pod: "true", or a duration from the Pod's start."""
    value = pod.annotations.get(DO_NOT_DISRUPT)
    if value is None or pod.info.is_terminating:
        return None
    stay = Stay("DoNotDisrupt", f'Pod {pod.info.key} has {DO_NOT_DISRUPT}: "{value}"', setting=DO_NOT_DISRUPT)
    try:
        span_ns = parse_go_duration(value)
    except ValueError:
        return stay if value == "true" else None
    started = (pod.obj.get("status") or {}).get("startTime")
    until_ns = (parse_time(started) if started else pod.created_ns) + span_ns
    return stay._replace(until_ns=until_ns) if now_ns < until_ns else None


def disruption_blocker(view: View, pod: Pod, now_ns: int) -> Stay | None:
    """Why Karpenter cannot evict a Pod. Bare Pods, local storage and system Pods do not hold it back."""
    return do_not_disrupt(pod, now_ns) or (budget_blocker(view, pod) if view.budgets else None)


def budget_blocker(view: View, pod: Pod) -> Stay | None:
    """Why PodDisruptionBudgets refuse the eviction of a Pod now."""
    budgets, what = view.budgets_of(pod), f"Pod {pod.info.key}"
    if not budgets or pod.is_mirror or pod.info.is_terminating or (pod.is_daemon and tolerates(pod.obj["spec"], DISRUPTED)):
        return None  # it is not evicted
    if len(budgets) > 1:
        return Stay("SeveralPdbs", f"{what} is covered by several PodDisruptionBudgets ({', '.join(budgets)}), so it cannot be evicted")
    policy = view.budgets[next(iter(budgets))]["spec"].get("unhealthyPodEvictionPolicy")
    return None if policy == "AlwaysAllow" and status_of(pod.obj, "Ready") == "False" else _exhausted(what, budgets)


def is_pinned(view: View, pod: Pod, now_ns: int) -> bool:
    """Whether Karpenter expects a Pod to stay on a node that it removes, and so keeps no other place for it."""
    specs = [view.budgets[name]["spec"] for name in view.budgets_of(pod)]
    allows_none = any(spec.get("maxUnavailable") in (0, "0%") or spec.get("minAvailable") == "100%" for spec in specs)
    return bool(do_not_disrupt(pod, now_ns) or ((allows_none or len(specs) > 1) and budget_blocker(view, pod)))
