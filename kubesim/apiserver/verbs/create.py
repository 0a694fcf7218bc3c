"""The apiserver's handlers that create one object or a batch of Events.

They are generators: they yield etcd requests, and the apiserver resumes them with each response. ``Pipeline.write`` runs the stages that
all writes share, such as admission and storage. ``CREATE_STRATEGY`` supplies the one stage that is specific to a create.

Upstream: endpoints/handlers/create.go and registry/rest/create.go (BeforeCreate).
"""

from collections.abc import Generator
from functools import partial
from typing import Any

from kubesim._core.apiserver.events import LazyEvent, ServerSink
from kubesim.api.errors import ApiError, bad_request, forbidden, invalid
from kubesim.api.kinds.parts.validation import create_errors, rerender_with_empty_values
from kubesim.apiserver import metadata as meta
from kubesim.apiserver.pipeline import Pipeline, Strategy
from kubesim.apiserver.registry import EVENTS, Resource, no_such_method
from kubesim.apiserver.requests import Request
from kubesim.etcd.requests import BATCH_WRITES_MAX
from kubesim.types import Object


def create(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Any]:
    """Create ``request.obj``; return it as stored. Raises ApiError 400, 403, 404, 409 or 422."""
    body = request.obj
    _check_body(resource, request, body, body.get("metadata") or {})
    return (yield from api.write(resource, request, CREATE_STRATEGY, _with_type_meta(resource, body)))


def _check_body(resource: Resource, request: Request, body: Object, metadata: Object) -> None:
    if resource.codec is not None and resource.codec.is_terminating:
        raise forbidden(resource.name, metadata.get("name") or "", "create not allowed while custom resource definition is terminating")
    if body.get("kind") != resource.kind.kind or body.get("apiVersion") != resource.api_version:
        meta.check_type(resource, body)
    if resource.namespaced and not request.namespace:
        raise bad_request("an empty namespace may not be set during creation")
    meta.check_namespace(request.namespace, metadata.get("namespace"))


def _with_type_meta(resource: Resource, body: Object) -> Object:
    """The body with apiVersion, kind and metadata filled in, and without a namespace if the resource is cluster-scoped."""
    if not resource.namespaced and "namespace" in (body.get("metadata") or {}):
        body = {**body, "metadata": {key: value for key, value in body["metadata"].items() if key != "namespace"}}
    if body.get("kind") and body.get("apiVersion") and body.get("metadata") is not None:
        return body
    rest = {key: value for key, value in body.items() if key not in ("kind", "apiVersion", "metadata")}
    return {"kind": resource.kind.kind, "apiVersion": resource.api_version, "metadata": body.get("metadata") or {}, **rest}


def _with_system_fields(api: Pipeline, resource: Resource, request: Request, new: Object, old: None) -> Object:
    """Give a new object its name and system fields."""
    kind, sent_metadata = resource.kind, new["metadata"]
    name, uid = api.identities.draw(resource, request, sent_metadata)
    metadata = meta.for_create(resource, sent_metadata, name, request.namespace, uid, api.storage.now_text())
    if sent_metadata.get("resourceVersion"):  # admission and a dry run see it; only the commit refuses it
        metadata["resourceVersion"] = sent_metadata["resourceVersion"]
    return kind.prepare_create({**new, "metadata": metadata})


def _before_create(api: Pipeline, resource: Resource, request: Request, new: Object, old: None) -> Object:
    """Complete a new object, and validate it."""
    kind, obj = resource.kind, _with_system_fields(api, resource, request, new, old)
    if errors := create_errors(kind, obj):
        api.identities.refuse(request, obj)
        # Upstream's messages show the empty lists and maps that the client sent, which ``obj`` no longer has.
        # The request's option "decoded" keeps the body as it was before they were removed.
        errors = rerender_with_empty_values(errors, partial(create_errors, kind), obj, request.options.get("decoded"))
        raise invalid(kind.kind, obj["metadata"]["name"], errors, kind.group)
    return obj


CREATE_STRATEGY = Strategy(_before_create, is_main_resource=True, without_validation=Strategy(_with_system_fields, is_main_resource=True))


def create_batch(sink: ServerSink, api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Store a batch of Events from a component on another host. Rejected Events are dropped, as upstream's recorders drop them.

    ``sink.writes`` is a fast path. It turns Events into etcd writes, and stops at the first Event that needs the full ``create`` handler.
    """
    if resource.name != EVENTS:
        raise no_such_method()
    events, start = request.obj, 0
    while start < len(events):
        batch = events[start : start + BATCH_WRITES_MAX]
        writes = sink.writes(batch)
        if not writes:
            yield from _create_event(api, resource, batch[0])
        # The etcd request "put_each" returns one result per write: its revision, or an exception.
        revisions = (yield ("put_each", tuple(writes))) if writes else ()
        for event, write, revision in zip(batch, writes, revisions):
            if isinstance(revision, Exception):  # the etcd lease that gives the Event its TTL has expired meanwhile
                yield from _create_event(api, resource, event)
            elif revision:  # 0 means that the key exists, because the batch was sent twice
                sink.committed(write[1], revision)  # a write is (key, value, expected revision, lease ID)
        start += len(writes) or 1
    return {}


def _create_event(api: Pipeline, resource: Resource, event: LazyEvent) -> Generator[Any, Any]:
    try:
        yield from create(api, resource, event.request())
    except ApiError as error:
        if error.code >= 500:
            raise
