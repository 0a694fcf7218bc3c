"""Evaluate the CEL selectors of DeviceClasses and claims.

Most devices differ only in attributes that a selector does not read, such as a uuid. Such devices share one evaluation.

Upstream: k8s.io/dynamic-resource-allocation/cel/compile.go.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any

import orjson

from kubesim.api import cel
from kubesim.api.cel.parser import Node, parse
from kubesim.api.cel.values import Quantity
from kubesim.api.memo import evict_if_full
from kubesim.scheduler.plugins.devices.slices import Device, DeviceError
from kubesim.types import ReadOnlyObject

ALL_ATTRIBUTES = "*"  # among the keys that are read
RESULTS_MAX = 128  # of one expression; shrinks to 1


class Selector:
    """A compiled expression. ``keys`` are those of a device's ``attributes`` that it may read. Raises CompileError."""

    def __init__(self, expression: str) -> None:
        self._program = cel.compile_expression(expression, ("device",))
        self.keys = sorted(set(_keys_in(parse(expression))))
        self._results: dict[bytes, Any] = {}

    def result_for(self, device: Device) -> Any:
        """Return the expression's value for a device. Raises CelError."""
        attributes = device.obj.get("attributes") or {}
        if ALL_ATTRIBUTES not in self.keys:
            attributes = {key: attributes[key] for key in self.keys if key in attributes}
        seen = (device.driver, attributes, device.obj.get("capacity") or {}, bool(device.obj.get("allowMultipleAllocations")))
        key = as_key(seen)
        if key not in self._results:
            evict_if_full(self._results, RESULTS_MAX)
            self._results[key] = self._program.evaluate({"device": _cel_value(*seen)})
        return self._results[key]


_compiled = lru_cache(maxsize=1024)(Selector)


def as_key(value: Any) -> bytes:
    """Return a hashable form of JSON values."""
    return orjson.dumps(value, default=repr)


def expression_of(selector: ReadOnlyObject) -> str | None:
    """Return the CEL expression of an entry of ``selectors``."""
    return (selector.get("cel") or {}).get("expression")


def matches_selectors(device: Device, selectors: Iterable[ReadOnlyObject], owner: str) -> bool:
    """Return whether a device satisfies all ``selectors``. Raises DeviceError.

    ``owner`` names the source of the selectors in error messages, such as "claim default/c" or "class gpu".
    """
    for index, selector in enumerate(selectors):
        expression = expression_of(selector)
        if expression is None:
            raise DeviceError(f"{owner}, selector #{index}: CEL expression empty (unsupported selector type?)")
        try:
            result = _compiled(expression).result_for(device)
        except cel.CompileError as error:
            raise DeviceError(f"{owner}: selector #{index}: CEL compile error: compilation failed: {error}") from error
        except cel.CelError as error:
            raise DeviceError(f"{owner}: selector #{index} on device {device.id}: CEL runtime error: {error}") from error
        if not isinstance(result, bool):
            raise DeviceError(f"{owner}: selector #{index}: CEL compile error: must evaluate to bool")
        if not result:
            return False
    return True


def keys_read_by(selectors: Iterable[ReadOnlyObject]) -> Iterator[str]:
    """Yield the keys of a device's ``attributes`` that some selectors may read."""
    for expression in filter(None, map(expression_of, selectors)):
        try:
            yield from _compiled(expression).keys
        except cel.CompileError:  # it fails on every device
            continue


def _keys_in(node: Any) -> Iterator[str]:
    """Yield the keys that a part of a syntax tree may read. An attribute in the driver's domain may be published without the domain."""
    match node:
        case (
            Node("select" | "has", (operand, name, *_))
            | Node("index", (operand, Node("literal", (str(name),)), _))
            | Node("call", ("in", None, (Node("literal", (str(name),)), operand)))
        ) if domain := _domain_of(operand):
            yield from (name, f"{domain}/{name}")
        case Node("select", (Node("name", ("device",)), "driver" | "capacity" | "allowMultipleAllocations", _)):
            pass
        case Node("name", ("device",)):
            yield ALL_ATTRIBUTES
        case tuple() | list():
            for part in node:
                yield from _keys_in(part)


def _domain_of(node: Node) -> str:
    """Return DOMAIN if a node is ``device.attributes["DOMAIN"]``, and otherwise ""."""
    match node:
        case Node("index", (Node("select", (Node("name", ("device",)), "attributes", _)), Node("literal", (str(domain),)), _)):
            return domain
    return ""


# ---- the variable ``device`` -----------------------------------------------------------------------------------------------------


class _ByDomain(dict[str, Any]):
    """Attributes or capacities by domain; a domain without any is an empty map."""

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str)

    def __missing__(self, key: str) -> dict[str, Any]:
        return {}


def _cel_value(driver: str, attributes: ReadOnlyObject, capacity: ReadOnlyObject, is_shared: bool) -> dict[str, Any]:
    return {
        "driver": driver,
        "attributes": _by_domain({name: _attribute_value(value) for name, value in attributes.items()}, driver),
        "capacity": _by_domain({name: Quantity(str(value["value"])) for name, value in capacity.items()}, driver),
        "allowMultipleAllocations": is_shared,
    }


def _by_domain(values: ReadOnlyObject, driver: str) -> _ByDomain:
    found = _ByDomain()
    # If a device has a name both with and without its domain, upstream takes either. Here the full name wins, as in a constraint.
    for name, value in sorted(values.items(), key=lambda item: "/" in item[0]):
        domain, slash, short_name = name.rpartition("/")
        found.setdefault(domain if slash else driver, {})[short_name] = value
    return found


def _attribute_value(value: ReadOnlyObject) -> Any:
    kind, found = next(iter(value.items()))
    if kind == "versions":
        return list(map(_version, found))
    return _version(found) if kind == "version" else found


@lru_cache(maxsize=256)
def _version(text: str) -> Any:
    from kubesim.api.cel.functions import FUNCTIONS

    return FUNCTIONS["semver"](text)
