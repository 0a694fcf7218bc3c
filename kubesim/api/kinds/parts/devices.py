"""Defaulting and validation of device requests, shared by ResourceClaim and ResourceClaimTemplate.

Upstream: pkg/apis/resource/v1/defaults.go, pkg/apis/resource/validation.
"""

from collections.abc import Callable, Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import choice_errors, required_text_errors
from kubesim.api.kinds.parts.device_rules import (
    configuration_errors,
    each_errors,
    full_name_errors,
    repetition_errors,
    selector_errors,
    toleration_errors,
)
from kubesim.api.kinds.parts.go_struct import Member
from kubesim.api.kinds.parts.shape import change, change_each, fill
from kubesim.types import Object

REQUESTS_MAX, ALTERNATIVES_MAX = 32, 8
_EXACT = (
    Member("deviceClassName", "DeviceClassName"), Member("selectors", "Selectors", None), Member("allocationMode", "AllocationMode"),
    Member("count", "Count", 0), Member("adminAccess", "AdminAccess", None), Member("tolerations", "Tolerations", None),
    Member("capacity", "Capacity", None),
)  # fmt: skip
_REQUEST = (Member("name", "Name"), Member("exactly", "Exactly", None, _EXACT), Member("firstAvailable", "FirstAvailable", None))
_DEVICES = (Member("requests", "Requests", None, _REQUEST), Member("constraints", "Constraints", None), Member("config", "Config", None))
SPEC = (Member("devices", "Devices", {}, _DEVICES),)


def default_spec(spec: Object) -> Object:
    """A request asks for exactly one device unless it says otherwise."""
    return change(spec, "devices", lambda devices: change_each(devices, "requests", _default_request))


def _default_request(request: Object) -> Object:
    return change_each(change(request, "exactly", _default_count), "firstAvailable", _default_count)


def _default_count(request: Object) -> Object:
    request = change_each(request, "tolerations", lambda toleration: fill(toleration, {"operator": "Equal"}))
    mode = request.get("allocationMode") or "ExactCount"
    filled = request if request.get("allocationMode") else {**request, "allocationMode": mode}
    return filled if mode != "ExactCount" or filled.get("count") else {**filled, "count": 1}


def spec_errors(spec: Object, path: str) -> list[FieldError]:
    """Errors of a claim's spec."""
    devices, at = spec.get("devices") or {}, f"{path}.devices"
    requests = devices.get("requests") or ()
    wrong = _named_errors(requests, f"{at}.requests", _request_errors, REQUESTS_MAX)
    known = request_names(spec)

    def requests_errors(item: Object, place: str) -> list[FieldError]:
        chosen = item.get("requests") or ()
        found = each_errors(chosen, f"{place}.requests", lambda name, where: reference_errors(name, where, known))
        return found + repetition_errors(chosen, f"{place}.requests")

    def constraint_errors(constraint: Object, place: str) -> list[FieldError]:
        found = requests_errors(constraint, place)
        for name in ("matchAttribute", "distinctAttribute"):
            if constraint.get(name) is not None:
                return found + full_name_errors(constraint[name], f"{place}.{name}")
        # upstream uses this message even when none is set
        why = 'exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields are set'
        return [*found, field.required(place, why)]

    wrong += each_errors(devices.get("constraints") or (), f"{at}.constraints", constraint_errors)
    configurations = devices.get("config") or ()
    return wrong + each_errors(
        configurations, f"{at}.config", lambda item, place: requests_errors(item, place) + configuration_errors(item, place)
    )


def _named_errors(items: Sequence[Object], path: str, judge: Callable[[Object, str], list[FieldError]], size_max: int) -> list[FieldError]:
    wrong = each_errors(items, path, judge, size_max)
    return wrong + (repetition_errors([item.get("name", "") for item in items], path) if len(items) <= size_max else [])


def _request_errors(request: Object, path: str) -> list[FieldError]:
    wrong = required_text_errors(request.get("name", ""), f"{path}.name", names.check_dns_label)
    exactly, first = request.get("exactly"), request.get("firstAvailable") or ()
    one = "exactly one of `exactly` or `firstAvailable` is required"
    if exactly is not None and first:
        return [*wrong, field.invalid(path, None, f"{one}, but multiple fields are set")]
    if exactly is None and not first:
        return [*wrong, field.required(path, one)]
    if exactly is not None:
        return wrong + _exact_errors(exactly, f"{path}.exactly")
    return wrong + _named_errors(first, f"{path}.firstAvailable", _alternative_errors, ALTERNATIVES_MAX)


def _alternative_errors(request: Object, path: str) -> list[FieldError]:
    return required_text_errors(request.get("name"), f"{path}.name", names.check_dns_label) + _exact_errors(request, path)


def _exact_errors(request: Object, path: str) -> list[FieldError]:
    wrong = required_text_errors(request.get("deviceClassName"), f"{path}.deviceClassName", names.check_dns_subdomain)
    wrong += each_errors(request.get("selectors") or (), f"{path}.selectors", selector_errors)
    mode, count = request.get("allocationMode"), request.get("count", 0)
    if mode == "ExactCount" and count <= 0:
        wrong.append(field.invalid(f"{path}.count", count, "must be greater than zero"))
    elif mode == "All" and count:
        wrong.append(field.invalid(f"{path}.count", count, "must not be specified when allocationMode is 'All'"))
    wrong += choice_errors(mode, f"{path}.allocationMode", ("All", "ExactCount"))
    tolerations = request.get("tolerations") or ()
    return wrong + [error for index, each in enumerate(tolerations) for error in toleration_errors(each, f"{path}.tolerations[{index}]")]


def request_names(spec: Object) -> set[str]:
    """The names of a claim's requests, and ``request/subrequest`` for their alternatives."""
    requests = (spec.get("devices") or {}).get("requests") or ()
    parts = {f"{request.get('name', '')}/{part.get('name', '')}" for request in requests for part in request.get("firstAvailable") or ()}
    return {request.get("name", "") for request in requests} | parts


def reference_errors(name: str, path: str, known: set[str]) -> list[FieldError]:
    """Errors of a reference to one of the ``known`` requests."""
    parts = name.split("/")
    wrong = [error for part in parts for error in required_text_errors(part, path, names.check_dns_label)] if len(parts) <= 2 else []
    if name not in known:
        what = "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'"
        wrong.append(field.invalid(path, name, what))
    return wrong
