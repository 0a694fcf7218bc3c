"""The invariants of owner references: adoption and release by workloads, and garbage collection."""

from kubesim.api import meta
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.contract import CREATE_POD, DELETE_POD, Checks, Problems
from kubesim.testing.invariants.state import REPLICA_SETS, RESOURCES, State, Unknown, Write, controller_uid
from kubesim.testing.invariants.terms import describe, field, images, is_active, is_finished, selects
from kubesim.types import Object

collector = Checks("garbage-collector-controller", "")
CLUSTER_SCOPED = ("Namespace", "Node", "PersistentVolume", "VolumeAttachment")
FOREGROUND, ORPHAN = "foregroundDeletion", "orphan"


def _child_resource(kind: str) -> str:
    return REPLICA_SETS if kind == "Deployment" else "pods"


def _is_member(owner: Object, child: Object) -> bool:
    prefix, _, ordinal = meta.name_of(child).rpartition("-")
    has_name = owner["kind"] != "StatefulSet" or (prefix == meta.name_of(owner) and ordinal.isdecimal())
    return has_name and selects(owner, child)


def _creates_its_own(state: State, owner: Object, child: Object) -> Problems:
    """A workload creates only children that it controls and selects, from its template, and none once it is deleted."""
    if meta.is_terminating(owner):
        yield f"belongs to {describe(owner)}, which is being deleted"
    if controller_uid(child) != meta.uid_of(owner) or not selects(owner, child):
        yield f"is not controlled and selected by {describe(owner)}"
    if owner["kind"] not in ("Deployment", "StatefulSet") and not _is_made_from(owner["spec"]["template"], child):
        yield f"is not made from the template of {describe(owner)}"


def _is_made_from(template: Object, pod: Object) -> bool:
    """The controller and admission add annotations."""
    has_annotations = field(template, "metadata", "annotations", default={}).items() <= meta.annotations_of(pod).items()
    has_selector = field(pod, "spec", "nodeSelector", default={}) == field(template, "spec", "nodeSelector", default={})
    return images(pod) == images(template) and has_annotations and has_selector


def _deletes_its_own(state: State, owner: Object, child: Object) -> Problems:
    """A workload deletes only children that it controls."""
    if controller_uid(child) != meta.uid_of(owner):
        yield f"is not controlled by {describe(owner)}"


def _adopts_and_releases_by_selector(state: State, write: Write) -> Problems:
    """A workload adopts only an orphan that it selects, while neither is deleted, and releases only a child that it does not select."""
    owner, before, after = state.subject, controller_uid(write.old), controller_uid(write.new)
    if owner is None or before == after:
        return
    is_selected = _is_member(owner, write.old)
    is_either_deleted = meta.is_terminating(owner) or meta.is_terminating(write.old)
    if after and (before or is_either_deleted or not is_selected):
        yield f"may not be adopted by {describe(owner)}"
    if not after and is_selected:
        yield f"is released, though {describe(owner)} selects it"


def _controls_what_it_selects(state: State, owner: Object) -> Problems:
    """A workload controls no child that it does not select, and leaves no orphan that it selects."""
    if meta.is_terminating(owner) or is_finished(owner) or "managedBy" in owner["spec"]:
        return
    resource = _child_resource(owner["kind"])
    for child in state.children(owner, resource):
        if is_active(child) and not selects(owner, child):
            yield f"has not released {describe(child)}"
    for orphan in state.children({"metadata": {"uid": ""}}, resource):
        if meta.namespace_of(orphan) == meta.namespace_of(owner) and is_active(orphan) and _is_member(owner, orphan):
            yield f"has not adopted {describe(orphan)}"


def _owner(state: State, obj: Object, reference: Object) -> Object | None:
    """Return the object that a reference names, or None if it is gone."""
    kind = reference["kind"]
    is_cluster_scoped = kind in CLUSTER_SCOPED
    is_known = kind in RESOURCES and reference["apiVersion"] == f"{RESOURCES[kind].partition('.')[2]}/v1".lstrip("/")
    if not is_known or not (is_cluster_scoped or meta.namespace_of(obj)):
        raise Unknown
    owner = state.get(RESOURCES[kind], reference["name"], None if is_cluster_scoped else obj)
    return owner if owner is not None and meta.uid_of(owner) == reference["uid"] else None


def _is_deleted_with(obj: Object, finalizer: str) -> bool:
    return meta.is_terminating(obj) and finalizer in meta.finalizers_of(obj)


def _keeps_dependents(owner: Object | None) -> bool:
    return owner is not None and not _is_deleted_with(owner, FOREGROUND)


def _references_to(state: State, owner: Object) -> list[Object]:
    objects = [each for resource in RESOURCES.values() for each in state.all(resource)]
    return [reference for each in objects for reference in meta.owner_references_of(each) if reference["uid"] == meta.uid_of(owner)]


def _deletes_only_garbage(state: State, write: Write) -> Problems:
    """The garbage collector deletes an object only if each of its owners is gone or is deleted in the foreground."""
    owners = [_owner(state, write.old, each) for each in meta.owner_references_of(write.old)]
    if not owners or any(map(_keeps_dependents, owners)):
        yield "is no garbage"


def _waits_for_dependents(state: State, write: Write) -> Problems:
    """The garbage collector removes only its own finalizers, only after the dependents, and no reference to a living owner."""
    removed = set(meta.finalizers_of(write.old)) - set(meta.finalizers_of(write.new))
    if removed - {FOREGROUND, ORPHAN}:
        yield f"loses the finalizers {sorted(removed)}"
    if removed:
        for reference in _references_to(state, write.old):
            if ORPHAN in removed or reference.get("blockOwnerDeletion"):
                yield "is let go before its dependents"
    kept = [each["uid"] for each in meta.owner_references_of(write.new)]
    for reference in meta.owner_references_of(write.old):
        owner = None if reference["uid"] in kept else _owner(state, write.old, reference)
        if owner is not None and not meta.is_terminating(owner):
            yield f"loses its owner {describe(owner)}"


def _leaves_no_garbage(state: State, obj: Object) -> Problems:
    """No object has an owner that is gone, and no deletion waits for dependents that do not exist."""
    if not meta.is_terminating(obj):
        for reference in meta.owner_references_of(obj):
            if not _keeps_dependents(_owner(state, obj, reference)):
                yield f"belongs to {reference['kind']} {reference['name']}, which is gone"
    elif ORPHAN in meta.finalizers_of(obj):
        yield "has not orphaned its dependents"
    elif FOREGROUND in meta.finalizers_of(obj) and not any(each.get("blockOwnerDeletion") for each in _references_to(state, obj)):
        may_have_custom_dependents = state.all("customresourcedefinitions.apiextensions.k8s.io")
        if not may_have_custom_dependents:
            yield "waits for dependents, and has none"


def _register() -> None:
    for kind in ("DaemonSet", "Deployment", "Job", "ReplicaSet", "ReplicationController", "StatefulSet"):
        workload, children = Checks(f"{kind.lower()}-controller", RESOURCES[kind]), _child_resource(kind)
        workload.at_child(rules.ADOPTION, "create", resource=children)(_creates_its_own)
        workload.at_child(rules.ADOPTION, "delete", resource=children)(_deletes_its_own)
        workload.at_write(rules.ADOPTION, "update", resource=children)(_adopts_and_releases_by_selector)
        workload.final(rules.ADOPTION, despite=(CREATE_POD, DELETE_POD))(_controls_what_it_selects)
    for resource in RESOURCES.values():
        collector.at_write(rules.OWNERS, "delete", resource=resource)(_deletes_only_garbage)
        collector.at_write(rules.OWNERS, "update", resource=resource)(_waits_for_dependents)
        collector.final(rules.OWNERS, resource)(_leaves_no_garbage)


_register()
