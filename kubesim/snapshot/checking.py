"""Check that the simulation can reproduce the Pods in a snapshot (a dump of a real cluster), and add a warning where it cannot.

When a dumped Pod is deleted in the simulation, its controller creates a *replacement* from the workload's template. The real cluster's
admission webhooks are not available, so kubesim infers their *mutations* from how the dumped Pods differ from the template, and applies
those to the replacement. It should then have the same scheduling constraints as the original Pod, and be allowed on the same node.
"""

from collections.abc import Iterator

from kubesim.api.meta import controller_of, key_of, labels_of, namespace_of
from kubesim.api.resources import pod_requests
from kubesim.kubelet.admission import matches_node, tolerates
from kubesim.scheduler.state import host_ports
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.owners import filter_active
from kubesim.snapshot.pod_mutations import NO_TEMPLATE, DumpedWorkload, dumped_workloads, has_changed_since_admission
from kubesim.snapshot.replacer import without_label_key_terms
from kubesim.types import Object

SCHEDULING_FIELDS = (
    "nodeSelector", "affinity", "tolerations", "topologySpreadConstraints", "priorityClassName", "schedulerName", "runtimeClassName",
    "resourceClaims", "schedulingGates",
)  # fmt: skip
DEFAULT_TOLERATIONS = tuple(f"node.kubernetes.io/{name}" for name in ("not-ready", "unreachable", "memory-pressure"))
MUTATED_WARNING = "replacements get what Pods have beside their template ({})"
MISMATCH_WARNING = "Pods differ from their replacements in {}"


def check(snapshot: Snapshot) -> None:
    """Warn about inferred mutations that affect scheduling, and about each Pod that the simulation does not reproduce."""
    snapshot.warn_of_each(pair for workload in dumped_workloads(snapshot).values() for pair in _findings(workload))
    snapshot.warn("Pods run on a node that their selector, affinity or tolerations would not get them today", _misplaced_pods(snapshot))


def _findings(workload: DumpedWorkload) -> Iterator[tuple[str, str]]:
    """Yield (warning, name of the affected object) for one workload. Its ``newest`` is the newest Pod of the current template."""
    owner = workload.object
    if owner["kind"] == "DaemonSet":  # their Pods do not move
        return
    if "readinessGates" in workload.newest["spec"]:
        yield "replacements have no readiness gates, because no controller would set them", key_of(owner)
    template = workload.mutations_for(workload.newest).template
    knows_template = template is not NO_TEMPLATE  # False if the dump lacks the revision from which the Pod was made
    template_spec = (template if knows_template else owner["spec"]["template"])["spec"]

    def constraints_of_replacement(pod: Object) -> Object:
        unmutated_pod = {"metadata": {}, "spec": template_spec}
        return _scheduling_constraints(workload.mutations_for(pod).apply_to(unmutated_pod)["spec"])

    # Has admission changed how the Pods are scheduled?
    usual_constraints = constraints_of_replacement(workload.newest)
    if fields := _differences(_scheduling_constraints(template_spec), usual_constraints):
        yield MUTATED_WARNING.format(fields), key_of(owner)
        # "What all got" means the mutations that the namespace's dumped Pods have in common.
        yield "admission changed the Pods of a namespace, and a new workload there gets only what all got", namespace_of(owner)

    # Does each Pod equal the replacement that it would get? Only in a StatefulSet does each have mutations of its own.
    for pod in workload.pods:
        if knows_template and _has_same_constraints(pod, workload.newest) and not has_changed_since_admission(pod):
            continue  # the mutations were read from an equal Pod, so they reproduce this one
        replacement = constraints_of_replacement(pod) if owner["kind"] == "StatefulSet" else usual_constraints
        if fields := _differences(_scheduling_constraints(pod["spec"]), replacement):
            yield MISMATCH_WARNING.format(fields), key_of(pod)


def _has_same_constraints(pod: Object, other: Object) -> bool:
    """Whether two Pods have the same scheduling constraints and requests. Fast, because equal parts of a dump are shared objects."""
    spec = pod["spec"]
    other_spec = other["spec"]
    if list(map(spec.get, SCHEDULING_FIELDS)) != list(map(other_spec.get, SCHEDULING_FIELDS)):
        return False
    if spec["containers"] is other_spec["containers"] and spec.get("initContainers") is other_spec.get("initContainers"):
        return True
    return (pod_requests(spec), host_ports(spec)) == (pod_requests(other_spec), host_ports(other_spec))


def _scheduling_constraints(spec: Object) -> Object:
    """Return the fields of a spec that affect scheduling.

    The result omits what the apiserver adds itself: the default tolerations, and the selector terms derived from ``matchLabelKeys`` and
    ``mismatchLabelKeys``. The requests exclude the overhead, which admission takes from the RuntimeClass.
    """
    parts = {field: without_label_key_terms(spec[field]) for field in SCHEDULING_FIELDS if spec.get(field)}
    parts["tolerations"] = [each for each in spec.get("tolerations", ()) if each.get("key") not in DEFAULT_TOLERATIONS]
    return parts | {"requests": dict(pod_requests({**spec, "overhead": None})), "host ports": host_ports(spec)}


def _differences(left: Object, right: Object) -> str:
    """Return the names of the fields that differ, joined by commas."""
    return ", ".join(field for field in sorted({*left, *right}) if left.get(field) != right.get(field))


def _misplaced_pods(snapshot: Snapshot) -> Iterator[str]:
    """Yield the Pods whose node violates their selector, affinity or tolerations. Transient node.kubernetes.io taints are ignored."""
    for pod in filter_active(snapshot.all("pods")):
        spec = pod["spec"]
        node = snapshot.get("nodes", "", spec.get("nodeName", ""))
        controller = controller_of(pod)
        if node is None or controller is None or controller["kind"] in ("Node", "DaemonSet"):  # never rescheduled onto another node
            continue
        taints = (each for each in node["spec"].get("taints", ()) if each["effect"] != "PreferNoSchedule")
        is_tolerated = all(tolerates(spec, each) for each in taints if not each["key"].startswith("node.kubernetes.io/"))
        has_rules = "nodeSelector" in spec or "affinity" in spec
        if not is_tolerated or (has_rules and not matches_node(spec, dict(labels_of(node)), spec["nodeName"])):
            yield key_of(pod)
