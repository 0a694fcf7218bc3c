"""The admission plugin PodResizeValidator, which denies an in-place resize beyond the allocatable resources of the Pod's node.

Upstream: plugin/pkg/admission/podresize/admission.go.
"""

from kubesim.api.errors import ApiError
from kubesim.api.resources import node_amounts, pod_requests
from kubesim.apiserver.admission.contract import Attributes, ClusterReader, Plugin, refuse
from kubesim.types import Object


def validate(attributes: Attributes, cluster: ClusterReader) -> None:
    """Deny a resize if the node is too small or does not run Linux. Raises ApiError 403."""
    spec = attributes.obj["spec"]
    name = spec.get("nodeName")
    if not name or spec == attributes.old["spec"]:
        return
    node = cluster.peek("nodes", "", name)
    if node is None:
        raise refuse(attributes, f'node "{name}" not found')
    node_os = (node["metadata"].get("labels") or {}).get("kubernetes.io/os", "linux")
    if node_os != "linux":
        message = f'pod resize is only supported on linux nodes, node "{name}" is "{node_os}"'
        raise _with_cause(refuse(attributes, message), "UnsupportedPlatform")
    shortages = _shortages(spec, node)
    if shortages:
        raise _with_cause(refuse(attributes, f"node didn't have enough allocatable resources: {'; '.join(shortages)}"), "NodeCapacity")


def _shortages(spec: Object, node: Object) -> list[str]:
    requested, allocatable = pod_requests(spec), node_amounts((node.get("status") or {}).get("allocatable") or {})
    return [
        f"{each}, requested: {requested[each]}, allocatable: {allocatable.get(each, 0)}"
        for each in ("cpu", "memory")
        if requested.get(each, 0) > allocatable.get(each, 0)
    ]


def _with_cause(error: ApiError, reason: str) -> ApiError:
    error.details["causes"] = [{"reason": reason}]
    return error


# ``operations`` lists those on the Pod itself. It is empty because ``validate`` runs only for the resize subresource.
PLUGIN = Plugin("PodResizeValidator", operations=(), resources=("pods",), validate=validate, subresources=("resize",))
