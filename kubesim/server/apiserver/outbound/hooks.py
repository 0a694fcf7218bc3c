"""The client with which ``kubesim serve`` calls webhooks and aggregated APIs. It implements the apiserver's ``OutboundClient`` over HTTP.

A Service resolves to its ``kubesim.dev/address`` annotation, else to its external name, else to an endpoint. The annotation exists because
simulated Pods do not listen on any port. A registered Python function can stand in for a remote server, as in an in-process cluster.

Upstream: apiserver/pkg/util/webhook/client.go, kube-aggregator/pkg/apiserver/resolvers.go, client-go/transport (the front proxy's headers).
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import quote, urlsplit

import orjson

from kubesim.apiserver.dynamic.simulated import ADDRESS
from kubesim.apiserver.outbound import DEADLINE, Done, FunctionWebhooks, OutboundRequest, Reply
from kubesim.apiserver.server import ApiServer
from kubesim.kernel.time import SECOND
from kubesim.server.apiserver.outbound.connections import (
    Dial,
    Headers,
    HttpRequest,
    address_of,
    client_tls_context,
    fetch,
    go_error_message,
)
from kubesim.server.apiserver.outbound.dialer import Dialer

HEADER_CHARACTERS = "!#$&'*+-.^_`|~"  # allowed in a header name besides letters and digits


class UnresolvedService(ValueError):
    """A Service that resolves to no address."""


class HttpOutboundClient:
    """Sends the apiserver's outbound requests, over HTTP or to a Python function that is registered for them.

    Args:
        server: The apiserver, in which Services are looked up.
        wake: Runs the simulation events that are due by now. It is called before a reply is delivered.
        client_certificate: The paths of the client certificate and key for aggregated APIs.
        pod_functions: Python functions that respond in place of simulated Pods, which cannot be dialled. None if Pods are not simulated.
    """

    checks_time = True  # whether the validity period of a server's certificate counts

    def __init__(
        self,
        server: ApiServer,
        wake: Callable[[], object],
        client_certificate: tuple[str, str] | None = None,
        pod_functions: FunctionWebhooks | None = None,
    ) -> None:
        self.dialer = Dialer(server.peek_all, runs_kubelets=pod_functions is not None)
        self.functions = server.outbound_client.functions  # the Python functions that stand in for webhooks
        self._server = server
        self._wake = wake
        self._client_certificate = client_certificate
        self._pod_functions = pod_functions
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def is_calling(self) -> bool:
        """Whether a real program has yet to reply."""
        return bool(self._tasks)

    def _functions_for(self, outbound: OutboundRequest) -> FunctionWebhooks | None:
        """Return the registry whose Python function serves a request, or None if it must go over the network."""
        if self.functions.knows(outbound):
            return self.functions
        if self._pod_functions is not None and outbound.service is not None and self._pod_functions.knows(outbound):
            try:
                service_address(self._server, *outbound.service, simulates_pods=True)
            except UnresolvedService:
                return self._pod_functions
        return None

    def knows(self, outbound: OutboundRequest) -> bool:
        """Whether a Python function serves this request, so that no connection is needed."""
        return self._functions_for(outbound) is not None

    def ask(self, outbound: OutboundRequest) -> Reply | None:
        """Return the reply at once if a Python function serves the request. Otherwise return None; the caller then uses ``ask_later``."""
        functions = self._functions_for(outbound)
        return None if functions is None else functions.ask(outbound)

    def ask_later(self, outbound: OutboundRequest, done: Done) -> None:
        """Send the request asynchronously. ``done`` gets the reply within the request's timeout."""
        loop = asyncio.get_running_loop()
        functions = self._functions_for(outbound)
        if functions is not None:
            functions.ask_later(outbound, done)
            loop.call_soon(self._wake)
            return
        task = loop.create_task(self._post(outbound, done))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _post(self, outbound: OutboundRequest, done: Done) -> None:
        reply = await post(outbound, lambda: self.build_http_request(outbound))
        self._wake()
        done(reply)

    def build_http_request(self, outbound: OutboundRequest, headers: Headers | None = None) -> HttpRequest:
        """Resolve a request's address and build the HTTP request. Raises ValueError, UnresolvedService."""
        if outbound.service is None:
            address = address_of(outbound.url)
        else:
            address = service_address(self._server, *outbound.service, simulates_pods=self._pod_functions is not None)
        certificate = None if outbound.user is None else self._client_certificate
        return prepare(outbound, address, self.dialer, headers, certificate, checks_time=self.checks_time)


async def post(outbound: OutboundRequest, request: Callable[[], HttpRequest]) -> Reply:
    """Send the HTTP request that ``request()`` builds. Return the reply, or the failure, within the timeout of ``outbound``."""
    try:
        async with asyncio.timeout(outbound.timeout_ns / SECOND):
            response = await fetch(request())
    except TimeoutError:
        return Reply(failure=DEADLINE)
    except Exception as error:  # the waiting write must always get a reply
        return Reply(failure=go_error_message(error, outbound.url, server_name(outbound)))
    return Reply(response.status, response.body)


def prepare(
    outbound: OutboundRequest,
    address: tuple[str, int],
    dial: Dial,
    headers: Headers | None = None,
    certificate_files: tuple[str, str] | None = None,
    checks_time: bool = True,
) -> HttpRequest:
    """Build the HTTP request for an outbound request. Raises ValueError.

    A body of bytes is sent unchanged, and any other as JSON. ``headers`` replaces the default headers. ``certificate_files`` has the paths
    of the client's certificate and key. Without ``checks_time``, the validity period of the server's certificate is ignored.
    """
    is_tls = urlsplit(outbound.url).scheme == "https"
    context = client_tls_context(outbound.ca_bundle, outbound.is_insecure, certificate_files, checks_time) if is_tls else None
    if headers is None:
        headers = [("Accept", "application/json, */*"), ("User-Agent", "kube-apiserver-admission")]
        if outbound.body is not None:
            headers.append(("Content-Type", outbound.content_type))
    if outbound.user is not None:
        headers = [*headers, *identity_headers(outbound.user)]
    body = b"" if outbound.body is None else outbound.body
    if not isinstance(body, bytes):
        body = orjson.dumps(body, option=orjson.OPT_SORT_KEYS)
    return HttpRequest(outbound.method, outbound.url, headers, body, address, server_name(outbound), context, dial)


def server_name(outbound: OutboundRequest) -> str:
    """The name for which the server's certificate must be valid."""
    if outbound.service is not None:
        namespace, name, _ = outbound.service
        return f"{name}.{namespace}.svc"
    return urlsplit(outbound.url).hostname or ""


def identity_headers(user: Mapping[str, Any]) -> Headers:
    """The front-proxy headers that identify the user."""
    found = [("X-Remote-User", user["username"])]
    if user.get("uid"):
        found.append(("X-Remote-Uid", user["uid"]))
    found += [("X-Remote-Group", group) for group in user.get("groups") or ()]
    for key, values in (user.get("extra") or {}).items():
        found += [(f"X-Remote-Extra-{quote(key, safe=HEADER_CHARACTERS)}", value) for value in values]
    return [(name, value.encode().decode("latin-1")) for name, value in found]


def service_address(server: ApiServer, namespace: str, name: str, port: int, simulates_pods: bool = False) -> tuple[str, int]:
    """Resolve a Service's port to (host, port). With ``simulates_pods``, Pod endpoints are skipped. Raises UnresolvedService."""
    service = server.peek("services", namespace, name)
    if service is None:
        raise UnresolvedService(f'service "{name}" not found')
    spec = service["spec"]
    annotation = (service["metadata"].get("annotations") or {}).get(ADDRESS, "")  # HOST or HOST:PORT
    if annotation:
        host, _, port_text = annotation.rpartition(":")
        has_port = host and port_text.isdecimal()
        return host.strip("[]") or annotation, int(port_text) if has_port else port
    if spec.get("type") == "ExternalName":
        return spec["externalName"], port
    service_port = next((each for each in spec.get("ports") or () if each["port"] == port), None)
    if service_port is None:
        raise UnresolvedService(f'no service port {port} found for service "{name}"')
    for endpoint_slice in server.peek_all("endpointslices.discovery.k8s.io", namespace):
        if (endpoint_slice["metadata"].get("labels") or {}).get("kubernetes.io/service-name") != name:
            continue
        target_ports = [each["port"] for each in endpoint_slice.get("ports") or () if each.get("name", "") == service_port.get("name", "")]
        for each in endpoint_slice.get("endpoints") or ():
            is_listening = not simulates_pods or (each.get("targetRef") or {}).get("kind") != "Pod"
            if target_ports and is_listening and (each.get("conditions") or {}).get("ready") is not False:
                return each["addresses"][0], target_ports[0]
    raise UnresolvedService(f"dial tcp {spec.get('clusterIP', '')}:{port}: connect: connection refused")
