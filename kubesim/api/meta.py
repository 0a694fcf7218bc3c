"""Helpers that read an API object's ``metadata``, and helpers that return a copy with one field changed.

Objects are read-only once sent or stored, so nothing here modifies an argument. A copy shares its unchanged parts with the original.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from kubesim._core.api import objects
from kubesim._core.apiserver import delivery
from kubesim.types import Object

_EMPTY: Mapping[str, str] = {}
PLACEHOLDER_ANNOTATION = "kubesim.dev/stand-in"  # the annotation on placeholders for objects that a dump lacks
SCHEDULED_AT_ANNOTATION = "batch.kubernetes.io/cronjob-scheduled-timestamp"  # on the Jobs that a CronJob has started

key_of = delivery.key_of  # ``namespace/name``, or ``name`` for a cluster-scoped object: the key of informers and work queues
controller_of = objects.controller_of  # the owner reference with ``controller: true``, or None


def deployment_name(replica_set: str, template_hash: str | None) -> str | None:
    """Return the Deployment that a ReplicaSet is named after, or None if the name does not end in its Pods' ``pod-template-hash``.

    For example, the ReplicaSet web-5d8f with the hash 5d8f belongs to the Deployment web.
    """
    suffix = f"-{template_hash}"
    if template_hash and replica_set.endswith(suffix):
        return replica_set.removesuffix(suffix)
    return None


def name_of(obj: Object) -> str:
    """``metadata.name``, empty if unset."""
    name: str = obj["metadata"].get("name", "")
    return name


def namespace_of(obj: Object) -> str:
    """``metadata.namespace``, empty for a cluster-scoped object."""
    namespace: str = obj["metadata"].get("namespace", "")
    return namespace


def uid_of(obj: Object) -> str:
    """``metadata.uid``, empty until the apiserver assigns one."""
    uid: str = obj["metadata"].get("uid", "")
    return uid


def key(namespace: str, name: str) -> str:
    """Return ``namespace/name``, or only the name if ``namespace`` is empty."""
    return f"{namespace}/{name}" if namespace else name


def split_key(text: str) -> tuple[str, str]:
    """Split a key into (namespace, name). The namespace is empty for a cluster-scoped object."""
    namespace, slash, name = text.partition("/")
    return (namespace, name) if slash else ("", namespace)


def labels_of(obj: Object) -> Mapping[str, str]:
    """The labels, empty if there are none; read-only."""
    return obj["metadata"].get("labels") or _EMPTY


def annotations_of(obj: Object) -> Mapping[str, str]:
    """The annotations, empty if there are none; read-only."""
    return obj["metadata"].get("annotations") or _EMPTY


def is_terminating(obj: Object) -> bool:
    """Whether the object has a ``deletionTimestamp``: it waits for its finalizers or for the end of its grace period."""
    return obj["metadata"].get("deletionTimestamp") is not None


def generation_of(obj: Object) -> int:
    """``metadata.generation``, 0 if the kind has none."""
    generation: int = obj["metadata"].get("generation", 0)
    return generation


def owner_references_of(obj: Object) -> list[Object]:
    """``metadata.ownerReferences``, read-only."""
    return obj["metadata"].get("ownerReferences") or []


def finalizers_of(obj: Object) -> Sequence[str]:
    """``metadata.finalizers``, read-only."""
    return obj["metadata"].get("finalizers") or ()


def phase_of(obj: Object) -> str:
    """``status.phase``, empty if there is none yet."""
    phase: str = (obj.get("status") or {}).get("phase", "")
    return phase


def is_controlled_by(obj: Object, owner: Object) -> bool:
    """Whether ``owner`` (by uid) is the managing controller of ``obj``."""
    reference = controller_of(obj)
    return reference is not None and reference["uid"] == owner["metadata"]["uid"]


def controller_reference(owner: Object) -> Object:
    """The owner reference that a controller puts on the objects that it creates (metav1.NewControllerRef).

    ``owner`` must have apiVersion, kind, name and uid.
    """
    metadata = owner["metadata"]
    return {
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": metadata["name"],
        "uid": metadata["uid"],
        "controller": True,
        "blockOwnerDeletion": True,
    }


def with_field(obj: Object, path: tuple[str, ...], value: Any) -> Object:
    """A copy of ``obj`` with ``value`` at ``path``; only the dicts on the path are copied, missing ones are made."""
    head, rest = path[0], path[1:]
    copy = obj.copy()
    copy[head] = with_field(obj.get(head) or {}, rest, value) if rest else value
    return copy


def without_field(obj: Object, path: tuple[str, ...]) -> Object:
    """A copy of ``obj`` without the field at ``path``; the object itself when it has no such field."""
    head, rest = path[0], path[1:]
    if head not in obj:
        return obj
    if not rest:
        copy = obj.copy()
        del copy[head]
        return copy
    child = obj[head]
    changed = without_field(child, rest) if isinstance(child, dict) else child
    return obj if changed is child else {**obj, head: changed}


def without_keys(values: Mapping[str, Any], *keys: str) -> Object:
    """A copy of ``values`` without the ``keys``. It is always a new dict, which the caller may change."""
    copy = dict(values)
    for name in keys:
        copy.pop(name, None)
    return copy


def with_metadata(obj: Object, **changes: Any) -> Object:
    """A copy of ``obj`` with fields of ``metadata`` set, or removed where the value is None."""
    metadata = obj["metadata"].copy()
    for field, value in changes.items():
        if value is None:
            metadata.pop(field, None)
        else:
            metadata[field] = value
    copy = obj.copy()
    copy["metadata"] = metadata
    return copy


def _with_map_entries(obj: Object, field: str, changes: Mapping[str, str | None]) -> Object:
    values = dict(obj["metadata"].get(field) or _EMPTY)
    for name, value in changes.items():
        if value is None:
            values.pop(name, None)
        else:
            values[name] = value
    return with_metadata(obj, **{field: values or None})


def with_labels(obj: Object, changes: Mapping[str, str | None]) -> Object:
    """A copy with labels set, or removed where the value is None."""
    return _with_map_entries(obj, "labels", changes)


def with_annotations(obj: Object, changes: Mapping[str, str | None]) -> Object:
    """A copy with annotations set, or removed where the value is None."""
    return _with_map_entries(obj, "annotations", changes)


def default_spec(obj: Object, **defaults: Any) -> Object:
    """Return the object with its missing or null ``spec`` fields set to ``defaults``, or the same object if nothing changes."""
    spec = obj.get("spec") or {}
    filled = _with_defaults(spec, defaults)
    return obj if filled is obj.get("spec") else {**obj, "spec": filled}


def _with_defaults(values: Object, defaults: Mapping[str, Any]) -> Object:
    """Return ``values`` with its missing or null fields set to ``defaults``, or the same dict if nothing changes."""
    for field in defaults:
        if values.get(field) is None:
            return {**values, **{name: value for name, value in defaults.items() if values.get(name) is None}}
    return values
