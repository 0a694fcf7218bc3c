"""Turn the devices that a search has chosen into the ``status.allocation`` of each ResourceClaim.

Binding conditions are copied, but nothing waits for them, since no driver runs that could meet them.

Upstream: k8s.io/dynamic-resource-allocation/structured/internal/incubating/allocator_incubating.go.
"""

from collections.abc import Collection, Sequence
from typing import Any

from kubesim.api.device_claims import allocation_results
from kubesim.scheduler.plugins.devices.capacity import as_quantities, share_id
from kubesim.scheduler.plugins.devices.requests import DeviceRequest, alternatives_of, device_spec
from kubesim.scheduler.plugins.devices.search import Assignment
from kubesim.scheduler.plugins.devices.slices import Device, NodePool
from kubesim.types import Object

COPIED_FIELDS = ("bindingConditions", "bindingFailureConditions")  # from a device to its result


def allocations_of(claims: Sequence[Object], chosen: Sequence[Assignment], pools: Sequence[NodePool], node_name: str) -> list[Object]:
    """Return the allocation of each claim on a node with these pools."""
    allocations = []
    for index, claim in enumerate(claims):
        assignments = [each for each in chosen if each.request.claim_index == index]
        devices = [_device_at(pools, each.position) for each in assignments]
        allocation: Object = {"devices": {"results": [_result(claim, each, device) for each, device in zip(assignments, devices)]}}
        if config := _config(claim, {each.request: None for each in assignments}):
            allocation["devices"]["config"] = config
        if term := _node_term(devices, node_name):
            allocation["nodeSelector"] = {"nodeSelectorTerms": [term]}
        allocations.append(allocation)
    return allocations


def allocated_score(claim: Object) -> int:
    """Return what the sub-requests of an allocated claim add to the score of every node."""
    used = {result["request"] for result in allocation_results(claim)}
    return sum(score for request in device_spec(claim).get("requests") or () for name, _, score in alternatives_of(request) if name in used)


def _device_at(pools: Sequence[NodePool], position: int) -> Device:
    for pool, _ in pools:
        if position < len(pool.objs):
            break
        position -= len(pool.objs)
    return pool.device_at(position)


def _result(claim: Object, assignment: Assignment, device: Device) -> Object:
    request = assignment.request
    result: Object = {"request": request.name, "driver": device.driver, "pool": device.pool, "device": device.name}
    if request.has_admin_access:
        result["adminAccess"] = True
    if request.body.get("tolerations"):
        result["tolerations"] = request.body["tolerations"]
    if not device.obj.keys().isdisjoint(COPIED_FIELDS):
        result |= {field: device.obj[field] for field in COPIED_FIELDS if device.obj.get(field)}
    if device.slice_.get("skipNodeOperations"):
        result["skipNodeOperations"] = device.slice_["skipNodeOperations"]
    if assignment.share is not None:
        result["shareID"] = share_id(claim, request.name, device)
        result["consumedCapacity"] = as_quantities(device, assignment.share)
    return result


def _config(claim: Object, requests: Collection[DeviceRequest]) -> list[Object]:
    """Return the ``config`` for the requests that were served: that of each DeviceClass once, followed by the claim's own.

    An entry that applies to all requests omits ``requests``.
    """
    if not device_spec(claim).get("config") and not any(each.class_spec.get("config") for each in requests):
        return []
    configs: list[Object] = []
    for class_name, class_spec in {each.class_name: each.class_spec for each in requests}.items():
        for config in class_spec.get("config") or ():
            configs.append({"source": "FromClass", "requests": [each.name for each in requests if each.class_name == class_name], **config})
    for config in device_spec(claim).get("config") or ():
        if not config.get("requests") or any(each.is_named_in(config["requests"]) for each in requests):
            configs.append({"source": "FromClaim", **config})
    for config in configs:
        if all(each.is_named_in(config.get("requests") or ()) for each in requests):
            config.pop("requests", None)
    return configs


def _node_term(devices: Sequence[Device], node_name: str) -> Object:
    """Return which nodes can use an allocation: only this one if any device is tied to it, else those that reach all devices."""
    expressions: list[Any] = []
    fields: list[Any] = []
    for device in devices:
        if device.node_name or device.obj.get("bindsToNode"):
            return {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node_name]}]}
        for term in (device.node_selection.get("nodeSelector") or {}).get("nodeSelectorTerms") or ():
            expressions += [found for found in term.get("matchExpressions") or () if found not in expressions]
            fields += [found for found in term.get("matchFields") or () if found not in fields]
    return {**({"matchExpressions": expressions} if expressions else {}), **({"matchFields": fields} if fields else {})}
