"""Checks of a ResourceClaim's status. Upstream: validateResourceClaimStatusUpdate in pkg/apis/resource/validation."""

from collections.abc import Iterator, Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import choice_errors, driver_name_errors, required_text_errors, text_errors
from kubesim.api.kinds.parts.condition_list import condition_list_errors
from kubesim.api.kinds.parts.device_rules import configuration_errors, repetition_errors
from kubesim.api.kinds.parts.devices import reference_errors, request_names
from kubesim.api.kinds.parts.metadata import immutable_errors
from kubesim.api.kinds.parts.placement_validation import node_selector_errors
from kubesim.api.kinds.parts.shape import get_in
from kubesim.types import Object

CONSUMERS_MAX = 256
SHOWN_ID: Object = {"Driver": {}, "Pool": {}, "Device": {}, "ShareID": {}}  # upstream's interned strings print as empty objects


def claim_status_errors(new: Object, old: Object) -> list[FieldError]:
    """Errors of a new status. An allocation may be set and removed, but not changed."""
    status = new.get("status") or {}
    allocation, before = status.get("allocation"), get_in(old, "status", "allocation")
    consumers = status.get("reservedFor") or ()
    wrong = [*_consumer_errors(consumers), *_device_errors(status.get("devices") or (), allocation)]
    if consumers and allocation is None:
        wrong.append(field.forbidden("status.reservedFor", "may not be specified when `allocated` is not set"))
    if allocation is not None and before is not None:
        wrong += immutable_errors(allocation, before, "status.allocation")
    elif allocation is not None:
        wrong += _allocation_errors(allocation, request_names(new.get("spec") or {}))
    return wrong


def _consumer_errors(consumers: Sequence[Object]) -> Iterator[FieldError]:
    if len(consumers) > CONSUMERS_MAX:
        yield field.too_many("status.reservedFor", len(consumers), CONSUMERS_MAX)
        return
    uids = [consumer.get("uid", "") for consumer in consumers]
    for index, consumer in enumerate(consumers):
        path = f"status.reservedFor[{index}]"
        yield from (field.required(f"{path}.{name}") for name in ("resource", "name", "uid") if not consumer.get(name))
        if uids[index] in uids[:index]:
            yield field.duplicate(f"{path}.uid", uids[index])


def _allocation_errors(allocation: Object, requests: set[str]) -> Iterator[FieldError]:
    for index, result in enumerate(get_in(allocation, "devices", "results") or ()):
        path = f"status.allocation.devices.results[{index}]"
        yield from reference_errors(result.get("request", ""), f"{path}.request", requests)
        yield from _name_errors(result, path)
    for index, config in enumerate(get_in(allocation, "devices", "config") or ()):
        path, chosen = f"status.allocation.devices.config[{index}]", config.get("requests") or ()
        yield from choice_errors(config.get("source"), f"{path}.source", ("FromClaim", "FromClass"), is_required=True)
        for position, name in enumerate(chosen):
            yield from reference_errors(name, f"{path}.requests[{position}]", requests)
        yield from repetition_errors(chosen, f"{path}.requests")
        yield from configuration_errors(config, path)
    if allocation.get("nodeSelector") is not None:
        yield from node_selector_errors(allocation["nodeSelector"], "status.allocation.nodeSelector")


def _device_errors(devices: Sequence[Object], allocation: Object | None) -> Iterator[FieldError]:
    allocated = {_identity(result) for result in get_in(allocation, "devices", "results") or ()}
    identities = [_identity(device) for device in devices]
    for index, device in enumerate(devices):
        path = f"status.devices[{index}]"
        yield from _name_errors(device, path)
        if identities[index] not in allocated:
            yield field.invalid(path, SHOWN_ID, "must be an allocated device in the claim")
        yield from condition_list_errors(device.get("conditions") or (), f"{path}.conditions")
        for position, address in enumerate(get_in(device, "networkData", "ips") or ()):
            if not names.is_ip(address.partition("/")[0]) or not address.partition("/")[2].isdecimal():
                why = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)"
                yield field.invalid(f"{path}.networkData.ips[{position}]", address, why)
        if identities[index] in identities[:index]:
            yield field.duplicate(f"{path}.deviceID", SHOWN_ID)


def _identity(device: Object) -> tuple[str, ...]:
    return tuple(device.get(name) or "" for name in ("driver", "pool", "device", "shareID"))


def _name_errors(device: Object, path: str) -> Iterator[FieldError]:
    yield from driver_name_errors(device.get("driver", ""), f"{path}.driver")
    if not device.get("pool"):
        yield field.required(f"{path}.pool")
    for part in device["pool"].split("/") if device.get("pool") else ():
        yield from text_errors(part, f"{path}.pool", names.check_dns_subdomain)
    yield from required_text_errors(device.get("device"), f"{path}.device", names.check_dns_label)
