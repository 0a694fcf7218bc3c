"""Delete one object or a collection. Preconditions are checked first; a grace period or finalizers then postpone the removal.

``kubesim.apiserver.deletion`` has the rules. Upstream: registry/generic/registry/store.go (Delete, updateForGracefulDeletionAndFinalizers,
DeleteCollection) and pkg/registry/core/namespace/storage.
"""

from collections.abc import Generator, Mapping
from typing import Any, NamedTuple

from kubesim.api.errors import ApiError, conflict, not_found
from kubesim.apiserver import deletion
from kubesim.apiserver.admission.contract import DELETE, Attributes
from kubesim.apiserver.dynamic.operation import Operation
from kubesim.apiserver.metadata import stamped
from kubesim.apiserver.pipeline import Pipeline, with_version_of
from kubesim.apiserver.registry import NO_COLLECTION, Resource, no_such_method
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.read import list_
from kubesim.apiserver.verbs.update import MODIFIED, TRIES_MAX
from kubesim.apiserver.warnings import warn_of_delete
from kubesim.apiserver.watch_cache import at_revision
from kubesim.types import Object

LISTING = ("labelSelector", "fieldSelector", "limit", "continue", "resourceVersion", "resourceVersionMatch")


class Written(NamedTuple):
    """An object that was just stored, in the form of an etcd record."""

    value: Object
    mod_revision: int
    lease: int = 0


def delete(api: Pipeline, resource: Resource, request: Request, known: Written | None = None) -> Generator[Any, Any, Object]:
    """Delete an object. Returns the object or a Status, depending on the resource. Raises ApiError 403, 404 or 409.

    A caller that has just written the object passes it as ``known``, because a replica may not have that write yet.
    """
    if "warnings" in request.options:
        warn_of_delete(resource, request)
    options = deletion.parse_grace(request.options)
    deletion.check_options(options)
    key = resource.key(request.namespace, request.name)
    api.admission.validate(Attributes(DELETE, resource, request, request.name, None, None))
    for _ in range(TRIES_MAX):
        found = known or (yield ("get", key))
        known = None
        if found is None:
            raise not_found(resource.name, request.name)
        deletion.check_preconditions(resource, stamped(found), options)
        if api.dynamic.is_on:
            yield from api.dynamic.admit(Operation(DELETE, resource, request, None, stamped(found)))
        answer = yield from _delete_found(api, resource, request, options, key, found)
        if answer is not None:
            return answer
    raise conflict(resource.name, request.name, MODIFIED)


def _delete_found(
    api: Pipeline, resource: Resource, request: Request, options: Mapping[str, Any], key: bytes, found: Any
) -> Generator[Any, Any, Object | None]:
    """One attempt. Returns None if a concurrent write has changed the object."""
    old = found.value
    if resource.name == "namespaces" and _namespace_waits(old):
        obj, is_removed = _terminating(api, old), False
    elif resource.kind.prepare_delete is not None and "deletionTimestamp" not in old["metadata"]:
        obj, is_removed = resource.kind.prepare_delete(old, api.storage.now_text()), False
    else:
        grace = deletion.begin(resource, old, options, api.storage.kernel.now_ns)
        if grace.pending:
            return old
        obj, is_removed = _finalized(api, resource, options, grace)
    if obj is not old and not _is_unchanged(obj, old):
        if options.get("dryRun"):
            return with_version_of(obj, old)
        stored = yield from api.storage.put(request, resource, key, obj, found.mod_revision, found.lease)
        if stored is None:
            return None
        obj, found_revision = stored, int(stored["metadata"]["resourceVersion"])
    else:
        found_revision = found.mod_revision
    if not is_removed:
        return obj
    if options.get("dryRun"):
        return _response(resource, obj)
    revision = yield ("delete_if", key, found_revision)
    if not revision:
        return None
    obj = at_revision(obj, revision)
    yield from api.deleted(request, resource, key, obj, revision)
    return _response(resource, obj)


def _finalized(api: Pipeline, resource: Resource, options: Mapping[str, Any], grace: deletion.Grace) -> tuple[Object, bool]:
    """The object with the finalizers of its propagation policy, and whether it can be removed right away."""
    obj = grace.obj
    wanted = deletion.finalizers_for(resource, obj, options)
    pending = bool(obj["metadata"].get("finalizers") if wanted is None else wanted)
    if pending and "deletionTimestamp" not in obj["metadata"]:
        obj = deletion.marked(obj, api.storage.kernel.now_ns, 0)
    if wanted is not None:
        obj = _with_finalizers(obj, wanted)
    held = pending or (grace.graceful and bool(obj["metadata"]["deletionGracePeriodSeconds"]))
    if not held and not grace.graceful:
        return grace.obj, True  # it is removed without an update first
    return obj, not held


def _with_finalizers(obj: Object, finalizers: list[str]) -> Object:
    metadata = {**obj["metadata"], "resourceVersion": ""}
    if finalizers:
        metadata["finalizers"] = finalizers
    else:
        metadata.pop("finalizers", None)
    return {**obj, "metadata": metadata}


def _is_unchanged(obj: Object, old: Object) -> bool:
    new_metadata, old_metadata = obj["metadata"], old["metadata"]
    if len(new_metadata) != len(old_metadata):
        return False
    return {**new_metadata, "resourceVersion": old_metadata["resourceVersion"]} == old_metadata and obj.get("status") == old.get("status")


def _namespace_waits(namespace: Object) -> bool:
    return "deletionTimestamp" not in namespace["metadata"] or bool((namespace.get("spec") or {}).get("finalizers"))


def _terminating(api: Pipeline, namespace: Object) -> Object:
    """A namespace in phase Terminating; the namespace controller empties and finalizes it."""
    metadata = namespace["metadata"]
    status = namespace.get("status") or {}
    if "deletionTimestamp" in metadata and status.get("phase") == "Terminating":
        return namespace
    fresh = {**metadata, "resourceVersion": "", "deletionTimestamp": metadata.get("deletionTimestamp") or api.storage.now_text()}
    return {**namespace, "metadata": fresh, "status": {**status, "phase": "Terminating"}}


def _response(resource: Resource, obj: Object) -> Object:
    if resource.returns_deleted:
        return obj
    metadata, kind = obj["metadata"], resource.kind
    details = {"name": metadata["name"], "kind": kind.plural, "uid": metadata["uid"]}
    if kind.group:
        details["group"] = kind.group
    return {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details}


def delete_collection(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Delete the objects that a list with the same selectors returns, and return that list."""
    if resource.name in NO_COLLECTION:
        raise no_such_method()
    deletion.check_options(request.options)
    chosen = {name: request.options[name] for name in LISTING if request.options.get(name)}
    found = yield from list_(api, resource, Request("list", request.resource, request.namespace, options=chosen, user=request.user))
    for item in found["items"]:
        metadata = item["metadata"]
        namespace, name = metadata.get("namespace", ""), metadata["name"]
        single = Request("delete", resource.name, namespace, name, options=request.options, user=request.user)
        try:
            yield from delete(api, resource, single)
        except ApiError as error:
            if error.code != 404:  # a 404 means that it was deleted meanwhile
                raise
    return found
