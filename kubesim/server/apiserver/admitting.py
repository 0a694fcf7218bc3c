"""Dynamic admission for requests that store nothing: connections (exec, attach), tokens and reviews.

Webhooks and policies see a connection's query options as an object, and may mutate it.

Upstream: apiserver/pkg/endpoints/handlers (rest.go: ConnectResource, create.go), pkg/apis/core/v1 (the options and their defaults).
"""

from collections.abc import Generator
from typing import Any
from urllib.parse import parse_qs

from kubesim.api.kinds.contract import Kind
from kubesim.apiserver.dynamic.operation import CONNECT, Operation
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.server import ApiServer
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.encoding.schemas import SCHEMAS
from kubesim.server.apiserver.watching import is_true
from kubesim.types import Object

CONNECTIONS = ("exec", "attach", "portforward", "proxy")
STREAMS = {"stdin": False, "stdout": True, "stderr": True, "tty": False}  # stream -> default


def operation_of(server: ApiServer, call: Call, operation: str, body: Object) -> Operation:
    """The admission operation for a call's resource and body."""
    assert call.route is not None
    target, route = call.target, call.route
    resource = server.registry.by_name.get(route.resource)
    if resource is None:  # a review, which is not stored
        schema = SCHEMAS.get((route.api_version, route.kind), "")
        resource = Resource(Kind(route.group, route.version, route.kind, route.plural, namespaced=route.namespaced, schema=schema), "")
    known = {"userInfo": call.user.info, "warnings": call.warnings, "dryRun": call.is_dry}
    namespace = target.namespace if resource.namespaced else ""
    request = Request(operation.lower(), resource.name, namespace, target.name, None, target.subresource, known, call.user.name)
    return Operation(operation, resource, request, body, None)


def settled(server: ApiServer, call: Call, questions: Generator[Any, Any, Any]) -> Any:
    """Run an admission generator to completion, at most once per call. Raises ApiError, Suspended."""
    return call.once(server.go_on, questions, None)


def admitted(server: ApiServer, call: Call, operation: str, body: Object) -> Object:
    """The body after all configured webhooks and policies have admitted it. Raises ApiError, Suspended."""
    if not server.dynamic.is_on:
        return body
    asked = operation_of(server, call, operation, body)

    def questions() -> Generator[Any, Any, Object]:
        yield from server.dynamic.admit(asked)
        return dict(asked.obj)

    found: Object = settled(server, call, questions())
    return found


def connected(server: ApiServer, call: Call) -> Object:
    """Admit a connection and return its options. Raises ApiError, Suspended."""
    return admitted(server, call, CONNECT, options_of(call))


def options_of(call: Call) -> Object:
    """A connection's query options as an object, serialized as in Go."""
    target, query = call.target, parse_qs(call.uri.partition("?")[2], keep_blank_values=True)
    if target.subresource == "proxy":
        rest = "/".join(target.parts[3:])
        kind = {"pods": "Pod", "services": "Service", "nodes": "Node"}[target.resource]
        return {"kind": f"{kind}ProxyOptions", "apiVersion": "v1", **({"path": rest} if rest else {})}
    if target.subresource == "portforward":
        ports = [int(port) for port in query.get("ports", ()) if port.isdecimal()]
        return {"kind": "PodPortForwardOptions", "apiVersion": "v1", **({"ports": ports} if ports else {})}
    options: Object = {"kind": f"Pod{target.subresource.capitalize()}Options", "apiVersion": "v1"}
    for name, is_meant in STREAMS.items():
        if is_true(query[name][0]) if name in query else is_meant:
            options[name] = True
    if container := query.get("container", [""])[0]:
        options["container"] = container
    return {**options, "command": query.get("command")} if target.subresource == "exec" else options
