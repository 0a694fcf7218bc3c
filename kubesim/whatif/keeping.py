"""Why a node must stay, whatever room the others have."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from kubesim.api.conditions import is_true
from kubesim.api.documents import value_at
from kubesim.api.meta import annotations_of, controller_of, key_of, labels_of, name_of
from kubesim.api.node_labels import is_control_plane, is_place
from kubesim.autoscaler.drain_rules import SCALE_DOWN_DISABLED
from kubesim.autoscaler.records import DO_NOT_DISRUPT, SAFE_TO_EVICT
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import BUDGETS
from kubesim.kubelet.admission import matches_node
from kubesim.types import Object
from kubesim.whatif import availability
from kubesim.whatif.pods import is_replaceable

DO_NOT_EVICT = "karpenter.sh/do-not-evict"  # the earlier name of do-not-disrupt
PROTECTED = frozenset(((SCALE_DOWN_DISABLED, "true"), (SAFE_TO_EVICT, "false"), (DO_NOT_EVICT, "true")))


def must_stay(cluster: Cluster, movable: Mapping[str, Sequence[Object]]) -> dict[str, str]:
    """The reason for each such node. ``movable`` has the Pods that a drain of each node would evict."""
    reasons, budgets = dict(_with_data(cluster)), availability.of_budgets(cluster)
    statuses = {key_of(each): each.get("status", {}) for each in cluster.objects(BUDGETS)}
    for node in cluster.objects("nodes"):
        pods = movable[name_of(node)]
        found = [
            *(["it is a control plane node"] if is_control_plane(node) else ()),
            *(f"it has the annotation {text}" for text in _protections(node)),
            *(f"Pod {key_of(pod)} {why}" for pod in pods for why in _pod_reasons(pod, budgets.selecting(pod), statuses)),
        ]
        if found:
            reasons[name_of(node)] = found[0]
    return reasons


def has_scratch_data(pod: Object) -> bool:
    """Whether a Pod leaves files on its node that its replacement does not get."""
    return any("emptyDir" in volume or "hostPath" in volume for volume in pod["spec"].get("volumes", ()))


def _protections(obj: Object) -> list[str]:
    """The annotations against scale-down. do-not-disrupt may be a duration, which counts even if it is over."""
    pairs = annotations_of(obj).items()
    return [f'{key}: "{value}"' for key, value in pairs if (key, value) in PROTECTED or (key == DO_NOT_DISRUPT and value != "false")]


def _pod_reasons(pod: Object, budgets: Sequence[str], statuses: Mapping[str, Object]) -> Iterator[str]:
    yield from (f"has the annotation {text}" for text in _protections(pod))
    if controller_of(pod) is None:
        yield "has no controller that would replace it"
    elif not is_replaceable(pod) and annotations_of(pod).get(SAFE_TO_EVICT) != "true":
        yield "runs to completion, and would lose its work"
    if len(budgets) > 1:
        yield f"is covered by several PodDisruptionBudgets, which refuse every eviction: {', '.join(budgets)}"
    for name in budgets if is_true(pod, "Ready") else ():
        if 0 < statuses[name].get("expectedPods", 0) <= statuses[name].get("desiredHealthy", 0):
            yield f"is covered by the PodDisruptionBudget {name}, which never allows an eviction"


def _with_data(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """The nodes that hold a PersistentVolume which is or was in use. A zonal volume is on none of them."""
    holders = defaultdict(list)
    for node in cluster.objects("nodes"):
        for pair in (*labels_of(node).items(), ("metadata.name", name_of(node))):
            holders[pair].append(node)
    for volume in cluster.objects("persistentvolumes"):
        claim, required = volume["spec"].get("claimRef"), value_at(volume, "spec.nodeAffinity.required")
        terms = (required or {}).get("nodeSelectorTerms", ()) if claim else ()
        rules = [each for term in terms for field in ("matchExpressions", "matchFields") for each in term.get(field, ())]
        pairs = [(each["key"], value) for each in rules if not is_place(each["key"]) for value in each.get("values", ())]
        spec = {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}
        is_local = "local" in volume["spec"] or "hostPath" in volume["spec"]
        for node in (node for pair in pairs if is_local or len(holders[pair]) == 1 for node in holders[pair]):
            if matches_node(spec, dict(labels_of(node)), name_of(node)):
                yield name_of(node), f"it holds the volume {name_of(volume)} of the claim {claim.get('namespace')}/{claim.get('name')}"
