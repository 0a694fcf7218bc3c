"""Forwards in-process requests to an aggregated API. A ``Request`` becomes an HTTP request, and the reply an object or an ApiError.

Upstream: client-go/rest/request.go.
"""

from collections.abc import Generator
from typing import TYPE_CHECKING, Any

import orjson

from kubesim.api.errors import ApiError
from kubesim.apiserver.registry import no_such_resource
from kubesim.apiserver.requests import Request
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.apiserver.api_services import ApiServices, Backend

METHODS = {"get": "GET", "list": "GET", "create": "POST", "update": "PUT", "patch": "PATCH"}  # any other verb is sent as DELETE
PATCH_TYPES = {
    "json": "application/json-patch+json", "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json", "apply": "application/apply-patch+yaml",
}  # fmt: skip
QUERY_OPTIONS = (
    "labelSelector", "fieldSelector", "limit", "continue", "resourceVersion", "resourceVersionMatch", "fieldManager", "fieldValidation",
    "gracePeriodSeconds", "propagationPolicy",
)  # fmt: skip
UNAVAILABLE = "the server is currently unable to handle the request"


def handle(services: "ApiServices", request: Request) -> Generator[Any, Any, Any]:
    """Forward a request to the aggregated API server of its resource. Raises ApiError; 404 if none serves it.

    ``services`` has the registered APIServices, and a ``Backend`` is the server behind one of them.

    Like every request handler, this is a generator. It yields ``("ask", HTTP request)`` and is resumed with the reply.
    """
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
    return _decode_response(reply.status, reply.body)


def _http_request(backend: "Backend", prefix: str, plural: str, request: Request) -> Any:
    from urllib.parse import quote, urlencode

    name = "" if request.verb == "create" and not request.subresource else request.name
    parts = ["namespaces", request.namespace] if request.namespace else []
    parts += [part for part in (plural, name, request.subresource) if part]
    options = request.options
    query = {key: str(options[key]) for key in QUERY_OPTIONS if options.get(key) not in (None, "")}
    query |= {key: value for key, value in (("dryRun", "All"), ("force", "true")) if options.get(key)}
    namespace, service, port = backend.service_reference
    path = "/".join(map(quote, parts))
    url = f"https://{service}.{namespace}.svc:{port}{prefix}/{path}{'?' if query else ''}{urlencode(query)}"
    user = options.get("userInfo") or {"username": request.user, "groups": ["system:authenticated"]}
    body_media_type = PATCH_TYPES[options.get("patchType", "strategic")] if request.verb == "patch" else "application/json"
    return backend.build_request(url, user, METHODS.get(request.verb, "DELETE"), request.obj, content_type=body_media_type)


def _decode_response(status: int, body: bytes) -> Object:
    """Return the object in an HTTP response, or raise the ApiError that the response stands for."""
    try:
        document = orjson.loads(body)
    except orjson.JSONDecodeError:
        document = None
    is_object = isinstance(document, dict)
    if 200 <= status < 300 and is_object:
        return dict(document)
    if is_object and document.get("kind") == "Status":
        code = document.get("code") or status
        raise ApiError(code, document.get("reason") or "", document.get("message") or "", document.get("details") or {})
    text = body.decode(errors="replace").strip()
    raise ApiError(status if status >= 400 else 500, "", text or f"the server responded with the status code {status}", {})
