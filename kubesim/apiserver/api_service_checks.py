"""The checks behind an APIService's Available condition, as pure functions with upstream's reasons and messages.

Upstream: kube-aggregator/pkg/controllers/status/remote/remote_available_controller.go, apiserver/pkg/util/proxy (ResolveCluster).
"""

from collections.abc import Iterable, Mapping
from typing import Any

import orjson

from kubesim.api import schema
from kubesim.apiserver.outside import DEADLINE, Reply
from kubesim.types import Object

SERVICE_LABEL = "kubernetes.io/service-name"
RESOURCES = "io.k8s.apimachinery.pkg.apis.meta.v1.APIResourceList"
ROUTED_TYPES = ("ClusterIP", "NodePort", "LoadBalancer")


def obstacle(place: tuple[str, str, int], service: Object | None, slices: Iterable[Object]) -> tuple[str, str] | None:
    """The reason and message if the backend's Service or endpoints are missing; otherwise None.

    ``place`` is the Service's namespace, name and port. ``slices`` are the EndpointSlices of that namespace.
    """
    namespace, name, number = place
    what = f'service/{name} in "{namespace}"'
    if service is None:
        return "ServiceNotFound", f"{what} is not present"
    if service["spec"].get("type") != "ClusterIP":
        return None
    port = next((each for each in service["spec"].get("ports") or () if each["port"] == number), None)
    if port is None:
        return "ServicePortError", f"{what} is not listening on port {number}"
    own = [each for each in slices if (each["metadata"].get("labels") or {}).get(SERVICE_LABEL) == name]
    if not own:
        return "EndpointsNotFound", f"cannot find endpointslices for {what}"
    port_name = port.get("name") or ""
    if not any(_has_ready_endpoint(each, port_name) for each in own):
        return "MissingEndpoints", f'endpointslices for {what} have no addresses with port name "{port_name}"'
    return None


def _has_ready_endpoint(endpoint_slice: Object, port_name: str) -> bool:
    ready = any((each.get("conditions") or {}).get("ready") is not False for each in endpoint_slice.get("endpoints") or ())
    return ready and any((each.get("name") or "") == port_name and each.get("port") for each in endpoint_slice.get("ports") or ())


def routed(service: Object, number: int) -> tuple[str, str]:
    """Resolve a Service to ``("host:port", "")``, or return ``("", error)``."""
    spec: Mapping[str, Any] = service["spec"]
    type_ = spec.get("type", "")
    if type_ == "ExternalName":
        return f"{spec['externalName']}:{number}", ""
    if type_ not in ROUTED_TYPES:
        return "", f'unsupported service type "{type_}"'
    if type_ == "ClusterIP" and spec.get("clusterIP") == "None":
        return "", 'cannot route to service with ClusterIP "None"'
    if all(each["port"] != number for each in spec.get("ports") or ()):
        return "", f'no service port {number} found for service "{service["metadata"]["name"]}"'
    return f"{spec.get('clusterIP', '')}:{number}", ""


def failure(url: str, reply: Reply) -> str:
    """The error message for a failed discovery request; empty if it has succeeded."""
    if reply.failure == DEADLINE:
        return f'Get "{url}": {DEADLINE} (Client.Timeout exceeded while awaiting headers)'
    if reply.failure:
        return f'Get "{url}": {reply.failure}'
    return "" if 200 <= reply.status < 300 else f"bad status from {url}: {reply.status}"


def resources_of(reply: Reply) -> list[Object] | None:
    """The entries of the APIResourceList in a reply; None if the body is not a valid one."""
    try:
        found = orjson.loads(reply.body)
    except orjson.JSONDecodeError:
        return None
    if not isinstance(found, dict) or found.get("kind") != "APIResourceList":
        return None
    if any(problem.kind != "unknown" for problem in schema.check(found, RESOURCES)):
        return None
    return [entry for entry in schema.clean(found, RESOURCES).get("resources") or () if entry.get("name")]
