"""Explain why a pending Pod's PersistentVolumeClaims and disks rule out nodes:

    It uses the claim data, whose volume pv-1 has a nodeAffinity for zone=a; every node has zone=b.

Each ``check_`` function gets the nodes that are still candidates, and the scheduler's plugin for its topic. It calls
``plugin.filter(state, rows)`` with a state that has only the claim or disk in question. The result has a code for each node, which is 0
if the node passes. ``nodes.rule_out`` drops the rejected nodes, and has an ``_explain_`` function word the cause. ``nodes.block``
records a cause that holds for all nodes.

The *reach* of a volume is the node selector terms of the nodes that can use it. That of a StorageClass selects the nodes for which it can
provision volumes, and is empty if it has no provisioner.

``plugin.objects`` has the API objects that the scheduler knows, such as claims and volumes. ``claims`` is a module of helpers, whereas
``Claims`` is the state of VolumeBinding's filter. ``plugin.pre_filter`` returns a ``Prepared`` state if the filter is to run.
"""

from functools import partial

from kubesim.api.meta import annotations_of, is_terminating, name_of
from kubesim.api.volume_annotations import SELECTED_NODE
from kubesim.report.units import format_amount
from kubesim.scheduler.framework.contract import Plugin, Prepared
from kubesim.scheduler.pending import volume_hints
from kubesim.scheduler.pending.cause import VOLUME, VOLUME_IN_USE, PendingCause
from kubesim.scheduler.pending.labels import format_terms, offered_labels
from kubesim.scheduler.pending.remaining import RemainingNodes, either, listed, workloads_of
from kubesim.scheduler.pending.volume_matching import volume_mismatch
from kubesim.scheduler.plugins.node_volume_limits import NodeVolumeLimits
from kubesim.scheduler.plugins.volume_binding import NO_SPACE, Claims
from kubesim.scheduler.plugins.volume_restrictions import RestrictedVolumes
from kubesim.scheduler.plugins.volume_zone import STABLE_KEY_OF, ZoneLabel, zone_labels_of
from kubesim.scheduler.plugins.volumes import claims
from kubesim.scheduler.plugins.volumes.attachments import limits_of
from kubesim.scheduler.state import Ints, Objects, PodInfo, Requirement
from kubesim.types import Object

FIELD = "spec.volumes"
VOLUMES = "persistentvolumes"


def _claim_cause(name: str, detail: str, offers: str, hint: str) -> PendingCause:
    """Return a cause that reads "It uses the claim {name}, {detail}; {offers}." The ``hint`` says what to change."""
    clause = f", {detail}" if detail else ""
    asks = f"uses the claim {name}{clause}"
    return PendingCause(kind=VOLUME, asks=asks, asks_without_name=f"uses a claim{clause}", offers=offers, field=FIELD, key=name, hint=hint)


def check_claims(nodes: RemainingNodes, pod: PodInfo, plugin: Plugin) -> None:
    """Rule out the nodes on which a claim can get no volume, or cannot reach the one that it has."""
    objects = plugin.objects
    waiting: list[Object] = []  # the claims that are bound once the Pod has a node
    for name, is_ephemeral in claims.claim_uses(pod):
        claim = claims.claim_of(objects, pod.namespace, name)
        if claim is None:
            offers = f"the namespace {pod.namespace} has no such PersistentVolumeClaim"
            # Only its controller can create the claim of an ephemeral volume.
            hint = "" if is_ephemeral else f"name a claim that exists, or create {name}"
            nodes.block(_claim_cause(name, "", offers, hint))
        elif is_terminating(claim):
            nodes.block(
                _claim_cause(name, "", "that claim is being deleted", f"name another claim, or create {name} again once it is gone")
            )
        elif claims.is_bound(claim):
            is_rejected = plugin.filter(Claims(bound=(claim,), waiting=()), nodes.rows) != 0
            nodes.rule_out(is_rejected, partial(_explain_bound, nodes, objects, claim))
        elif claim["spec"].get("volumeName") or not claims.waits_for_consumer(objects, claim):
            # Such a claim must be bound before the Pod is scheduled, so no choice of node helps.
            nodes.block(_explain_unbound(nodes, objects, claim))
        else:
            waiting.append(claim)

    # Claims compete for the free volumes, so each is checked together with the smaller ones that can be served.
    served: list[Object] = []
    for claim in sorted(waiting, key=claims.requested_bytes):
        is_rejected = plugin.filter(Claims(bound=(), waiting=(*served, claim)), nodes.rows) != 0
        nodes.rule_out(is_rejected, partial(_explain_waiting, nodes, plugin, claim))
        if not is_rejected.all():
            served.append(claim)


def _explain_bound(nodes: RemainingNodes, objects: Objects, claim: Object, rows: Ints) -> PendingCause:
    """Explain a bound claim whose volume these nodes cannot reach, or which has lost its volume."""
    volume = objects.get(VOLUMES, claim["spec"]["volumeName"])
    if volume is None:
        return _explain_unbound(nodes, objects, claim)
    reach = claims.reach_of(volume)
    detail = f"whose volume {name_of(volume)} has a nodeAffinity for {format_terms(reach)}"
    return _claim_cause(name_of(claim), detail, offered_labels(nodes, reach, rows), volume_hints.for_unreachable(nodes, reach, rows))


def _explain_unbound(nodes: RemainingNodes, objects: Objects, claim: Object) -> PendingCause:
    """Explain a claim that gets no volume, whatever the node."""
    name = name_of(claim)
    volume_name = claim["spec"].get("volumeName")
    hint = volume_hints.for_unmatched(nodes, objects, claim)
    if volume_name and objects.get(VOLUMES, volume_name) is None:
        return _claim_cause(name, f"which has the volumeName {volume_name}", "there is no such PersistentVolume", hint)

    class_name = claims.class_name_of(claim)
    storage_class = claims.class_of(objects, claim)
    detail = f"which asks for storageClassName {class_name}" if class_name else "which has no storageClassName"
    if storage_class and claims.provisioning_reach(storage_class) and not volume_name:
        offers = f"the provisioner {storage_class['provisioner']} has created no volume for it"
        return _claim_cause(name, detail, offers, volume_hints.for_unprovisioned(claim))
    # No volume will be provisioned, so the claim depends on those that exist.
    if mismatch := volume_mismatch(claim, objects.all(VOLUMES)):
        return _claim_cause(name, f"which asks for {mismatch.asked}", mismatch.offered, hint)
    if volume_name or claims.volumes_for(objects, claim):
        return _claim_cause(name, "", "a volume matches, but is not bound yet", hint="")
    lacks_class = class_name and storage_class is None
    offers = "there is no such StorageClass" if lacks_class else "there is no free PersistentVolume, and no provisioner creates one"
    return _claim_cause(name, detail, offers, hint)


def _explain_waiting(nodes: RemainingNodes, plugin: Plugin, claim: Object, rows: Ints) -> PendingCause:
    """Explain why a claim with the binding mode WaitForFirstConsumer gets no volume on these nodes. The first reason that holds wins."""
    objects = plugin.objects
    name = name_of(claim)
    class_name = claims.class_name_of(claim)
    codes = plugin.filter(Claims(bound=(), waiting=(claim,)), rows)
    fits_alone = (codes == 0).any()
    if fits_alone:
        return _claim_cause(name, "", "its other claims take the volumes that match", f"add a PersistentVolume for {name}")
    if selected := annotations_of(claim).get(SELECTED_NODE):
        hint = f"create {name} again"
        return _claim_cause(name, f"whose volume is being provisioned for {selected}", f"that rules out {nodes.each_of(rows)}", hint)
    if (codes == NO_SPACE).any():
        size = format_amount("memory", claims.requested_bytes(claim))  # storage has the same units as memory
        detail = f"which asks for {size} of the StorageClass {class_name}"
        offers = f"no CSIStorageCapacity has that much for {nodes.any_of(rows)}"
        return _claim_cause(name, detail, offers, f"add storage, or create {name} again with a smaller request")
    if reach := claims.provisioning_reach(claims.class_of(objects, claim)):
        detail = f"whose StorageClass {class_name} has allowedTopologies for {format_terms(reach)}"
        hint = either(volume_hints.for_reaching(nodes, reach), f"create {name} again with a StorageClass that serves {nodes.one_of(rows)}")
        return _claim_cause(name, detail, offered_labels(nodes, reach, rows), hint)
    if matching := claims.volumes_for(objects, claim):
        reach = claims.reach_of(matching[0])
        detail = f"whose matching volume {name_of(matching[0])} has a nodeAffinity for {format_terms(reach)}"
        # A claim takes no other volume while one is reserved for it.
        action = "add" if claims.is_free(matching[0]) else f"replace {name_of(matching[0])} with"
        hint = either(volume_hints.for_reaching(nodes, reach), f"{action} a PersistentVolume for {name} that {nodes.one_of(rows)} reaches")
        return _claim_cause(name, detail, offered_labels(nodes, reach, rows), hint)
    return _explain_unbound(nodes, objects, claim)


def check_zones(nodes: RemainingNodes, pod: PodInfo, plugin: Plugin) -> None:
    """Rule out the nodes outside the zone or region with which a bound volume is labelled."""
    for name in pod.facts.claims:
        claim = claims.claim_of(plugin.objects, pod.namespace, name)
        volume = plugin.objects.get(VOLUMES, claim["spec"].get("volumeName") or "") if claim else None
        if volume is None:
            continue
        for label in zone_labels_of(volume):
            is_outside = plugin.filter((label,), nodes.rows) != 0
            nodes.rule_out(is_outside, partial(_explain_zone, nodes, name, volume, label))


def _explain_zone(nodes: RemainingNodes, claim_name: str, volume: Object, label: ZoneLabel, rows: Ints) -> PendingCause:
    key, values = label
    detail = f"whose volume {name_of(volume)} has the label {key}={listed(sorted(values), 'or')}"
    # An old volume may have the beta label for a zone, while the nodes have only the stable one that has replaced it.
    node_key = key if key in nodes.table.labels[rows[0]] else STABLE_KEY_OF.get(key, key)
    in_zone = Requirement(node_key, "In", tuple(sorted(values)))
    hint = volume_hints.for_unreachable(nodes, ((in_zone,),), rows)
    return _claim_cause(claim_name, detail, nodes.label_values(node_key, rows), hint)


def check_exclusive_use(nodes: RemainingNodes, pod: PodInfo, plugin: Plugin) -> None:
    """Rule out all nodes if a ReadWriteOncePod claim is in use, and those on which another Pod has the same inline disk."""
    prepared = plugin.pre_filter(pod)
    if not isinstance(prepared, Prepared):
        return
    in_use_cause = partial(PendingCause, kind=VOLUME_IN_USE, field=FIELD, is_contention=True)
    for key in prepared.state.exclusive_claims:  # "namespace/name" of each ReadWriteOncePod claim
        name = key.partition("/")[2]
        users = nodes.users_of(name)
        if not users:
            continue
        hint = "give each Pod a volume of its own, or use a new claim with ReadWriteMany"
        cause = _claim_cause(name, "which is ReadWriteOncePod", f"a Pod of {workloads_of(users)} uses it already", hint)
        nodes.block(in_use_cause(asks=cause.asks, asks_without_name=cause.asks_without_name, offers=cause.offers, key=name, hint=hint))

    def explain_disk(name: str, rows: Ints) -> PendingCause:
        offers = f"another Pod has that disk on {nodes.each_of(rows)}"
        return in_use_cause(asks=f"mounts a disk as the volume {name}", offers=offers, key=name, hint="give each Pod a volume of its own")

    for disk in prepared.state.disks:
        is_taken = plugin.filter(RestrictedVolumes(disks=(disk,), exclusive_claims=()), nodes.rows) != 0
        nodes.rule_out(is_taken, partial(explain_disk, disk["name"]))


def check_attachments(nodes: RemainingNodes, pod: PodInfo, plugin: NodeVolumeLimits) -> None:
    """Rule out the nodes that lack a driver, or can attach no more volumes."""

    def explain_driver(driver: str, rows: Ints) -> PendingCause:
        offers = f"{nodes.each_of(rows)} lacks that driver in its CSINode"
        return PendingCause(
            kind=VOLUME, asks=f"attaches volumes of {driver}", offers=offers, field=FIELD, hint=f"install {driver} on a node"
        )

    def explain(rows: Ints) -> PendingCause:
        volumes = set(claims.csi_volumes_of(pod, plugin.objects))
        drivers = sorted({driver for driver, _ in volumes})
        limits: set[int] = set()
        for row in rows.tolist():
            csi_node = plugin.objects.get("csinodes", nodes.table.names[row] or "")
            limit_by_driver = limits_of(csi_node)
            limits.update(limit_by_driver[driver] for driver in drivers if driver in limit_by_driver)
        fits_empty_node = len(volumes) <= max(limits, default=0)
        return PendingCause(
            kind=VOLUME,
            asks=f"attaches volumes of {listed(drivers)}",
            offers=f"{nodes.each_of(rows)} would exceed its CSINode's limit of {listed(map(str, sorted(limits)), 'or')}",
            field=FIELD,
            hint=either("use fewer volumes", nodes.further_node_hint("" if fits_empty_node else " with a higher limit")),
            is_contention=True,
        )

    # The plugin also rejects a Pod whose claim does not exist, but ``check_claims`` has reported that.
    if isinstance(plugin.pre_filter(pod), Prepared) and not plugin.missing_claim_number(pod):
        for driver in plugin.required_drivers(pod):
            nodes.rule_out(plugin.lacking_rows(driver)[nodes.rows], partial(explain_driver, driver))
        nodes.rule_out(plugin.filter(pod, nodes.rows) == 1, explain)
