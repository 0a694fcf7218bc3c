"""Defaulting and validation of device requests, shared by ResourceClaim and ResourceClaimTemplate.

Upstream: pkg/apis/resource/v1/defaults.go, pkg/apis/resource/validation.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    Validator,
    duplicate_key_errors,
    each_item_errors,
    enum_errors,
    required_field_errors,
    required_syntax_errors,
)
from kubesim.api.kinds.parts.copy_on_write import map_field, map_field_items, with_item_defaults
from kubesim.api.kinds.parts.device_rules import (
    configuration_errors,
    fully_qualified_name_errors,
    list_item_errors,
    selector_errors,
    toleration_errors,
)
from kubesim.api.kinds.parts.go_struct import GoField
from kubesim.types import Object

REQUESTS_MAX = 32
ALTERNATIVES_MAX = 8  # subrequests in the ``firstAvailable`` list of one request
# The Go struct layouts that are needed to print a claim's spec in an error message as upstream does.
# A field has its JSON name, the value printed if it is absent (``zero``) and the layout of a nested struct (``inner``).
_EXACT_REQUEST_LAYOUT = (
    GoField("deviceClassName", zero=""),
    GoField("selectors"),
    GoField("allocationMode", zero=""),
    GoField("count", zero=0),
    GoField("adminAccess"),
    GoField("tolerations"),
    GoField("capacity"),
)
_REQUEST_LAYOUT = (
    GoField("name", zero=""),
    GoField("exactly", inner=_EXACT_REQUEST_LAYOUT),
    GoField("firstAvailable"),
)
_DEVICES_LAYOUT = (
    GoField("requests", inner=_REQUEST_LAYOUT),
    GoField("constraints"),
    GoField("config"),
)
CLAIM_SPEC_LAYOUT = (GoField("devices", zero={}, inner=_DEVICES_LAYOUT),)


def default_spec(spec: Object) -> Object:
    """Apply the defaults to a ResourceClaim spec. By default, a request is for exactly one device."""
    return map_field(spec, "devices", lambda devices: map_field_items(devices, "requests", _default_request))


def _default_request(request: Object) -> Object:
    return map_field_items(map_field(request, "exactly", _default_exact_request), "firstAvailable", _default_exact_request)


def _default_exact_request(request: Object) -> Object:
    """Default the tolerations, allocation mode and count of ``exactly`` or of one subrequest in ``firstAvailable``."""
    request = with_item_defaults(request, "tolerations", {"operator": "Equal"})
    mode = request.get("allocationMode") or "ExactCount"
    defaulted = request if request.get("allocationMode") else {**request, "allocationMode": mode}
    return defaulted if mode != "ExactCount" or defaulted.get("count") else {**defaulted, "count": 1}


def spec_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate a ResourceClaim spec: its requests, constraints and configurations."""
    devices = spec.get("devices") or {}
    devices_path = f"{path}.devices"
    requests = devices.get("requests") or ()
    errs = _named_items_errors(requests, f"{devices_path}.requests", _request_errors, REQUESTS_MAX)
    valid_names = request_names(spec)

    def request_reference_errors(item: Object, item_path: str) -> list[FieldError]:
        request_refs = item.get("requests") or ()
        item_errs = list_item_errors(
            request_refs, f"{item_path}.requests", lambda name, name_path: reference_errors(name, name_path, valid_names)
        )
        return item_errs + duplicate_key_errors(request_refs, f"{item_path}.requests")

    def constraint_errors(constraint: Object, item_path: str) -> list[FieldError]:
        item_errs = request_reference_errors(constraint, item_path)
        for name in ("matchAttribute", "distinctAttribute"):
            if constraint.get(name) is not None:
                return item_errs + fully_qualified_name_errors(constraint[name], f"{item_path}.{name}")
        # upstream uses this message even when none is set
        detail = 'exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields are set'
        return [*item_errs, field.required(item_path, detail)]

    def config_errors(configuration: Object, item_path: str) -> list[FieldError]:
        return request_reference_errors(configuration, item_path) + configuration_errors(configuration, item_path)

    errs += list_item_errors(devices.get("constraints") or (), f"{devices_path}.constraints", constraint_errors)
    configurations = devices.get("config") or ()
    return errs + list_item_errors(configurations, f"{devices_path}.config", config_errors)


def _named_items_errors(items: Sequence[Object], path: str, validate_item: Validator, size_max: int) -> list[FieldError]:
    """Validate each item of a list, and that the items' names are unique."""
    errs = list_item_errors(items, path, validate_item, size_max)
    if len(items) <= size_max:
        errs += duplicate_key_errors([item.get("name", "") for item in items], path)
    return errs


def _request_errors(request: Object, path: str) -> list[FieldError]:
    errs = required_field_errors(request, path, "name", names.check_dns_label)
    exactly, subrequests = request.get("exactly"), request.get("firstAvailable") or ()
    detail = "exactly one of `exactly` or `firstAvailable` is required"
    if exactly is not None and subrequests:
        return [*errs, field.invalid(path, None, f"{detail}, but multiple fields are set")]
    if exactly is None and not subrequests:
        return [*errs, field.required(path, detail)]
    if exactly is not None:
        return errs + _exact_request_errors(exactly, f"{path}.exactly")
    return errs + _named_items_errors(subrequests, f"{path}.firstAvailable", _subrequest_errors, ALTERNATIVES_MAX)


def _subrequest_errors(request: Object, path: str) -> list[FieldError]:
    return required_field_errors(request, path, "name", names.check_dns_label) + _exact_request_errors(request, path)


def _exact_request_errors(request: Object, path: str) -> list[FieldError]:
    errs = required_field_errors(request, path, "deviceClassName", names.check_dns_subdomain)
    errs += list_item_errors(request.get("selectors") or (), f"{path}.selectors", selector_errors)
    mode, count = request.get("allocationMode"), request.get("count", 0)
    if mode == "ExactCount" and count <= 0:
        errs.append(field.invalid(f"{path}.count", count, "must be greater than zero"))
    elif mode == "All" and count:
        errs.append(field.invalid(f"{path}.count", count, "must not be specified when allocationMode is 'All'"))
    errs += enum_errors(mode, f"{path}.allocationMode", ("All", "ExactCount"))
    tolerations = request.get("tolerations") or ()
    return errs + each_item_errors(tolerations, f"{path}.tolerations", toleration_errors)


def request_names(spec: Object) -> set[str]:
    """Return the names of a claim's requests, and ``request/subrequest`` for their subrequests."""
    requests = (spec.get("devices") or {}).get("requests") or ()
    subrequests = {
        f"{request.get('name', '')}/{subrequest.get('name', '')}"
        for request in requests
        for subrequest in request.get("firstAvailable") or ()
    }
    return {request.get("name", "") for request in requests} | subrequests


def reference_errors(name: str, path: str, valid_names: set[str]) -> list[FieldError]:
    """Validate a reference to a request or subrequest of the claim. ``valid_names`` is the result of ``request_names``."""
    parts = name.split("/")
    errs = [error for part in parts for error in required_syntax_errors(part, path, names.check_dns_label)] if len(parts) <= 2 else []
    if name not in valid_names:
        detail = "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'"
        errs.append(field.invalid(path, name, detail))
    return errs
