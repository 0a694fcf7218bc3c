"""The hints for a claim that gets no volume, or whose volume the remaining nodes cannot reach.

The spec of a claim is immutable, so a claim changes only by being *created again*. One with a ``volumeName`` binds no other volume, and no
provisioner serves it. A *reach* is the node selector terms of a volume.
"""

from kubesim.api.meta import is_terminating, name_of, phase_of
from kubesim.scheduler.pending.labels import format_terms
from kubesim.scheduler.pending.remaining import RemainingNodes, either, listed
from kubesim.scheduler.pending.ties import selects_by_name
from kubesim.scheduler.pending.volume_matching import UNAVAILABLE, closest_first, differences
from kubesim.scheduler.plugins.volumes import claims
from kubesim.scheduler.state import Ints, Objects
from kubesim.types import Object


def for_unreachable(nodes: RemainingNodes, reach: claims.Reach, rows: Ints) -> str:
    """Return the hint for a bound volume that these nodes cannot use."""
    if nodes.is_displaced and nodes.could_match():
        return "use a volume that fresh nodes reach, or keep a node that reaches this one, as an upgrade in place does"
    return either(for_reaching(nodes, reach), f"move the data to a volume that {nodes.one_of(rows)} reaches")


def for_reaching(nodes: RemainingNodes, reach: claims.Reach) -> str:
    """Say how the Pod can get a node that reaches a volume. Return "" if there can be none, as with local volumes on two nodes."""
    reaching_rows = nodes.candidate_rows[claims.in_reach(reach, nodes.table, nodes.candidate_rows)]
    # Some of these nodes may be ruled out only by the Pod's own selector.
    unselected_rows = nodes.fitting(reaching_rows, ignoring=["NodeAffinity"])
    if len(unselected_rows) and not len(nodes.fitting(unselected_rows)):
        return f"let the Pod's nodeSelector and node affinity allow {nodes.each_of(unselected_rows[:1])}"
    if not selects_by_name(reach):
        return nodes.further_node_hint(f" with {format_terms(reach)}") if reach else ""
    is_absent = not len(reaching_rows)
    return f"provide the node with {format_terms(reach)}" if is_absent and nodes.could_match() else ""


def for_unprovisioned(claim: Object) -> str:
    """Return the hint for a claim for which the provisioner of its class has created no volume."""
    spec = claim["spec"]
    if spec.get("dataSource") or spec.get("dataSourceRef"):  # the provisioner may be running, and only waiting for that source
        return ""
    if spec.get("selector"):  # a provisioner need not support selectors
        return f"add a PersistentVolume that matches {name_of(claim)}"
    return f"run that provisioner, or create {name_of(claim)} again with a StorageClass whose provisioner runs"


def for_unmatched(nodes: RemainingNodes, objects: Objects, claim: Object) -> str:
    """Return the hint for a claim that no provisioner serves, and that can bind none of the existing volumes."""
    name = name_of(claim)
    candidates = closest_first(claim, objects.all("persistentvolumes"))
    use_closest = _how_to_bind(nodes, claim, candidates[0]) if candidates else ""
    volume_name = claim["spec"].get("volumeName")
    if not volume_name:
        return either(use_closest, f"add a PersistentVolume that matches {name}", _how_to_provision(objects, claim))
    if not candidates:
        use_closest = f"create the PersistentVolume {volume_name}"
    return either(use_closest, f"create {name} again with the volumeName of a free volume that matches")


def _how_to_bind(nodes: RemainingNodes, claim: Object, volume: Object) -> str:
    """Say how a claim can get this volume. Return "" if that is in use, is being deleted, or would not serve the Pod."""
    is_reached = claims.in_reach(claims.reach_of(volume), nodes.table, nodes.rows).any()
    # A volume that is released with another policy than Retain is about to lose its data.
    is_reclaimed = phase_of(volume) in ("Released", "Failed") and volume["spec"].get("persistentVolumeReclaimPolicy") != "Retain"
    if phase_of(volume) == "Bound" or is_terminating(volume) or is_reclaimed or not is_reached:
        return ""
    # These are the claim's fields that the volume does not satisfy. UNAVAILABLE means here that its claimRef names another claim.
    fields = [each.field for each in differences(claim, volume)]
    steps = []
    if UNAVAILABLE in fields:
        is_kept_for_another = phase_of(volume) != "Released" and not claim["spec"].get("volumeName")
        if is_kept_for_another:
            return ""
        fields.remove(UNAVAILABLE)
        steps.append(f"remove the claimRef of the PersistentVolume {name_of(volume)}, which keeps its data")
    if fields:
        # A claim that only omits the field gets the default class.
        needs_empty_class = "storageClassName" in fields and not claims.class_name_of(volume)
        remark = ' (write storageClassName: "")' if needs_empty_class else ""
        steps.append(f"create {name_of(claim)} again and change its {listed(fields)} to suit {name_of(volume)}{remark}")
    return ", and ".join(steps)


def _how_to_provision(objects: Objects, claim: Object) -> str:
    """Say how a claim can get a provisioner. Return "" if it has a selector, which a provisioner need not support."""
    if claim["spec"].get("selector"):
        return ""
    class_name = claims.class_name_of(claim)
    other_class = f"create {name_of(claim)} again with a StorageClass whose provisioner runs"
    if class_name and claims.class_of(objects, claim) is None:
        return either(f"create the StorageClass {class_name} with a provisioner", other_class)
    if not class_name and claim["spec"].get("storageClassName") is None:  # "" would refuse the default class
        return "add a default StorageClass with a provisioner"
    return other_class
