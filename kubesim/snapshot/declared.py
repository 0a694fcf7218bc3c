"""Find out which fields of a dumped object its manifest has declared, so that a manifest without one of them removes it.

kubectl keeps the manifest in its last-applied annotation, which has all the values that a dump leaves out. Helm keeps it in a Secret, which
is not read; but ``managedFields`` say what Helm, or a server-side apply, has written. Either becomes an *outline*: the names of the
declared fields, without values. It is cut from the redacted object, so it has no name that the dump lacks.

In a loaded cluster the outline stands in kubectl's annotation, since a three-way merge needs no more to tell what to remove.
"""

from collections.abc import Iterator
from typing import Any

import orjson

from kubesim.api import schema
from kubesim.api.meta import annotations_of, controller_of, with_annotations
from kubesim.api.patch_paths import Part, Path, Step, root_of, values_by_path
from kubesim.apiserver.managed_fields import LAST_APPLIED
from kubesim.snapshot.versions import known_kind
from kubesim.types import Object

OUTLINE = "kubesim.dev/declared-fields"  # the annotation in the file of a dump
# Among the annotations within an outline that comes from ``managedFields``. Such an outline may include defaults, and lacks the declared
# fields that another client has changed since.
INFERRED = "kubesim.dev/inferred"
OUTLINE_BYTES_MAX = 64 << 10  # all annotations together are limited to 256 KiB
HELM_RELEASE = ("metadata", "annotations", "meta.helm.sh/release-name")
SERVER_SIDE_APPLIERS = ("kubectl", "argocd-controller", "kustomize-controller")
NEVER_REMOVED: set[Path] = {("apiVersion",), ("kind",), ("status",), ("metadata", "name"), ("metadata", "namespace")}


def with_outline(kept: Object, original: Object) -> Object:
    """Annotate what a dump keeps of an object with its outline, unless that is unknown or kubectl's annotation tells it all."""
    if controller_of(original):
        return kept
    kind = known_kind(original["apiVersion"], original["kind"])
    definition = kind.schema if kind else ""
    managed = _managed_paths(root_of(original, definition))
    if not managed and LAST_APPLIED in annotations_of(kept):
        return kept
    applied = last_applied(original)
    if not managed and not applied:
        return kept
    paths = managed.union(values_by_path(applied, definition)) - NEVER_REMOVED
    if kept.get("spec") is not original.get("spec"):  # redaction has turned each container's arguments into a command
        paths |= {(*path[:-1], "command") for path in paths if path[-1:] == ("args",)}
    outline = {"metadata": {}} | root_of(kept, definition).outline(paths)
    if managed or is_inferred(applied):
        outline["metadata"]["annotations"] = {**annotations_of(outline), INFERRED: None}
    text = orjson.dumps(outline)
    return with_annotations(kept, {OUTLINE: text.decode()}) if len(text) <= OUTLINE_BYTES_MAX else kept


def last_applied(obj: Object) -> Object:
    """Return the manifest or outline in kubectl's annotation. It is empty if the annotation is absent or damaged."""
    try:
        applied = orjson.loads(annotations_of(obj).get(LAST_APPLIED, ""))
    except orjson.JSONDecodeError:
        return {}
    return applied if isinstance(applied, dict) else {}


def is_inferred(applied: Object) -> bool:
    """Whether the content of kubectl's annotation is an outline that comes from ``managedFields``."""
    annotations = _mapping(applied.get("metadata")).get("annotations")
    return INFERRED in _mapping(annotations)


def _managed_paths(root: Part) -> set[Path]:
    """Return the fields that Helm or a server-side apply of the whole object owns."""
    entries = root.value["metadata"].get("managedFields")
    if not isinstance(entries, list) or not any(_may_deploy(_mapping(each), root.value) for each in entries):
        return set()
    claims = []
    for entry in map(_mapping, entries):
        fields = {name: each for name, each in _mapping(entry.get("fieldsV1")).items() if name != "f:status"}
        if fields and not entry.get("subresource"):
            claims.append((entry, set(_owned_paths(root, fields))))
    most = max((len(paths) for _, paths in claims), default=0)
    managed: set[Path] = set()
    for entry, paths in claims:
        manager = str(entry.get("manager"))
        is_helm = "helm" in manager or HELM_RELEASE in paths  # as a library, Helm writes under the name of its program
        # Controllers use server-side apply too, but only for a few fields of an object that is not theirs.
        is_applier = entry.get("operation") == "Apply" and (manager in SERVER_SIDE_APPLIERS or len(paths) == most)
        if is_helm or is_applier:
            managed |= paths
    return managed


def _may_deploy(entry: Object, obj: Object) -> bool:
    return entry.get("operation") == "Apply" or "helm" in str(entry.get("manager")) or HELM_RELEASE[-1] in annotations_of(obj)


def _owned_paths(part: Part, fields: Object) -> Iterator[Path]:
    """Yield the paths that a set in the format FieldsV1 has at and below a part."""
    if not fields and _is_atomic(part):
        yield from (each.path for each in part.walk())
    elif fields or not part.value:  # a client also owns the empty structs of its Go type, but not what others have put into them
        yield part.path
        for child in part.children():
            for member in _members(fields, child.path[-1]):
                yield from _owned_paths(child, _mapping(fields[member]))


def _members(fields: Object, step: Step) -> list[str]:
    """Return the keys of a FieldsV1 that stand for a step, such as ``f:ports`` or ``k:{"port":53,"protocol":"UDP"}``."""
    if isinstance(step, str):
        return [f"f:{step}"] if f"f:{step}" in fields else []
    value = orjson.dumps(step.value).decode()
    pair = f'"{step.key}":{value}'
    return [member for member in fields if member == f"v:{value}" or f"{pair}," in member or f"{pair}}}" in member]


def _is_atomic(part: Part) -> bool:
    """Whether a part has a single owner for all that is in it."""
    if not isinstance(part.value, dict) or part.field is None:
        return True
    definition = schema.definition(part.field.ref)
    return part.field.map_type == "atomic" or (definition is not None and definition.map_type == "atomic")


def _mapping(value: Any) -> Object:
    return value if isinstance(value, dict) else {}
