"""Read the devices that DRA drivers publish in ResourceSlices: the pools available to a node, CEL device selectors, and device taints.

Upstream: k8s.io/dynamic-resource-allocation/{structured/internal/*/pools_*.go,cel/compile.go}.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from kubesim.api import cel
from kubesim.api.cel.values import Quantity
from kubesim.api.tolerations import tolerates
from kubesim.scheduler.state import compile_terms, term_matches
from kubesim.types import Labels, Object, ReadOnlyObject

NO_LABELS: Labels = {}


class DeviceError(ValueError):
    """An invalid claim, class or device, with upstream's message."""


class NodeFailure(DeviceError):
    """The search for devices failed on one node. It may still succeed on other nodes."""


class Device(NamedTuple):
    """One device. ``obj`` is its entry in ``slice_``, the spec of its ResourceSlice. ``matches`` caches results by CEL expression."""

    driver: str
    pool: str
    name: str
    obj: ReadOnlyObject
    slice_: ReadOnlyObject
    matches: dict[str, Any] | None = None
    rule_taints: tuple[ReadOnlyObject, ...] = ()  # from DeviceTaintRules

    @property
    def id(self) -> str:
        """The device's full name, ``driver/pool/device``."""
        return f"{self.driver}/{self.pool}/{self.name}"

    @property
    def node_selection(self) -> ReadOnlyObject:
        """The object whose ``nodeName``, ``allNodes`` or ``nodeSelector`` says which nodes can use the device."""
        return self.obj if self.slice_.get("perDeviceNodeSelection") else self.slice_

    @property
    def node_name(self) -> str:
        """The node that the device belongs to, or "" if nodes reach it over the network."""
        return self.node_selection.get("nodeName") or ""


class Pool(NamedTuple):
    """A pool as seen from one node: the devices that the node can use, in order, and the specs of all slices of the newest generation."""

    id: str
    devices: tuple[Device, ...]
    slices: tuple[ReadOnlyObject, ...]
    is_complete: bool  # all ``resourceSliceCount`` slices exist
    is_valid: bool  # its slices do not conflict


def node_matches(selection: ReadOnlyObject, labels: Labels, name: str) -> bool:
    """Whether ``nodeName``, ``allNodes`` or ``nodeSelector`` of a slice or a device admit a node."""
    if selection.get("nodeName"):
        return bool(selection["nodeName"] == name)
    if selection.get("allNodes"):
        return True
    terms = compile_terms(selection.get("nodeSelector"))
    return terms is not None and any(term_matches(term, labels, name) for term in terms)


def pools_of(slices: Iterable[Object], labels: Labels, node_name: str, rules: Sequence[Object] = ()) -> list[Pool]:
    """Return the pools that have devices for the node with these labels and this name. Slices of outdated generations are ignored.

    The pools are sorted by driver and name, except that pools with binding conditions come last. ``rules`` are the DeviceTaintRules.
    """
    by_pool: dict[tuple[str, str], list[ReadOnlyObject]] = {}
    for obj in sorted(slices, key=lambda each: each["metadata"]["name"]):
        spec = obj["spec"]
        by_pool.setdefault((spec["driver"], spec["pool"]["name"]), []).append(spec)
    pools = []
    for (driver, pool_name), specs in sorted(by_pool.items(), key=lambda item: item[0]):
        current = current_slices(specs)
        for_node = [spec for spec in current if _slice_serves_node(spec, labels, node_name)]
        devices = [Device(driver, pool_name, obj["name"], obj, spec, {}) for spec in for_node for obj in spec.get("devices") or ()]
        devices = [with_rule_taints(device, rules) for device in devices if _device_serves_node(device, labels, node_name)]
        if devices:
            is_complete = len(current) == (current[0]["pool"].get("resourceSliceCount") or 0)
            pools.append(Pool(f"{driver}/{pool_name}", tuple(devices), tuple(current), is_complete, not pool_conflict(current)))
    return sorted(pools, key=lambda pool: any(device.obj.get("bindingConditions") for device in pool.devices))


def current_slices(specs: Sequence[ReadOnlyObject]) -> list[ReadOnlyObject]:
    """The slices of a pool's newest generation."""
    generation = max(spec["pool"].get("generation") or 0 for spec in specs)
    return [spec for spec in specs if (spec["pool"].get("generation") or 0) == generation]


def pool_conflict(specs: Sequence[ReadOnlyObject]) -> str:
    """Return why the slices of a pool conflict, or ""."""
    sets = [each for spec in specs for each in spec.get("sharedCounters") or ()]
    devices = [each for spec in specs for each in spec.get("devices") or ()]
    for what, items in (("device", devices), ("counter set", sets)):
        for name, count in Counter(each.get("name") for each in items).items():
            if count > 1:
                return f'it has the {what} "{name}" more than once'
    counters = {each.get("name"): each.get("counters") or {} for each in sets}
    consumptions = (each for device in devices for each in device.get("consumesCounters") or ())
    for used in consumptions:
        for name in used.get("counters") or ():
            if name not in counters.get(used.get("counterSet"), ()):
                return f'it has no counter "{name}" in a set "{used.get("counterSet")}"'
    return ""


def _slice_serves_node(spec: ReadOnlyObject, labels: Labels, name: str) -> bool:
    return bool(spec.get("perDeviceNodeSelection")) or node_matches(spec, labels, name)


def _device_serves_node(device: Device, labels: Labels, name: str) -> bool:
    return not device.slice_.get("perDeviceNodeSelection") or node_matches(device.obj, labels, name)


# ---- selectors -------------------------------------------------------------------------------------------------------------------


class _ByDomain(dict[str, Any]):
    """Attributes or capacities by domain; a domain without any is an empty map."""

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str)

    def __missing__(self, key: str) -> dict[str, Any]:
        return {}


def attribute(device: Device, name: str) -> ReadOnlyObject | None:
    """Return a device's attribute by its fully qualified name, or None. An attribute without a domain is in the driver's domain."""
    attributes = device.obj.get("attributes") or {}
    if name in attributes:
        return attributes[name]
    domain, _, short_name = name.partition("/")
    return attributes.get(short_name) if short_name and domain == device.driver else None


def _by_domain(values: ReadOnlyObject, driver: str) -> _ByDomain:
    found = _ByDomain()
    for name, value in values.items():
        domain, slash, short_name = name.rpartition("/")
        found.setdefault(domain if slash else driver, {})[short_name] = value
    return found


def _attribute_value(value: ReadOnlyObject) -> Any:
    kind, found = next(iter(value.items()))
    return _version(found) if kind == "version" else found


@lru_cache(maxsize=256)
def _version(text: str) -> Any:
    from kubesim.api.cel.functions import FUNCTIONS

    return FUNCTIONS["semver"](text)


def cel_value_of(device: Device) -> dict[str, Any]:
    """Return the value of the variable ``device`` in a CEL selector."""
    attributes = {name: _attribute_value(value) for name, value in (device.obj.get("attributes") or {}).items()}
    capacity = {name: Quantity(str(value["value"])) for name, value in (device.obj.get("capacity") or {}).items()}
    return {
        "driver": device.driver,
        "attributes": _by_domain(attributes, device.driver),
        "capacity": _by_domain(capacity, device.driver),
        "allowMultipleAllocations": bool(device.obj.get("allowMultipleAllocations")),
    }


@lru_cache(maxsize=1024)
def _compiled(expression: str) -> "cel.Program":
    return cel.compile_expression(expression, ("device",))


def matches_selectors(device: Device, selectors: Iterable[ReadOnlyObject], owner: str) -> bool:
    """Return whether a device satisfies all ``selectors``. Raises DeviceError.

    ``owner`` names the source of the selectors in error messages, such as "claim default/c" or "class gpu".
    """
    cached_results = {} if device.matches is None else device.matches
    for index, selector in enumerate(selectors):
        expression = (selector.get("cel") or {}).get("expression")
        if expression is None:
            raise DeviceError(f"{owner}, selector #{index}: CEL expression empty (unsupported selector type?)")
        try:
            if expression not in cached_results:
                cached_results[expression] = _compiled(expression).evaluate({"device": cel_value_of(device)})
            result = cached_results[expression]
        except cel.CompileError as error:
            raise DeviceError(f"{owner}: selector #{index}: CEL compile error: compilation failed: {error}") from error
        except cel.CelError as error:
            raise DeviceError(f"{owner}: selector #{index} on device {device.id}: CEL runtime error: {error}") from error
        if not isinstance(result, bool):
            raise DeviceError(f"{owner}: selector #{index}: CEL compile error: must evaluate to bool")
        if not result:
            return False
    return True


# ---- taints ----------------------------------------------------------------------------------------------------------------------


def with_rule_taints(device: Device, rules: Sequence[Object]) -> Device:
    """Return a device with the taints of the DeviceTaintRules that select it. A rule without a selector selects none."""
    names = {"driver": device.driver, "pool": device.pool, "device": device.name}
    taints = []
    for rule in rules:
        selector = rule["spec"].get("deviceSelector")
        if selector is not None and all(selector.get(field, name) == name for field, name in names.items()):
            taints.append(rule["spec"]["taint"])
    return device._replace(rule_taints=tuple(taints)) if taints else device


def is_tolerated(device: Device, tolerations: Iterable[ReadOnlyObject]) -> bool:
    """Return whether the tolerations cover all of a device's taints that block allocation."""
    all_taints = (*(device.obj.get("taints") or ()), *device.rule_taints)
    if not all_taints:
        return True
    taints = [taint for taint in all_taints if taint.get("effect") in ("NoSchedule", "NoExecute")]
    return all(any(tolerates(toleration, taint) for toleration in tolerations) for taint in taints)


def allocation_results(claim: ReadOnlyObject | None) -> Sequence[Object]:
    """Return an entry for each device that is allocated to a claim."""
    allocation = ((claim or {}).get("status") or {}).get("allocation") or {}
    return (allocation.get("devices") or {}).get("results") or ()
