"""Read the devices that DRA drivers publish in ResourceSlices: pools, the nodes that can use them, and device taints.

A device's *position* is its index among those of its pool. A set of devices is an integer with a bit for each position.

Upstream: k8s.io/dynamic-resource-allocation/structured/internal/*/pools_*.go.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from kubesim.api.device_claims import current_slices, rule_selects
from kubesim.api.meta import name_of
from kubesim.api.tolerations import tolerates
from kubesim.scheduler.state import compile_terms, term_matches
from kubesim.types import Labels, Object, ReadOnlyObject


class DeviceError(ValueError):
    """An invalid claim, class or device, with upstream's message."""


class NodeFailure(DeviceError):
    """The search for devices failed on one node. It may still succeed on other nodes."""


class Device(NamedTuple):
    """One device. ``obj`` is its entry in ``slice_``, the spec of its ResourceSlice."""

    driver: str
    pool: str
    name: str
    obj: ReadOnlyObject
    slice_: ReadOnlyObject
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


class Pool:
    """The newest generation of the ResourceSlices of one pool, in the order of their names. ``rules`` are the DeviceTaintRules."""

    def __init__(self, slices: Iterable[Object], rules: Sequence[Object]) -> None:
        specs = [each["spec"] for each in sorted(slices, key=name_of)]
        self.slices = current_slices(specs) if len(specs) > 1 else specs
        self.driver: str = self.slices[0]["driver"]
        self.name: str = self.slices[0]["pool"]["name"]
        self.id = f"{self.driver}/{self.name}"
        self.is_complete = len(self.slices) == (self.slices[0]["pool"].get("resourceSliceCount") or 0)
        self.objs = [obj for spec in self.slices for obj in spec.get("devices") or ()]
        self.positions = {obj["name"]: position for position, obj in enumerate(self.objs)}
        self.rules = rules
        self._is_everywhere = all(spec.get("allNodes") for spec in self.slices)

    def device_at(self, position: int) -> Device:
        """Return one device without the taints of rules. This spares building all of them."""
        obj = self.objs[position]
        for spec in self.slices:
            position -= len(spec.get("devices") or ())
            if position < 0:
                break
        return Device(self.driver, self.name, obj["name"], obj, spec)

    @cached_property
    def devices(self) -> list[Device]:
        """All devices, by position."""
        devices = [Device(self.driver, self.name, obj["name"], obj, spec) for spec in self.slices for obj in spec.get("devices") or ()]
        return [with_rule_taints(device, self.rules) for device in devices] if self.rules else devices

    @cached_property
    def with_binding_conditions(self) -> int:
        """The set of the devices in whose slice any device has binding conditions."""
        if not any(obj.get("bindingConditions") for obj in self.objs):
            return 0
        lists = [spec.get("devices") or () for spec in self.slices]
        return set_of(flag for objs in lists for flag in [any(obj.get("bindingConditions") for obj in objs)] * len(objs))

    def reached_from(self, labels: Labels, node_name: str) -> int | None:
        """Return the set of the devices that a node can use, or None if no slice is meant for that node."""
        if self._is_everywhere:
            return (1 << len(self.objs)) - 1
        reached, start, is_meant = 0, 0, False
        for spec in self.slices:
            objs = spec.get("devices") or ()
            if spec.get("perDeviceNodeSelection"):
                reached |= set_of(node_matches(obj, labels, node_name) for obj in objs) << start
            elif node_matches(spec, labels, node_name):
                reached |= ((1 << len(objs)) - 1) << start
                is_meant = True
            start += len(objs)
        return reached if reached or is_meant else None


class NodePool(NamedTuple):
    """A pool, and the set of its devices that one node can use."""

    pool: Pool
    reached: int


def set_of(flags: Iterable[object]) -> int:
    """Return the set of the positions whose flag is true."""
    return sum([1 << position for position, flag in enumerate(flags) if flag])


def positions_in(devices: int) -> Iterator[int]:
    """Yield the positions of a set in ascending order."""
    while devices:
        lowest = devices & -devices
        yield lowest.bit_length() - 1
        devices ^= lowest


def node_matches(selection: ReadOnlyObject, labels: Labels, name: str) -> bool:
    """Whether ``nodeName``, ``allNodes`` or ``nodeSelector`` of a slice or a device admit a node."""
    if selection.get("nodeName"):
        return bool(selection["nodeName"] == name)
    if selection.get("allNodes"):
        return True
    terms = compile_terms(selection.get("nodeSelector"))
    return terms is not None and any(term_matches(term, labels, name) for term in terms)


def node_pools(pools: Iterable[Pool], labels: Labels, node_name: str) -> tuple[NodePool, ...]:
    """Return the pools of a node in the order of a search: by driver and name, except that pools with binding conditions come last."""
    found = [NodePool(pool, reached) for pool in pools if (reached := pool.reached_from(labels, node_name)) is not None]
    if len(found) > 1:
        found.sort(key=lambda each: (bool(each.pool.with_binding_conditions & each.reached), each.pool.driver, each.pool.name))
    return tuple(found)


def pool_id_of(resource_slice: ReadOnlyObject) -> str:
    """Return ``driver/pool`` of a ResourceSlice."""
    return f"{resource_slice['spec']['driver']}/{resource_slice['spec']['pool']['name']}"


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


# ---- taints ----------------------------------------------------------------------------------------------------------------------


def with_rule_taints(device: Device, rules: Sequence[Object]) -> Device:
    """Return a device with the taints of the DeviceTaintRules that select it."""
    names = {"driver": device.driver, "pool": device.pool, "device": device.name}
    taints = [rule["spec"]["taint"] for rule in rules if rule_selects(rule, names)]
    return device._replace(rule_taints=tuple(taints)) if taints else device


def is_tolerated(device: Device, tolerations: Iterable[ReadOnlyObject]) -> bool:
    """Return whether the tolerations cover all of a device's taints that block allocation."""
    all_taints = (*(device.obj.get("taints") or ()), *device.rule_taints)
    if not all_taints:
        return True
    taints = [taint for taint in all_taints if taint.get("effect") in ("NoSchedule", "NoExecute")]
    return all(any(tolerates(toleration, taint) for toleration in tolerations) for taint in taints)
