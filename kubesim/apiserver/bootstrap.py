"""The objects that every cluster starts with: the system namespaces, two PriorityClasses, and the ``kubernetes`` Service.

Upstream: pkg/controlplane/controller/{systemnamespaces,kubernetesservice} and pkg/registry/scheduling/rest.
"""

from collections.abc import Iterator

from kubesim.api.names import network_of
from kubesim.apiserver.allocators import SERVICE_CIDR
from kubesim.apiserver.requests import Request, create

NAMESPACES = ("default", "kube-system", "kube-public", "kube-node-lease")
USER = "system:apiserver"
APISERVER_PORT = 6443
PRIORITY_CLASSES = (
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
)


def bootstrap_requests(service_cidr: str = SERVICE_CIDR) -> Iterator[Request]:
    """The create requests for these objects, in order."""
    for name in NAMESPACES:
        yield _create("namespaces", "", {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
    for name, value, description in PRIORITY_CLASSES:
        priority_class = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}}
        yield _create("priorityclasses.scheduling.k8s.io", "", {**priority_class, "value": value, "description": description})
    yield _create("services", "default", _kubernetes_service(str(network_of(service_cidr)[1])))


def _create(resource: str, namespace: str, obj: dict[str, object]) -> Request:
    request = create(resource, namespace, obj).known_valid()
    request.user = USER
    return request


def _kubernetes_service(address: str) -> dict[str, object]:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "kubernetes", "labels": {"component": "apiserver", "provider": "kubernetes"}},
        "spec": {
            "clusterIP": address,
            "type": "ClusterIP",
            "sessionAffinity": "None",
            "ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": APISERVER_PORT}],
        },
    }
