"""Explain why the ResourceClaims of a pending Pod cannot be allocated (Dynamic Resource Allocation), for ``Cluster.waits``.

The scheduler reports the same message for every cause. This module applies its device filters one at a time, and names the first that
leaves too few devices. A request's ``body`` is its ``exactly`` field, or one entry of its ``firstAvailable`` list.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property

from kubesim.api.device_claims import claim_names, current_slices
from kubesim.api.meta import key_of
from kubesim.api.resources import pod_requests
from kubesim.api.tolerations import tolerates
from kubesim.observe.waits.wait import Lister
from kubesim.scheduler.plugins.devices import (
    Device,
    DeviceError,
    DevicesInUse,
    consumed,
    devices_in_use,
    fits,
    is_shared,
    is_tolerated,
    matches_selectors,
    pool_conflict,
    with_rule_taints,
)
from kubesim.scheduler.state import classes_by_resource
from kubesim.types import Object, ReadOnlyObject

NO_SLICES = "No ResourceSlice has a device. A simulated driver publishes none, so add the slices to the input."
NO_NODE_FITS_ALL = "Each request has enough free devices, but no node that suits the Pod meets all requests, constraints and counters."
DeviceFilter = Callable[[Device], str]  # returns why a device is unsuitable, or "" if it passes


class DeviceCauses:
    """Explains why a Pod's claims cannot be allocated. ``objects(resource)`` lists the cluster's objects of one resource.

    The cost is O(devices) for each distinct set of requests.
    """

    def __init__(self, objects: Lister) -> None:
        self._objects = objects
        self._causes: dict[str, str] = {}  # cached by the repr of the claims' device requests and the Pod's tolerations
        self._pool_problems: dict[str, str] = {}  # pool -> why it is unusable, or ""

    def of(self, pod: Object) -> str:
        """Return the cause. It names no Pod or claim, so that the Pods of one template get the same text and can be grouped."""
        claims = (self._claims.get(f"{pod['metadata']['namespace']}/{name}") for name in claim_names(pod))
        specs = [claim["spec"].get("devices", {}) for claim in claims if claim and not claim.get("status", {}).get("allocation")]
        specs.append({"requests": self._extended_requests(pod)})
        tolerations = pod["spec"].get("tolerations") or ()
        key = repr((specs, tolerations))
        if key not in self._causes:
            tainted_nodes = {name for name, node in self._nodes.items() if _repels(node, tolerations)}
            shortages = (self._shortage(request, tainted_nodes) for spec in specs for request in spec.get("requests", ()))
            self._causes[key] = next(filter(None, shortages), NO_NODE_FITS_ALL) if self._devices else NO_SLICES
        return self._causes[key]

    def _extended_requests(self, pod: Object) -> list[Object]:
        """Return a request for each extended resource of a Pod that a DeviceClass serves, named after the resource."""
        classes = classes_by_resource(self._classes.values())
        counts = {name: count for name, count in pod_requests(pod["spec"]).items() if count and name in classes}
        return [{"name": name, "exactly": {"deviceClassName": classes[name], "count": count}} for name, count in counts.items()]

    def _shortage(self, request: Object, tainted_nodes: set[str]) -> str:
        """Why the cluster, or each of its nodes, has too few devices for a request, or ""."""
        alternatives = {f"{request['name']}/{each['name']}": each for each in request.get("firstAvailable", ())}
        if not alternatives:
            alternatives = {request["name"]: request.get("exactly", {})}
        causes = {name: self._explain_request(body, tainted_nodes) for name, body in alternatives.items()}
        return " ".join(f'Request "{name}": {cause}.' for name, cause in causes.items()) if all(causes.values()) else ""

    def _explain_request(self, body: Object, tainted_nodes: set[str]) -> str:
        """Return the first reason why too few devices suit ``body``, an exact request or a subrequest, or ""."""
        class_name, needed_count = body.get("deviceClassName"), body.get("count") or 1
        of_class = _matching(self._devices, self._classes.get(class_name, {}).get("spec", {}))
        if not of_class:
            return f'no device is of the class "{class_name}"'
        remaining = matching = _matching(of_class, body)
        if len(matching) < needed_count:
            return f'{len(matching):,} of the {len(of_class):,} devices of the class "{class_name}" match, and it needs {needed_count}'
        for device_filter in self._filters(body, tainted_nodes):
            reasons = [device_filter(device) for device in remaining]
            remaining = [device for device, reason in zip(remaining, reasons) if not reason]
            if len(remaining) < needed_count:
                return f"{len(remaining):,} of {len(matching):,} matching devices can be had, because {next(filter(None, reasons))}"
        counts = Counter(map(_node_name, remaining))
        most = counts.pop("", 0) + max(counts.values(), default=0)  # any node may be able to use the devices without a node
        return f"at most {most:,} matching devices can be had on one node, and it needs {needed_count}" if most < needed_count else ""

    def _filters(self, body: Object, tainted_nodes: set[str]) -> Iterator[DeviceFilter]:
        """Yield the checks in the order in which they apply. In their messages, "they" are the devices and "it" is the request."""
        yield self._missing_node
        yield lambda device: self._pool_problems[f"{device.driver}/{device.pool}"]
        yield lambda device: "" if consumed(device, body) is not None else "they lack the capacity that it asks for"
        yield lambda device: "" if is_tolerated(device, body.get("tolerations", ())) else "it does not tolerate their taints"
        yield lambda device: "" if body.get("adminAccess") or self._is_free(device, body) else "other claims have them"
        yield lambda device: "free ones are on cordoned or tainted nodes" if _node_name(device) in tainted_nodes else ""

    def _missing_node(self, device: Device) -> str:
        name = _node_name(device)
        return f'there is no node "{name}"' if name and name not in self._nodes else ""

    def _is_free(self, device: Device, body: Object) -> bool:
        if is_shared(device):
            return fits(device, consumed(device, body) or {}, self._in_use.shares.get(device.id, ()))
        return device.id not in self._exclusively_allocated

    @cached_property
    def _devices(self) -> list[Device]:
        """All devices of each pool's newest generation. Computing this also fills ``_pool_problems``."""
        pools: dict[tuple[str, str], list[ReadOnlyObject]] = {}
        for each in self._objects("resourceslices.resource.k8s.io"):
            pools.setdefault((each["spec"]["driver"], each["spec"]["pool"]["name"]), []).append(each["spec"])
        found = []
        for (driver, pool), specs in pools.items():
            current = current_slices(specs)
            self._pool_problems[f"{driver}/{pool}"] = _pool_problem(f"{driver}/{pool}", current)
            for spec in current:
                found += [Device(driver, pool, obj["name"], obj, slice_=spec) for obj in spec.get("devices") or ()]
        rules = list(self._objects("devicetaintrules.resource.k8s.io"))
        return [with_rule_taints(device, rules) for device in found]

    @cached_property
    def _claims(self) -> dict[str, Object]:
        return {key_of(each): each for each in self._objects("resourceclaims.resource.k8s.io")}

    @cached_property
    def _classes(self) -> dict[str | None, Object]:
        return {key_of(each): each for each in self._objects("deviceclasses.resource.k8s.io")}

    @cached_property
    def _nodes(self) -> dict[str, Object]:
        return {key_of(each): each for each in self._objects("nodes")}

    @cached_property
    def _in_use(self) -> DevicesInUse:
        return devices_in_use(self._claims.values())

    @cached_property
    def _exclusively_allocated(self) -> set[str]:
        return set(self._in_use.exclusive)


def _repels(node: Object, tolerations: Sequence[Object]) -> bool:
    """Whether a taint keeps a Pod off a node. A cordoned node has one too."""
    taints = (each for each in node.get("spec", {}).get("taints") or () if each["effect"] != "PreferNoSchedule")
    return any(not any(tolerates(each, taint) for each in tolerations) for taint in taints)


def _node_name(device: Device) -> str:
    return device.slice_.get("nodeName") or device.obj.get("nodeName") or ""


def _pool_problem(pool: str, specs: list[ReadOnlyObject]) -> str:
    expected = specs[0]["pool"].get("resourceSliceCount")
    if len(specs) != expected:
        return f"the pool {pool} has resourceSliceCount {expected}, and the cluster has {len(specs)} of its slices"
    conflict = pool_conflict(specs)
    return f"the pool {pool} is invalid: {conflict}" if conflict else ""


def _matching(devices: list[Device], body: Object) -> list[Device]:
    """Return the devices that satisfy the CEL selectors of ``body``, which may also be the spec of a DeviceClass."""

    def matches(device: Device) -> bool:
        try:
            # Without a ``cel_value``, one is built from the device. ``owner`` appears only in the error message, which is dropped.
            return matches_selectors(device, body.get("selectors") or (), owner="")
        except DeviceError:  # a selector may fail on a device that the scheduler never evaluated
            return False

    return list(filter(matches, devices))
