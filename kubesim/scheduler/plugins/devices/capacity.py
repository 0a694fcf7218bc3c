"""Consumable capacity in Dynamic Resource Allocation: several ResourceClaims share one device, and each uses up part of its capacities.

A request consumes the amount that it names, rounded up by the device's request policy. If it names no amount for a capacity, it consumes
the policy's default, or else that whole capacity. Amounts are integers in units of 10^-9 ("nanos").

Upstream: k8s.io/dynamic-resource-allocation/structured/internal/incubating (consumable capacity).
"""

import hashlib
from collections.abc import Iterable
from functools import lru_cache
from typing import Any

from kubesim.api import quantity
from kubesim.scheduler.plugins.devices.slices import Device
from kubesim.types import ReadOnlyObject

Amounts = dict[str, int]  # capacity -> nanos


def is_shared(device: Device) -> bool:
    """Whether several claims may have the device."""
    return bool(device.obj.get("allowMultipleAllocations"))


def consumed(device: Device, request: ReadOnlyObject) -> Amounts | None:
    """Return how much of each capacity a request consumes, or None if the device lacks or does not allow what it requests."""
    capacities = device.obj.get("capacity") or {}
    requested = (request.get("capacity") or {}).get("requests") or {}
    if any(name not in capacities for name in requested):
        return None
    amounts: Amounts = {}
    for name, capacity in capacities.items():
        policy = capacity.get("requestPolicy") or {}
        amount = _rounded(_nanos(requested[name]), policy) if name in requested else _nanos(policy.get("default") or capacity["value"])
        if not _is_allowed(amount, policy) or amount > _nanos(capacity["value"]):
            return None
        amounts[name] = amount
    return amounts


def fits(device: Device, amounts: Amounts, taken: Iterable[Amounts]) -> bool:
    """Return whether a device has these amounts left, after subtracting the shares that are already ``taken``."""
    capacities = device.obj.get("capacity") or {}
    left = {name: _nanos(capacities[name]["value"]) - amount for name, amount in amounts.items()}
    for other in taken:
        for name in left:
            left[name] -= other.get(name, 0)
    return min(left.values(), default=0) >= 0


def share_of(result: ReadOnlyObject) -> Amounts:
    """Return what one result of an allocation consumes of its device."""
    return {name: _nanos(text) for name, text in (result.get("consumedCapacity") or {}).items()}


def as_quantities(device: Device, amounts: Amounts) -> dict[str, str]:
    """Format amounts as quantities, in the format of the device's capacities."""
    capacities = device.obj.get("capacity") or {}
    return {name: quantity.format_quantity(amount, _parse(capacities[name]["value"]).format) for name, amount in amounts.items()}


def share_id(claim: ReadOnlyObject, request: str, device: Device) -> str:
    """Return the uid of one share.

    Upstream's is random. This one is a hash, so it does not depend on the order in which nodes are tried.
    """
    metadata = claim["metadata"]
    owner = metadata.get("uid") or f"{metadata.get('namespace')}/{metadata['name']}"  # a claim for extended resources has no uid yet
    text = hashlib.sha256(f"{owner}/{request}/{device.id}".encode()).hexdigest()
    return f"{text[:8]}-{text[8:12]}-4{text[13:16]}-8{text[17:20]}-{text[20:32]}"


def _parse(value: Any) -> quantity.Quantity:
    return quantity.parse(quantity.as_text(value))


@lru_cache(maxsize=1024)
def _nanos(value: Any) -> int:
    return _parse(value).nanos


def _rounded(amount: int, policy: ReadOnlyObject) -> int:
    """Round an amount up as the request policy demands.

    With ``validRange``, that is ``min + step * ceil((amount - min) / step)``, and at least ``min``. With ``validValues``, it is the
    smallest value that is large enough.
    """
    valid_range = policy.get("validRange")
    if valid_range:
        minimum = _nanos(valid_range["min"])
        if amount <= minimum or not valid_range.get("step"):
            return max(amount, minimum)
        step = _nanos(valid_range["step"])
        return minimum + step * -((minimum - amount) // step)
    return min((value for value in map(_nanos, policy.get("validValues") or ()) if value >= amount), default=amount)


def _is_allowed(amount: int, policy: ReadOnlyObject) -> bool:
    """Whether a rounded amount keeps to the policy."""
    valid_range, values = policy.get("validRange"), policy.get("validValues")
    if policy.get("default") is not None and amount == _nanos(policy["default"]):
        return True
    if valid_range:
        maximum, step = valid_range.get("max"), valid_range.get("step")
        return not (maximum and amount > _nanos(maximum)) and not (step and (amount - _nanos(valid_range["min"])) % _nanos(step))
    return not values or amount in map(_nanos, values)
