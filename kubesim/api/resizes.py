"""The resources of a Pod during an in-place resize: those that its spec requests, that its node has allocated, and that are applied.

Upstream: component-helpers/resource/helpers.go (determineEffectiveRequests).
"""

from collections.abc import Iterator, Mapping

from kubesim.api import quantity
from kubesim.api.conditions import conditions_of, get_condition
from kubesim.api.meta import generation_of, without_keys
from kubesim.api.resources import quantities_of
from kubesim.types import Object

SPEC_AND_STATUS_FIELDS = (("containers", "containerStatuses"), ("initContainers", "initContainerStatuses"))
PENDING, IN_PROGRESS = "PodResizePending", "PodResizeInProgress"
EVALUATED = "SchedulerEvaluationCompleted"  # the scheduler sets it if a deferred resize fits, and the kubelet's next write removes it
WHOLE_POD = ""  # stands for the Pod-level resources among the names of containers
ResourcesByName = Mapping[str, Object]  # the ``resources`` of each container and of ``WHOLE_POD``; empty for one that has none


def resources_by_name(spec: Object) -> ResourcesByName:
    """Return the resources that a Pod's spec states."""
    by_name = {WHOLE_POD: spec.get("resources") or {}}
    for field, _ in SPEC_AND_STATUS_FIELDS:
        for container in spec.get(field) or ():
            by_name[container["name"]] = container.get("resources") or {}
    return by_name


def with_resources(spec: Object, by_name: ResourcesByName) -> Object:
    """Return a Pod's spec with these resources; the same object if it has them already."""
    if resources_by_name(spec) == by_name:
        return spec
    changed = without_keys(spec, "resources") | ({"resources": by_name[WHOLE_POD]} if by_name[WHOLE_POD] else {})
    for field, _ in SPEC_AND_STATUS_FIELDS:
        if spec.get(field):
            changed[field] = [{**each, "resources": by_name[each["name"]]} for each in spec[field]]
    return changed


def amount_in(by_name: ResourcesByName, name: str, section: str, resource: str) -> str:
    """Return one of the "requests" or "limits" of a container or of ``WHOLE_POD`` as a quantity, or "" if it has none."""
    amount = (by_name.get(name, {}).get(section) or {}).get(resource)
    return "" if amount is None else quantity.as_text(amount)


def resize_conditions(pod: Object) -> dict[str, Object]:
    """Return a Pod's conditions about a resize, by type."""
    return {each["type"]: each for each in conditions_of(pod) if each["type"] in (PENDING, IN_PROGRESS)}


def _statuses(pod: Object) -> Iterator[tuple[str, Object]]:
    """Yield the name and the status of ``WHOLE_POD``, and of each container that has a status."""
    status = pod.get("status") or {}
    yield WHOLE_POD, status
    for _, field in SPEC_AND_STATUS_FIELDS:
        for each in status.get(field) or ():
            if "name" in each:
                yield each["name"], each


def applied_resources(pod: Object) -> ResourcesByName:
    """Return the resources that a Pod's status reports as applied, or else those of its spec."""
    applied = dict(resources_by_name(pod["spec"]))
    is_resizing = bool(resize_conditions(pod))  # then a status without resources belongs to a container that is getting its first ones
    for name, status in _statuses(pod):
        if name in applied and (is_resizing or "resources" in status):
            applied[name] = status.get("resources") or {}
    return applied


def allocated_resources(pod: Object) -> ResourcesByName:
    """Return the resources that a Pod's node has allocated. A status does not show their limits, so the applied ones stand in."""
    conditions = resize_conditions(pod)
    if conditions.keys() == {IN_PROGRESS} and conditions[IN_PROGRESS].get("observedGeneration") == generation_of(pod):
        return resources_by_name(pod["spec"])
    allocated = dict(applied_resources(pod))
    for name, status in _statuses(pod):
        if name in allocated and status.get("allocatedResources"):
            allocated[name] = {**allocated[name], "requests": status["allocatedResources"]}
    return allocated


def effective_pod_spec(pod: Object, counts_spec: bool = True) -> Object:
    """Return the Pod's spec with its own and each container's requests replaced by what it effectively occupies on the Node.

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
    if "resources" in spec and status.get("resources"):
        spec = _with_effective_requests(spec, _pod_level_status(spec, status), pod, counts_spec)
    result: Object = spec
    return result


def _pod_level_status(spec: Object, status: Object) -> Object:
    """Return the part of a Pod's status that is about its Pod-level requests. A real kubelet also lists the containers' totals."""
    names = quantities_of(spec, "requests")
    applied = {name: amount for name, amount in quantities_of(status, "requests").items() if name in names}
    allocated = {name: amount for name, amount in (status.get("allocatedResources") or {}).items() if name in names}
    return {"resources": {"requests": applied}, "allocatedResources": allocated}


def _with_effective_requests(container: Object, reported: Object, pod: Object, counts_spec: bool) -> Object:
    """Return a container, or a Pod's spec, with its effective requests. ``reported`` is its status."""
    resources = container.get("resources") or {}
    requested, actual = resources.get("requests") or {}, reported["resources"].get("requests") or {}
    allocated = reported.get("allocatedResources") or actual
    if requested == actual == allocated:
        return container
    is_infeasible = "Infeasible" in ((get_condition(pod, PENDING) or {}).get("reason"), pod["status"].get("resize"))
    includes_spec = counts_spec and not is_infeasible
    effective = {name: amount for name, amount in requested.items() if includes_spec or name not in ("cpu", "memory")}
    for name, amount in (*actual.items(), *allocated.items()):
        if name not in effective or quantity.compare(amount, effective[name]) > 0:
            effective[name] = amount
    return container if effective == requested else {**container, "resources": {**resources, "requests": effective}}
