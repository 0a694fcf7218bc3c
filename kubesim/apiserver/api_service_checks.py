"""The checks behind an APIService's Available condition, as pure functions with upstream's reasons and messages.

Upstream: kube-aggregator/pkg/controllers/status/remote/remote_available_controller.go, apiserver/pkg/util/proxy (ResolveCluster).
"""

from collections.abc import Iterable, Mapping
from typing import Any

import orjson

from kubesim.api import schema
from kubesim.apiserver.outbound import DEADLINE, Reply
from kubesim.types import Object

SERVICE_LABEL = "kubernetes.io/service-name"
RESOURCES = "io.k8s.apimachinery.pkg.apis.meta.v1.APIResourceList"  # the OpenAPI schema of a discovery response
ROUTED_TYPES = ("ClusterIP", "NodePort", "LoadBalancer")


def unavailable_reason(reference: tuple[str, str, int], service: Object | None, slices: Iterable[Object]) -> tuple[str, str] | None:
    """The reason and message if the backend's Service or endpoints are missing; otherwise None.

    ``reference`` is the Service's namespace, name and port. ``slices`` are the EndpointSlices of that namespace.
    """
    namespace, name, port_number = reference
    what = f'service/{name} in "{namespace}"'
    if service is None:
        return "ServiceNotFound", f"{what} is not present"
    if service["spec"].get("type") != "ClusterIP":
        return None
    port = next((each for each in service["spec"].get("ports") or () if each["port"] == port_number), None)
    if port is None:
        return "ServicePortError", f"{what} is not listening on port {port_number}"
    service_slices = [each for each in slices if (each["metadata"].get("labels") or {}).get(SERVICE_LABEL) == name]
    if not service_slices:
        return "EndpointsNotFound", f"cannot find endpointslices for {what}"
    port_name = port.get("name") or ""
    if not any(_has_ready_endpoint(each, port_name) for each in service_slices):
        return "MissingEndpoints", f'endpointslices for {what} have no addresses with port name "{port_name}"'
    return None


def _has_ready_endpoint(endpoint_slice: Object, port_name: str) -> bool:
    ready = any((each.get("conditions") or {}).get("ready") is not False for each in endpoint_slice.get("endpoints") or ())
    return ready and any((each.get("name") or "") == port_name and each.get("port") for each in endpoint_slice.get("ports") or ())


def resolve_service(service: Object, port_number: int) -> tuple[str, str]:
    """Resolve a Service port to ``("host:port", "")``, or return ``("", error message)``."""
    spec: Mapping[str, Any] = service["spec"]
    type_ = spec.get("type", "")
    if type_ == "ExternalName":
        return f"{spec['externalName']}:{port_number}", ""
    if type_ not in ROUTED_TYPES:
        return "", f'unsupported service type "{type_}"'
    if type_ == "ClusterIP" and spec.get("clusterIP") == "None":
        return "", 'cannot route to service with ClusterIP "None"'
    if all(each["port"] != port_number for each in spec.get("ports") or ()):
        return "", f'no service port {port_number} found for service "{service["metadata"]["name"]}"'
    return f"{spec.get('clusterIP', '')}:{port_number}", ""


def failure(url: str, reply: Reply) -> str:
    """The error message for a failed discovery request; empty if it has succeeded."""
    if reply.failure == DEADLINE:  # Go's "context deadline exceeded"
        return f'Get "{url}": {DEADLINE} (Client.Timeout exceeded while awaiting headers)'
    if reply.failure:
        return f'Get "{url}": {reply.failure}'
    return "" if 200 <= reply.status < 300 else f"bad status from {url}: {reply.status}"


def resources_of(reply: Reply) -> list[Object] | None:
    """The entries of the APIResourceList in a reply; None if the body is not a valid one."""
    try:
        document = orjson.loads(reply.body)
    except orjson.JSONDecodeError:
        return None
    if not isinstance(document, dict) or document.get("kind") != "APIResourceList":
        return None
    if any(problem.kind != "unknown" for problem in schema.check(document, RESOURCES)):  # unknown fields are tolerated
        return None
    return [entry for entry in schema.clean(document, RESOURCES).get("resources") or () if entry.get("name")]
