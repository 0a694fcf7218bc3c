"""The resources that a Pod occupies on its Node during an in-place resize.

Upstream: component-helpers/resource/helpers.go (determineEffectiveRequests).
"""

from kubesim.api import quantity
from kubesim.api.conditions import get_condition
from kubesim.types import Object

LISTS = (("containers", "containerStatuses"), ("initContainers", "initContainerStatuses"))


def held_spec(pod: Object, counts_spec: bool = True) -> Object:
    """The spec with its effective requests, which differ only if the status reports other values.

    Per resource: max(spec, status.resources, status.allocatedResources). The spec is ignored if the resize is infeasible, and for the
    kubelet (``counts_spec=False``), which has not admitted the resize yet.
    """
    spec, status = pod["spec"], pod.get("status") or {}
    for field, reports in LISTS:
        if reports in status and field in spec:
            reported = {each["name"]: each for each in status[reports] or () if each.get("resources") is not None}
            held = [_held(each, reported[each["name"]], pod, counts_spec) if each["name"] in reported else each for each in spec[field]]
            spec = spec if held == spec[field] else {**spec, field: held}
    result: Object = spec
    return result


def _held(container: Object, reported: Object, pod: Object, counts_spec: bool) -> Object:
    resources = container.get("resources") or {}
    asked, actual = resources.get("requests") or {}, reported["resources"].get("requests") or {}
    allocated = reported.get("allocatedResources") or actual
    if asked == actual == allocated:
        return container
    is_infeasible = "Infeasible" in ((get_condition(pod, "PodResizePending") or {}).get("reason"), pod["status"].get("resize"))
    held = {name: amount for name, amount in asked.items() if (counts_spec and not is_infeasible) or name not in ("cpu", "memory")}
    for name, amount in (*actual.items(), *allocated.items()):
        if name not in held or quantity.compare(amount, held[name]) > 0:
            held[name] = amount
    return container if held == asked else {**container, "resources": {**resources, "requests": held}}
