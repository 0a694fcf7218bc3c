"""Checks of a ResourceClaim's status. Upstream: validateResourceClaimStatusUpdate in pkg/apis/resource/validation."""

from collections.abc import Iterator, Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    driver_name_errors,
    duplicate_key_errors,
    each_item_errors,
    enum_field_errors,
    items_with_paths,
    missing_fields_errors,
    required_field_errors,
)
from kubesim.api.kinds.parts.condition_list import condition_list_errors
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.api.kinds.parts.device_rules import configuration_errors, pool_name_errors
from kubesim.api.kinds.parts.devices import reference_errors, request_names
from kubesim.api.kinds.parts.metadata import immutable_errors
from kubesim.api.kinds.parts.placement_validation import node_selector_errors
from kubesim.types import Object

CONSUMERS_MAX = 256
# How upstream prints every device ID in an error. The Go type of its parts has no exported fields, so each is encoded as ``{}``.
DEVICE_ID_IN_ERRORS: Object = {"Driver": {}, "Pool": {}, "Device": {}, "ShareID": {}}


def claim_status_errors(new: Object, old: Object) -> list[FieldError]:
    """Validate a status update. An allocation may be set and removed, but not changed."""
    status = new.get("status") or {}
    allocation, before = status.get("allocation"), get_in(old, "status", "allocation")
    consumers = status.get("reservedFor") or ()
    errs = [*_consumer_errors(consumers), *_device_errors(status.get("devices") or (), allocation)]
    if consumers and allocation is None:
        errs.append(field.forbidden("status.reservedFor", "may not be specified when `allocated` is not set"))
    if allocation is not None and before is not None:
        errs += immutable_errors(allocation, before, "status.allocation")
    elif allocation is not None:
        errs += _allocation_errors(allocation, request_names(new.get("spec") or {}))
    return errs


def _consumer_errors(consumers: Sequence[Object]) -> Iterator[FieldError]:
    if len(consumers) > CONSUMERS_MAX:
        yield field.too_many("status.reservedFor", len(consumers), CONSUMERS_MAX)
        return
    uids = [consumer.get("uid", "") for consumer in consumers]
    for index, consumer in enumerate(consumers):
        path = f"status.reservedFor[{index}]"
        yield from missing_fields_errors(consumer, path, "resource", "name", "uid")
        if uids[index] in uids[:index]:
            yield field.duplicate(f"{path}.uid", uids[index])


def _allocation_errors(allocation: Object, requests: set[str]) -> Iterator[FieldError]:
    for result, path in items_with_paths(get_in(allocation, "devices", "results"), "status.allocation.devices.results"):
        yield from reference_errors(result.get("request", ""), f"{path}.request", requests)
        yield from _device_name_errors(result, path)
    for config, path in items_with_paths(get_in(allocation, "devices", "config"), "status.allocation.devices.config"):
        request_refs = config.get("requests") or ()
        yield from enum_field_errors(config, path, "source", ("FromClaim", "FromClass"), is_required=True)
        yield from each_item_errors(request_refs, f"{path}.requests", reference_errors, requests)
        yield from duplicate_key_errors(request_refs, f"{path}.requests")
        yield from configuration_errors(config, path)
    if allocation.get("nodeSelector") is not None:
        yield from node_selector_errors(allocation["nodeSelector"], "status.allocation.nodeSelector")


def _device_errors(devices: Sequence[Object], allocation: Object | None) -> Iterator[FieldError]:
    """Validate ``status.devices``, in which drivers report on the allocated devices."""
    allocated = {_device_id(result) for result in get_in(allocation, "devices", "results") or ()}
    device_ids = [_device_id(device) for device in devices]
    for index, device in enumerate(devices):
        path = f"status.devices[{index}]"
        yield from _device_name_errors(device, path)
        if device_ids[index] not in allocated:
            yield field.invalid(path, DEVICE_ID_IN_ERRORS, "must be an allocated device in the claim")
        yield from condition_list_errors(device.get("conditions") or (), f"{path}.conditions")
        for position, address in enumerate(get_in(device, "networkData", "ips") or ()):
            ip, _, prefix_length = address.partition("/")
            if not names.is_ip(ip) or not prefix_length.isdecimal():
                detail = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)"
                yield field.invalid(f"{path}.networkData.ips[{position}]", address, detail)
        if device_ids[index] in device_ids[:index]:
            yield field.duplicate(f"{path}.deviceID", DEVICE_ID_IN_ERRORS)


def _device_id(device: Object) -> tuple[str, ...]:
    return tuple(device.get(name) or "" for name in ("driver", "pool", "device", "shareID"))


def _device_name_errors(device: Object, path: str) -> Iterator[FieldError]:
    """Validate the three names that identify a device: ``driver``, ``pool`` and ``device``."""
    yield from driver_name_errors(device.get("driver", ""), f"{path}.driver")
    yield from pool_name_errors(device.get("pool"), f"{path}.pool")
    yield from required_field_errors(device, path, "device", names.check_dns_label)
