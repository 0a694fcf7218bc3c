"""Check the model against the dump: each running Pod's replacement should have the same constraints and be allowed on its node."""

from collections import defaultdict
from collections.abc import Iterator

from kubesim.api.meta import controller_of, key_of, labels_of, namespace_of
from kubesim.api.resources import pod_requests
from kubesim.kubelet.admission import matches_node, tolerates
from kubesim.scheduler.state import host_ports
from kubesim.snapshot.admitted import NO_TEMPLATE, Owner, owners_of
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.owners import active
from kubesim.snapshot.replacer import unmerged
from kubesim.types import Object

SCHEDULED_BY = (
    "nodeSelector", "affinity", "tolerations", "topologySpreadConstraints", "priorityClassName", "schedulerName", "runtimeClassName",
    "resourceClaims", "schedulingGates",
)  # fmt: skip
DEFAULT_TOLERATIONS = tuple(f"node.kubernetes.io/{name}" for name in ("not-ready", "unreachable", "memory-pressure"))
GAINED, UNLIKE = "replacements get what Pods have beside their template ({})", "Pods differ from their replacements in {}"


def check(snapshot: Snapshot) -> None:
    """Warn about learned admission mutations, and about each Pod that the model does not reproduce."""
    found: defaultdict[str, list[str]] = defaultdict(list)
    for owner in owners_of(snapshot).values():
        for assumption, name in _findings(owner):
            found[assumption].append(name)
    for assumption, names in sorted(found.items()):
        snapshot.warn(assumption, names)
    snapshot.warn("Pods run on a node that their selector, affinity or tolerations would not get them today", _misplaced(snapshot))


def _findings(owner: Owner) -> Iterator[tuple[str, str]]:
    if owner.object["kind"] == "DaemonSet":  # their Pods do not move
        return
    template = owner.object["spec"]["template"]
    if "readinessGates" in owner.newest["spec"]:
        yield "replacements have no readiness gates, because no controller would set them", key_of(owner.object)
    present = owner.changes(owner.newest).template
    new = {"metadata": {}, "spec": template["spec"] if present is NO_TEMPLATE else present["spec"]}
    usual = _scheduled_by(owner.changes(owner.newest).applied(new)["spec"])
    if fields := _differences(_scheduled_by(new["spec"]), usual):
        yield GAINED.format(fields), key_of(owner.object)
        yield "admission changed the Pods of a namespace, and a new workload there gets only what all got", namespace_of(owner.object)
    for pod in owner.pods:
        if _is_like(pod, owner.newest) and present is not NO_TEMPLATE:
            continue
        is_own = owner.object["kind"] == "StatefulSet"
        replacement = _scheduled_by(owner.changes(pod).applied(new)["spec"]) if is_own else usual
        if fields := _differences(_scheduled_by(pod["spec"]), replacement):
            yield UNLIKE.format(fields), key_of(pod)


def _is_like(pod: Object, other: Object) -> bool:
    """Whether two Pods have the same scheduling constraints and requests. Fast, because equal parts of a dump are shared objects."""
    spec, like = pod["spec"], other["spec"]
    if any(spec.get(field) is not like.get(field) and spec.get(field) != like.get(field) for field in SCHEDULED_BY):
        return False
    return spec["containers"] is like["containers"] or (pod_requests(spec), host_ports(spec)) == (pod_requests(like), host_ports(like))


def _scheduled_by(spec: Object) -> Object:
    """Return the fields of a spec that affect scheduling, without the default tolerations that built-in admission adds."""
    parts = {field: unmerged(spec[field]) for field in SCHEDULED_BY if spec.get(field)}
    parts["tolerations"] = [each for each in spec.get("tolerations", ()) if each.get("key") not in DEFAULT_TOLERATIONS]
    return parts | {"requests": dict(pod_requests({**spec, "overhead": None})), "host ports": host_ports(spec)}


def _differences(left: Object, right: Object) -> str:
    return ", ".join(field for field in sorted({*left, *right}) if left.get(field) != right.get(field))


def _misplaced(snapshot: Snapshot) -> Iterator[str]:
    """Yield the Pods whose node violates their selector, affinity or tolerations. Transient node.kubernetes.io taints are ignored."""
    for pod in active(snapshot.all("pods")):
        spec, node = pod["spec"], snapshot.get("nodes", "", pod["spec"].get("nodeName", ""))
        if node is None or (controller_of(pod) or {"kind": "Node"})["kind"] in ("Node", "DaemonSet"):
            continue
        taints = (each for each in node["spec"].get("taints", ()) if each["effect"] != "PreferNoSchedule")
        is_tolerated = all(tolerates(spec, each) for each in taints if not each["key"].startswith("node.kubernetes.io/"))
        has_rules = "nodeSelector" in spec or "affinity" in spec
        if not is_tolerated or (has_rules and not matches_node(spec, dict(labels_of(node)), spec["nodeName"])):
            yield key_of(pod)
