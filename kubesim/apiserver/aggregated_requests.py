"""Forwards in-process requests to an aggregated API. A ``Request`` becomes an HTTP request, and the reply an object or an ApiError.

Upstream: client-go/rest/request.go.
"""

from collections.abc import Generator
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlencode

import orjson

from kubesim.api.errors import ApiError
from kubesim.apiserver.registry import no_such_resource
from kubesim.apiserver.requests import Request
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.apiserver.api_services import ApiServices, Backend

METHODS = {"get": "GET", "list": "GET", "create": "POST", "update": "PUT", "patch": "PATCH"}  # else DELETE
PATCH_TYPES = {
    "json": "application/json-patch+json", "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json", "apply": "application/apply-patch+yaml",
}  # fmt: skip
QUERY = (
    "labelSelector", "fieldSelector", "limit", "continue", "resourceVersion", "resourceVersionMatch", "fieldManager", "fieldValidation",
    "gracePeriodSeconds", "propagationPolicy",
)  # fmt: skip
UNAVAILABLE = "the server is currently unable to handle the request"


def handle(services: "ApiServices", request: Request) -> Generator[Any, Any, Any]:
    """The handler that forwards a request to the backend of its resource. Raises ApiError; 404 if no backend serves it."""
    plural, _, group = request.resource.partition(".")
    found = services.find(group, plural)
    if found is None:
        raise no_such_resource()
    version, backend = found
    if not backend.is_available:
        raise ApiError(503, "ServiceUnavailable", UNAVAILABLE, {})
    reply = yield ("ask", _http_request(backend, f"/apis/{group}/{version}", plural, request))
    if reply.failure:
        raise ApiError(503, "ServiceUnavailable", UNAVAILABLE, {"causes": [{"message": reply.failure}]})
    return _outcome(reply.status, reply.body)


def _http_request(backend: "Backend", prefix: str, plural: str, request: Request) -> Any:
    name = "" if request.verb == "create" and not request.subresource else request.name
    parts = ["namespaces", request.namespace] if request.namespace else []
    parts += [part for part in (plural, name, request.subresource) if part]
    options = request.options
    query = {key: str(options[key]) for key in QUERY if options.get(key) not in (None, "")}
    query |= {key: value for key, value in (("dryRun", "All"), ("force", "true")) if options.get(key)}
    namespace, service, port = backend.place
    url = f"https://{service}.{namespace}.svc:{port}{prefix}/{'/'.join(map(quote, parts))}{'?' if query else ''}{urlencode(query)}"
    user = options.get("userInfo") or {"username": request.user, "groups": ["system:authenticated"]}
    type_ = PATCH_TYPES[options.get("patchType", "strategic")] if request.verb == "patch" else "application/json"
    return backend.question(url, user, METHODS.get(request.verb, "DELETE"), request.obj, content_type=type_)


def _outcome(status: int, body: bytes) -> Object:
    try:
        found = orjson.loads(body)
    except orjson.JSONDecodeError:
        found = None
    is_object = isinstance(found, dict)
    if 200 <= status < 300 and is_object:
        return dict(found)
    if is_object and found.get("kind") == "Status":
        raise ApiError(found.get("code") or status, found.get("reason") or "", found.get("message") or "", found.get("details") or {})
    text = body.decode(errors="replace").strip()
    raise ApiError(status if status >= 400 else 500, "", text or f"the server responded with the status code {status}", {})
