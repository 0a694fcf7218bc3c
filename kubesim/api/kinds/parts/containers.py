"""Defaults of a container: pull policy, probes, ports, environment, resources.

No function changes its argument. Each returns a changed copy, or the same object if nothing had to change. ``map_field(obj, name,
function)`` applies a function to one field in that way, and ``with_defaults`` adds the fields that are missing.

Upstream: pkg/apis/core/v1/defaults.go. A Pod copies missing requests from its limits; a Pod template does not.
"""

import re
from functools import lru_cache
from typing import Any

from kubesim.api import quantity
from kubesim.api.kinds.parts.copy_on_write import Transform, map_field, map_field_items, map_items, with_defaults, with_field_defaults
from kubesim.types import Object

QUANTITY_CACHE_SIZE = 4096
IMAGE_PATH_SIZE_MAX, IMAGE_SIZE_MAX = 255, 1024  # the latter bounds the time of a match
_IMAGE = re.compile(  # upstream: github.com/distribution/reference
    r"(?:(?:[\w.-]*[.A-Z][\w.-]*|[\w.\[\]:-]+:\d+)/)?"  # a registry has a dot, a capital or a port
    r"(?P<path>[a-z0-9]+(?:(?:[./_]|__|-+)[a-z0-9]+)*)(?::(?P<tag>\w[\w.-]{0,127}))?(?P<digest>@.+)?",
    re.ASCII,
)
_CONTAINER_DEFAULTS = {"resources": {}, "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File"}
_PROBE_DEFAULTS = {"timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3}
_HTTP_GET_DEFAULTS = {"path": "/", "scheme": "HTTP"}
_PORT_DEFAULTS = {"protocol": "TCP"}
_FIELD_REF_DEFAULTS = {"apiVersion": "v1"}
_GRPC_DEFAULTS = {"service": ""}


def default_template_container(container: Object) -> Object:
    """Apply the defaults to a container of a Pod template."""
    defaulted = with_defaults(container, _defaults_for_image(container.get("image", "")))
    for name, default in _DEFAULTERS:
        if name in defaulted:
            defaulted = map_field(defaulted, name, default)
    return defaulted


def default_requests(container: Object) -> Object:
    """Default requests from limits. This applies to Pods, not to templates."""
    return map_field(container, "resources", requests_from_limits)


@lru_cache(1024)
def _defaults_for_image(image: str) -> Object:
    return {**_CONTAINER_DEFAULTS, "imagePullPolicy": "Always" if _tag_of(image) == "latest" else "IfNotPresent"}


def _tag_of(image: str) -> str:
    """Return the tag of an image reference: "latest" if it has neither a tag nor a digest, and "" if it is malformed."""
    parts = _IMAGE.fullmatch(image) if len(image) <= IMAGE_SIZE_MAX else None
    if parts is None or len(parts["path"]) > IMAGE_PATH_SIZE_MAX or re.fullmatch("[0-9a-f]{64}", image):
        return ""
    return parts["tag"] or ("" if parts["digest"] else "latest")


def _default_env(variable: Object) -> Object:
    return map_field(variable, "valueFrom", lambda source: with_field_defaults(source, "fieldRef", _FIELD_REF_DEFAULTS))


def _default_handler(handler: Object) -> Object:
    return with_field_defaults(handler, "httpGet", _HTTP_GET_DEFAULTS)


def _default_probe(probe: Object) -> Object:
    defaulted = with_defaults(_default_handler(probe), _PROBE_DEFAULTS)
    return with_field_defaults(defaulted, "grpc", _GRPC_DEFAULTS)


def _default_lifecycle(lifecycle: Object) -> Object:
    return map_field(map_field(lifecycle, "postStart", _default_handler), "preStop", _default_handler)


def _round_to_milli(text: Any) -> str:
    """Return a quantity in canonical form, rounded up to a multiple of 0.001."""
    if not isinstance(text, str):
        return _rounded(text)
    rounded = _rounded_cached(text)
    return text if rounded == text else rounded  # returning the same string object signals no change


def _rounded(text: Any) -> str:
    amount = quantity.parse(quantity.as_text(text))
    if amount.nanos % 1_000_000 == 0:  # already a multiple of 0.001
        canonical = quantity.format_quantity(*amount)
        return text if canonical == text else canonical
    return quantity.from_milli(quantity.milli_value(quantity.as_text(text)), amount.format)


_rounded_cached = lru_cache(QUANTITY_CACHE_SIZE)(_rounded)  # most nodes and containers use the same few amounts


def canonical_resources(resources: Object) -> Object:
    """Convert the limits and requests to canonical quantities."""
    return map_field_items(map_field_items(resources, "limits", _round_to_milli), "requests", _round_to_milli)


def canonical_amounts(amounts: Object) -> Object:
    """Convert a map of quantities to canonical form. Return the same map if it is already canonical."""
    changed = {name: _round_to_milli(amount) for name, amount in amounts.items()}
    return amounts if changed == amounts else changed


def requests_from_limits(resources: Object) -> Object:
    """Default each missing request to the limit of the same resource."""
    limits = resources.get("limits")
    if not limits:
        return resources
    requests = resources.get("requests") or {}
    defaulted = with_defaults(requests, limits)
    return resources if defaulted is resources.get("requests") else {**resources, "requests": defaulted}


# (a field of a container, the function that applies its defaults)
_DEFAULTERS: tuple[tuple[str, Transform], ...] = (
    ("ports", lambda ports: map_items(ports, lambda port: with_defaults(port, _PORT_DEFAULTS))),
    ("env", lambda variables: map_items(variables, _default_env)),
    *((probe, _default_probe) for probe in ("livenessProbe", "readinessProbe", "startupProbe")),
    ("lifecycle", _default_lifecycle),
    ("resources", canonical_resources),
)
