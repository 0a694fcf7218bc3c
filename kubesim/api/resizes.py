"""The resources that a Pod occupies on its Node during an in-place resize.

Upstream: component-helpers/resource/helpers.go (determineEffectiveRequests).
"""

from kubesim.api import quantity
from kubesim.api.conditions import get_condition
from kubesim.types import Object

SPEC_AND_STATUS_FIELDS = (("containers", "containerStatuses"), ("initContainers", "initContainerStatuses"))


def effective_pod_spec(pod: Object, counts_spec: bool = True) -> Object:
    """Return the Pod's spec with each container's requests replaced by what it effectively occupies on the Node.

    For each resource that is max(spec, status.resources, status.allocatedResources). The spec's CPU and memory are left out of the maximum
    if the resize is infeasible, or with ``counts_spec=False``. The kubelet passes that, because it has not admitted the resize yet.
    """
    spec, status = pod["spec"], pod.get("status") or {}
    for field, status_field in SPEC_AND_STATUS_FIELDS:
        if status_field in status and field in spec:
            reported = {each["name"]: each for each in status[status_field] or () if each.get("resources") is not None}
            effective = [
                _with_effective_requests(each, reported[each["name"]], pod, counts_spec) if each["name"] in reported else each
                for each in spec[field]
            ]
            spec = spec if effective == spec[field] else {**spec, field: effective}
    result: Object = spec
    return result


def _with_effective_requests(container: Object, reported: Object, pod: Object, counts_spec: bool) -> Object:
    resources = container.get("resources") or {}
    requested, actual = resources.get("requests") or {}, reported["resources"].get("requests") or {}
    allocated = reported.get("allocatedResources") or actual
    if requested == actual == allocated:
        return container
    is_infeasible = "Infeasible" in ((get_condition(pod, "PodResizePending") or {}).get("reason"), pod["status"].get("resize"))
    includes_spec = counts_spec and not is_infeasible
    effective = {name: amount for name, amount in requested.items() if includes_spec or name not in ("cpu", "memory")}
    for name, amount in (*actual.items(), *allocated.items()):
        if name not in effective or quantity.compare(amount, effective[name]) > 0:
            effective[name] = amount
    return container if effective == requested else {**container, "resources": {**resources, "requests": effective}}
