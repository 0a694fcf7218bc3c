"""Run admission webhooks and policies on the requests that store nothing: connections (such as exec and attach), tokens and reviews.

Ordinary writes are admitted inside ``kubesim.apiserver``. These requests never get there, so the HTTP layer admits them here. Webhooks and
policies see a connection's query options as an object, and may mutate it.

``Suspended`` means that a webhook has yet to respond. The HTTP request (``Call``) is handled again from the start when it has.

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

CONNECTIONS = ("exec", "attach", "portforward", "proxy")  # the subresources whose admission operation is CONNECT
STREAM_DEFAULTS = {"stdin": False, "stdout": True, "stderr": True, "tty": False}  # whether each option is on if the query omits it


def operation_of(server: ApiServer, call: Call, operation: str, body: Object) -> Operation:
    """Build the input of webhooks and policies for an HTTP request. ``operation`` is CREATE or CONNECT."""
    assert call.route is not None
    target, route = call.target, call.route
    resource = server.registry.by_name.get(route.resource)
    if resource is None:  # a review, which is not stored
        schema = SCHEMAS.get((route.api_version, route.kind), "")
        kind = Kind(
            group=route.group, version=route.version, kind=route.kind, plural=route.plural, namespaced=route.namespaced, schema=schema
        )
        resource = Resource(kind, prefix="")  # it has no keys in etcd
    request_options = {"userInfo": call.user.info, "warnings": call.warnings, "dryRun": call.is_dry_run}
    namespace = target.namespace if resource.namespaced else ""
    request = Request(
        operation.lower(), resource.name, namespace, target.name,
        obj=None, subresource=target.subresource, options=request_options, user=call.user.name,
    )  # fmt: skip
    return Operation(operation, resource, request, obj=body, old=None)


def run_admission(server: ApiServer, call: Call, admission: Generator[Any, Any, Any]) -> Any:
    """Return the result of an admission generator, which runs only once even if the request restarts. Raises ApiError, Suspended."""
    return call.run_once(server.run_handler, admission, None)  # None is the first value sent to the generator, which starts it


def admit_body(server: ApiServer, call: Call, operation: str, body: Object) -> Object:
    """Pass a body through all webhooks and policies, and return it with their mutations. Raises ApiError, Suspended."""
    if not server.dynamic.is_on:  # ``dynamic`` is dynamic admission control: webhooks and policies
        return body
    admission_input = operation_of(server, call, operation, body)

    def admit() -> Generator[Any, Any, Object]:
        yield from server.dynamic.admit(admission_input)
        return dict(admission_input.obj)

    result: Object = run_admission(server, call, admit())
    return result


def admit_connection(server: ApiServer, call: Call) -> Object:
    """Admit a connection and return its options. Raises ApiError, Suspended."""
    return admit_body(server, call, CONNECT, options_of(call))


def options_of(call: Call) -> Object:
    """Convert a connection's query parameters to an options object, such as PodExecOptions. As in Go, empty fields are omitted."""
    target, query = call.target, parse_qs(call.uri.partition("?")[2], keep_blank_values=True)
    if target.subresource == "proxy":
        proxy_path = "/".join(target.parts[3:])
        kind = {"pods": "Pod", "services": "Service", "nodes": "Node"}[target.resource]
        return {"kind": f"{kind}ProxyOptions", "apiVersion": "v1", **({"path": proxy_path} if proxy_path else {})}
    if target.subresource == "portforward":
        ports = [int(port) for port in query.get("ports", ()) if port.isdecimal()]
        return {"kind": "PodPortForwardOptions", "apiVersion": "v1", **({"ports": ports} if ports else {})}
    options: Object = {"kind": f"Pod{target.subresource.capitalize()}Options", "apiVersion": "v1"}
    for name, default in STREAM_DEFAULTS.items():
        is_on = is_true(query[name][0]) if name in query else default
        if is_on:
            options[name] = True
    if container := query.get("container", [""])[0]:
        options["container"] = container
    return {**options, "command": query.get("command")} if target.subresource == "exec" else options
