"""Computes the fields of ``metadata`` that the server sets, and checks a request body's type and namespace.

``for_create`` and ``for_update`` return a new dict with an empty ``resourceVersion``. That is the only field that is ever written in place:
``set_resource_version`` sets it once the store has assigned the revision.

Upstream: apiserver/pkg/registry/rest/{create,update,meta}.go.
"""

from typing import Any

from kubesim._core.api.revised import equal_except
from kubesim.api import field
from kubesim.api.errors import ApiError, bad_request, invalid
from kubesim.api.fields.typed import equal
from kubesim.api.kinds import KINDS
from kubesim.api.kinds.contract import Kind
from kubesim.apiserver.registry import Resource
from kubesim.types import Object

GENERATED_BASE_SIZE_MAX = 58  # of a generateName prefix: 63 characters for the name, less 5 for the random suffix
KEPT_AT_CREATE = ("labels", "annotations", "ownerReferences", "finalizers", "managedFields")
IMMUTABLE = ("name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds")


def stored_object(record: Any) -> Object:
    """Return the object in an etcd record. Set its resourceVersion if the server that wrote it has not done so yet."""
    obj: Object = record.value
    if not obj["metadata"]["resourceVersion"]:
        set_resource_version(obj, record.mod_revision)
    return obj


def stored_objects(records: list[Any]) -> list[Object]:
    """``stored_object`` for each record."""
    return list(map(stored_object, records)) if records else []


def as_read(resource: Resource, record: Any) -> Object:
    """Return the object in an etcd record for a reader that sends no request. See ``CustomCodec.peek`` for a custom resource."""
    return stored_object(record) if resource.codec is None else resource.codec.peek([stored_object(record)])[0]


def all_as_read(resource: Resource, records: list[Any]) -> list[Object]:
    """``as_read`` for each record."""
    return stored_objects(records) if resource.codec is None else resource.codec.peek(stored_objects(records))


def set_resource_version(obj: Object, revision: int) -> None:
    """Set the resourceVersion of a newly written object in place, even if it is frozen."""
    dict.__setitem__(obj["metadata"], "resourceVersion", str(revision))


def check_type(resource: Resource, obj: Object) -> None:
    """Raise 400 if the body's apiVersion or kind is not the resource's. Both may be left out."""
    kind = resource.kind
    version, kind_name = obj.get("apiVersion") or resource.api_version, obj.get("kind") or kind.kind
    if version == resource.api_version and kind_name == kind.kind:
        return
    if kind.is_custom and version != resource.api_version:
        raise bad_request(f"the API version in the data ({version}) does not match the expected API version ({resource.api_version})")
    if kind.is_custom:
        raise custom_type_error(resource, obj)
    head = f'{kind_name} in version "{version.rpartition("/")[2]}" cannot be handled as a {kind.kind}: '
    raise bad_request(head + wrong_kind_message(version, kind_name, kind))


def custom_type_error(resource: Resource, obj: Object) -> ApiError:
    """The 422 for a custom resource with the wrong apiVersion or kind."""
    expected = {"kind": resource.kind.kind, "apiVersion": resource.api_version}
    errors = [field.invalid(name, obj[name], f"must be {value}") for name, value in expected.items() if obj.get(name, value) != value]
    return invalid(obj["kind"], (obj.get("metadata") or {}).get("name", ""), errors, resource.kind.group)


def check_namespace(expected: str, given: str | None) -> None:
    """Raise 400 if the body's namespace (``given``) is not the request's (``expected``, which is "" if cluster-scoped)."""
    if expected and given and given != expected:
        raise bad_request("the namespace of the provided object does not match the namespace sent on the request")


def wrong_kind_message(version: str, name: str, kind: Kind) -> str:
    """Upstream's message for a body whose apiVersion is ``version`` and whose kind is ``name``, when ``kind`` was expected."""
    if KINDS.find_gvk(version, name.removesuffix("List")) is None:
        return f'no kind "{name}" is registered for version "{version}" in scheme "k8s.io/kubernetes/pkg/api/legacyscheme/scheme.go:30"'
    package = kind.group.partition(".")[0] or "core"
    return f"converting ({version.rpartition('/')[2]}.{name}) to ({package}.{kind.kind}): unknown conversion"


def for_create(resource: Resource, given: Object, name: str, namespace: str, uid: str, now: str) -> Object:
    """The metadata of a new object: what the client may set, and what only the server sets. ``now`` is RFC 3339."""
    metadata: Object = {"name": name}
    if given.get("generateName"):
        metadata["generateName"] = given["generateName"]
    if resource.namespaced:
        metadata["namespace"] = namespace
    metadata["uid"] = uid
    metadata["resourceVersion"] = ""
    if resource.kind.has_generation:
        metadata["generation"] = 1
    elif given.get("generation"):
        metadata["generation"] = given["generation"]
    metadata["creationTimestamp"] = now
    for key in KEPT_AT_CREATE:
        value = given.get(key)
        if value:
            metadata[key] = value
    if "ownerReferences" in metadata:
        metadata["ownerReferences"] = without_duplicates(metadata["ownerReferences"])
    return metadata


def for_update(given: Object, old: Object) -> Object:
    """Return the metadata for an update: the client's ``given``, with omitted and server-owned fields taken from ``old``."""
    metadata = given.copy()
    metadata["resourceVersion"] = ""
    if given is not old and not _changes_only_annotations(given, old):
        for key in IMMUTABLE:
            if key in old and not metadata.get(key) and metadata.get(key) != 0:  # omitted or empty; a grace period of 0 is a real value
                metadata[key] = old[key]
        if "deletionTimestamp" in old:
            metadata["deletionTimestamp"] = old["deletionTimestamp"]
        _restore_field(metadata, old, "creationTimestamp")
        _restore_field(metadata, old, "generation")
        for key in ("labels", "annotations", "ownerReferences", "finalizers"):
            if key in metadata and not metadata[key]:
                del metadata[key]
        if "ownerReferences" in metadata and metadata["ownerReferences"] is not old.get("ownerReferences"):
            metadata["ownerReferences"] = without_duplicates(metadata["ownerReferences"])
        metadata.pop("selfLink", None)
        if "namespace" not in old:
            metadata.pop("namespace", None)
    return metadata


def _changes_only_annotations(given: Object, old: Object) -> bool:
    """Whether ``given`` needs no repair, as in most updates by controllers."""
    if "annotations" in given and not given["annotations"]:
        return False
    return {**given, "annotations": None} == {**old, "annotations": None}


def _restore_field(metadata: Object, old: Object, key: str) -> None:
    if key in old:
        metadata[key] = old[key]
    else:
        metadata.pop(key, None)


def without_duplicates(references: list[Object]) -> list[Object]:
    """Return the owner references without duplicates, or the same list if it has no duplicates."""
    if len(references) < 2:
        return references
    kept: list[Object] = []
    for reference in references:
        if reference not in kept:
            kept.append(reference)
    return references if len(kept) == len(references) else kept


# By default, only a change outside metadata and status increments the generation. For these resources, a change of the listed metadata
# fields increments it too. None means that the resource's generation is never incremented.
GENERATION_METADATA: dict[str, tuple[str, ...] | None] = {
    "deployments.apps": ("annotations",),
    "endpointslices.discovery.k8s.io": ("labels",),
    "priorityclasses.scheduling.k8s.io": None,
}


def is_next_generation(resource: Resource, new: Object, old: Object) -> bool:
    """Whether an update of the main resource increments ``metadata.generation``."""
    metadata_fields = GENERATION_METADATA.get(resource.name, ())
    if metadata_fields is None:
        return False
    if spec_changed(new, old) or has_type_change(resource, new, old):
        return True
    for key in metadata_fields:
        if new["metadata"].get(key) != old["metadata"].get(key):
            return True
    has_inline_status = resource.kind.is_custom and "status" not in resource.kind.subresources  # its status is then an ordinary field
    return has_inline_status and new.get("status") != old.get("status")


def has_type_change(resource: Resource, new: Object, old: Object) -> bool:
    """Whether a custom resource has a change that Python's ``==`` misses: between 1 and true, or between 0 and false."""
    return resource.kind.is_custom and any(value == old.get(key) and not equal(value, old.get(key)) for key, value in new.items())


def spec_changed(new: Object, old: Object) -> bool:
    """Whether anything outside metadata and status differs. O(1) where the parts are the same objects."""
    for key, value in new.items():
        if key not in ("metadata", "status") and value is not old.get(key) and value != old.get(key):
            return True
    return any(key not in new for key in old if key not in ("metadata", "status"))


def equal_except_version(new: Object, old: Object) -> bool:
    """Whether an update changes nothing at all (the resourceVersion aside), so that nothing needs to be written."""
    return equal_except(new, old, "metadata") and equal_except(new["metadata"], old["metadata"], "resourceVersion")
