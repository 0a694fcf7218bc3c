"""The apiserver's handler for updates, and the optimistic concurrency loop that it shares with patches.

The generators here yield etcd requests, such as ``("get", key)``, and the apiserver resumes them with each response. ``api`` is the
pipeline that admits, validates and stores a write. A ``Strategy`` is the step of that pipeline that differs between the object itself (the
*main resource*) and its subresources, such as ``status``.

Upstream: registry/rest/update.go (BeforeUpdate) and storage/etcd3/store.go (GuaranteedUpdate).
"""

from collections.abc import Callable, Generator, Sequence
from typing import Any

from kubesim.api import field
from kubesim.api.errors import FieldError, bad_request, conflict, invalid, not_found
from kubesim.api.kinds.parts.validation import rerender_with_empty_values, update_errors
from kubesim.apiserver import metadata as meta
from kubesim.apiserver.pipeline import Pipeline, Strategy
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.create import create
from kubesim.types import Object

Change = Callable[[Object], Object]  # takes the stored object, and returns the object that the client wants to store
MODIFIED = "the object has been modified; please apply your changes to the latest version and try again"
TRIES_MAX = 5


def update(strategy: Strategy, api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Any]:
    """Replace an object or a subresource; return it as stored. Raises ApiError 400, 404, 409 or 422."""
    body = with_type_meta(resource, request.obj)
    check_request(request, body)
    allows_create = strategy.is_main_resource and resource.kind.allow_create_on_update
    may_create = allows_create and body["metadata"].get("resourceVersion") in (None, "", "0")
    if may_create and (yield ("get", resource.key(request.namespace, request.name))) is None:
        return (yield from create(api, resource, request))
    return (yield from transform(api, resource, request, lambda _: body, strategy))


def with_type_meta(resource: Resource, body: Object) -> Object:
    """Return the body with the resource's apiVersion and kind filled in. Raises 400 or 422 if it names another type."""
    if body.get("kind") == resource.kind.kind and body.get("apiVersion") == resource.api_version:
        return body
    meta.check_type(resource, body)
    if body.get("kind") and body.get("apiVersion"):
        return body
    return {**body, "apiVersion": resource.api_version, "kind": resource.kind.kind}


def check_request(request: Request, body: Object) -> None:
    """Raise 400 when the body names another object than the request."""
    metadata = body.get("metadata") or {}
    name = metadata.get("name")
    if not name:
        raise bad_request(f"the name of the object ({request.name} based on URL) was undeterminable: name must be provided")
    if name != request.name:
        raise bad_request(f"the name of the object ({name}) does not match the name on the URL ({request.name})")
    meta.check_namespace(request.namespace, metadata.get("namespace"))


def main_resource_update(api: Pipeline, resource: Resource, request: Request, new: Object, old: Object) -> Object:
    """The strategy of the main resource: prepare and validate the updated object, and increment its generation if needed."""
    kind = resource.kind
    obj = kind.prepare_update(new, old)
    if kind.stamp_update is not None:
        obj = kind.stamp_update(obj, old, api.storage.now_text())
    extension = api.extensions.get(resource.name)  # extra write logic that some resources have
    if extension is not None:
        obj = extension.prepare_update(obj, old)
    if kind.has_generation and meta.is_next_generation(resource, obj, old):
        obj = with_next_generation(obj, old)
    if errors := update_errors(kind, obj, old):
        # Upstream's messages quote the empty lists and maps that the client sent, which have been dropped from ``obj``.
        sent_body = request.options.get("decoded")  # the body before they were dropped
        raise_if_invalid(resource, obj, rerender_with_empty_values(errors, lambda each: update_errors(kind, each, old), obj, sent_body))
    return obj


def with_next_generation(obj: Object, old: Object) -> Object:
    """A copy whose generation is that of ``old`` plus one."""
    generation = old["metadata"].get("generation", 0) + 1
    return {**obj, "metadata": {**obj["metadata"], "generation": generation}}


def raise_if_invalid(resource: Resource, obj: Object, errors: Sequence[FieldError]) -> None:
    """Raise 422 when there are field errors."""
    if errors:
        raise invalid(resource.kind.kind, obj["metadata"]["name"], errors, resource.kind.group)


def transform(
    api: Pipeline, resource: Resource, request: Request, change: Change, strategy: Strategy, is_patch: bool = False, tries: int = TRIES_MAX
) -> Generator[Any, Any, Object]:
    """Read the stored object, write ``change(stored)`` through the pipeline, and return the result.

    A conflict with another writer is retried, unless the client specified a resourceVersion. With ``is_patch``, the new object inherits
    its resourceVersion from the stored one, so that field counts as specified only if the patch changed it.
    """
    key = resource.key(request.namespace, request.name)
    for _ in range(tries):
        record = yield ("get", key)
        if record is None:
            raise not_found(resource.name, request.name)
        if resource.codec is not None:
            record = yield from api.storage.read_record(request, resource, record)
        old = meta.stored_object(record)
        new = change(old)
        may_retry = check_version(resource, key, new, old, is_patch)
        new = {**new, "metadata": meta.for_update(new["metadata"], old["metadata"])}
        stored = yield from api.write(resource, request, strategy, new, record)
        if stored is not None:  # None means that another writer changed the object first
            return stored
        if not may_retry and (yield ("get", key)) is not None:  # if that writer has removed the object, the response is 404
            break
    raise conflict(resource.name, request.name, MODIFIED)


def check_version(resource: Resource, key: bytes, requested: Object, old: Object, is_patch: bool = False) -> bool:
    """Raise 409 if the request names another resourceVersion or uid than the stored one. Return whether a conflict may be retried."""
    sent_metadata, stored_metadata = requested["metadata"], old["metadata"]
    if sent_metadata is stored_metadata:
        return is_patch
    uid, version = sent_metadata.get("uid"), sent_metadata.get("resourceVersion")
    if uid and uid != stored_metadata["uid"] and not is_patch:
        raise conflict(resource.name, stored_metadata["name"], uid_mismatch_message(key, uid, stored_metadata["uid"]))
    if is_patch and version in (stored_metadata["resourceVersion"], None, ""):
        return True
    if not version or version == "0":
        if not resource.kind.allow_unconditional_update:
            errors = [FieldError("metadata.resourceVersion", "FieldValueInvalid", "Invalid value: 0: must be specified for an update")]
            # upstream names the resource here, not the kind
            raise invalid(resource.kind.plural, stored_metadata["name"], errors, resource.kind.group)
        return True
    if version != stored_metadata["resourceVersion"]:
        check_version_text(version)
        raise conflict(resource.name, stored_metadata["name"], MODIFIED)
    return False


def check_version_text(version: str) -> None:
    """Raise 400 when a resourceVersion is not a number."""
    if not version.isdecimal():
        why = f"strconv.ParseUint: parsing {field.quote(version)}: invalid syntax"
        raise bad_request(f"resourceVersion: Invalid value: {field.quote(version)}: {why}")


def uid_mismatch_message(key: bytes, sent: str, current: str) -> str:
    """Upstream's message for a failed uid precondition."""
    return (
        f"StorageError: invalid object, Code: 4, Key: {key.decode()}, ResourceVersion: 0, AdditionalErrorMsg: "
        f"Precondition failed: UID in precondition: {sent}, UID in object meta: {current}"
    )
