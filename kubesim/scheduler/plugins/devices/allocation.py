"""Allocate devices to a Pod's ResourceClaims on one node, for Dynamic Resource Allocation.

As upstream, the result is the first solution of a backtracking search.

The search goes through claims, requests and devices in order, and tries combinations, not permutations. ``firstAvailable`` takes the first
sub-request that leads to a solution. After a device fails, equivalent devices are skipped, which changes no result.

A device may be shared by capacity (capacity.py). Partitions of one device consume common *counters*, such as a GPU's memory (counters.py).
Binding conditions are not modelled.

Upstream: k8s.io/dynamic-resource-allocation/structured/internal/incubating/allocator_incubating.go.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from kubesim.scheduler.plugins.devices.capacity import Amounts, as_quantities, consumed, fits, is_shared, share_id, shares_in_use
from kubesim.scheduler.plugins.devices.counters import Counters
from kubesim.scheduler.plugins.devices.slices import (
    Device,
    DeviceError,
    NodeFailure,
    Pool,
    allocation_results,
    attribute,
    is_tolerated,
    matches_selectors,
)
from kubesim.types import Object, ReadOnlyObject

RESULTS_MAX = 32  # devices per claim
TRIES_MAX = 100_000  # the most devices that are tried on one node; this replaces upstream's filterTimeout
ALL = "All"


@dataclass(slots=True)
class DeviceRequest:
    """A device request or sub-request. For the allocation mode ``All`` it also holds the matching devices."""

    name: str  # "request", or "request/sub-request"
    parent_name: str  # the name of the top-level request
    body: ReadOnlyObject  # the request's ``exactly``, or the entry of ``firstAvailable``
    device_class: Object
    count: int
    matching_devices: list[Device] = field(default_factory=list)

    @property
    def has_admin_access(self) -> bool:
        """Whether the request may use devices that are allocated already."""
        return bool(self.body.get("adminAccess"))

    @property
    def takes_all(self) -> bool:
        """Whether every matching device is wanted."""
        return self.body.get("allocationMode") == ALL


@dataclass(slots=True)
class Assignment:
    """One device for one request."""

    device_request: DeviceRequest
    device: Device
    share: Amounts | None = None  # the capacity that it consumes, if the device is shared


class DevicesInUse(NamedTuple):
    """The ids of exclusively allocated devices, and the consumed capacity of shared ones."""

    exclusive: Sequence[str] = ()
    shares: Mapping[str, Sequence[Amounts]] = {}


class Constraint:
    """A matchAttribute or distinctAttribute constraint on the named requests, or on all if none is named.

    ``body`` is entry number ``index`` of the constraints of the claim ``owner`` (namespace/name).
    """

    def __init__(self, body: ReadOnlyObject, owner: str, index: int) -> None:
        self.requests = body.get("requests") or ()
        self.is_match = bool(body.get("matchAttribute"))
        self.name: str = body.get("matchAttribute") or body.get("distinctAttribute") or ""
        if not self.name:
            raise DeviceError(f"claim {owner}, constraint #{index}: empty constraint (unsupported constraint type?)")
        self.values: list[ReadOnlyObject] = []  # the attribute's value on each device that has been added

    def applies_to(self, device_request: DeviceRequest) -> bool:
        """Whether the constraint is about the request."""
        return not self.requests or device_request.parent_name in self.requests or device_request.name in self.requests

    def add(self, device_request: DeviceRequest, device: Device) -> bool:
        """Add a device; return False if it violates the constraint."""
        if not self.applies_to(device_request):
            return True
        value = attribute(device, self.name)
        # matchAttribute needs the value of the earlier devices, if there are any. distinctAttribute needs a new value.
        must_repeat = self.is_match and bool(self.values)
        if value is None or (value in self.values) != must_repeat:
            return False
        self.values.append(value)
        return True

    def remove(self, device_request: DeviceRequest) -> None:
        """Undo the last ``add``."""
        if self.applies_to(device_request):
            self.values.pop()


class Allocator:
    """Allocates claims on one node. ``in_use`` are the devices that other claims hold, and ``classes`` the DeviceClasses by name."""

    def __init__(self, pools: Sequence[Pool], in_use: DevicesInUse, classes: Mapping[str, Object], node_name: str = "") -> None:
        self._pools = pools
        self._candidates = [device for pool in pools if pool.is_complete and pool.is_valid for device in pool.devices]
        self._in_use = dict.fromkeys(in_use.exclusive)
        self._shares = {device: list(taken) for device, taken in in_use.shares.items()}  # includes the shares that this search takes
        self._counters = Counters(pools, {*in_use.exclusive, *in_use.shares})
        self._traits_by_device: dict[str, Hashable] = {}
        self._try_count = 0
        self._classes = classes
        self._node_name = node_name  # the search does not use it
        self._taken_by_claims: dict[str, list[int]] = {}  # device -> the claims of this Pod that take it now
        self._claims: list[Object] = []
        self._requests: list[list[list[DeviceRequest]]] = []  # by claim and request: the alternatives
        self._constraints: list[list[Constraint]] = []
        self._chosen: list[list[Assignment]] = []  # by claim: the devices of the current partial solution

    def allocate(self, claims: Sequence[Object]) -> list[Object] | None:
        """Return an AllocationResult for each claim, or None if there is no solution.

        Raises NodeFailure if the search fails on this node only, and DeviceError for a problem that would occur on any node.
        """
        self._claims = list(claims)
        self._requests = [self._parse_claim(index, claim) for index, claim in enumerate(claims)]
        self._constraints = [
            [Constraint(body, _claim_key(claim), index) for index, body in enumerate(_device_spec(claim).get("constraints") or ())]
            for claim in claims
        ]
        self._chosen = [[] for _ in claims]
        if not self._allocate_from_request(claim_index=0, request_index=0):
            if any(pool.is_complete and not pool.is_valid for pool in self._pools):
                raise NodeFailure("invalid resource pools were encountered")
            return None
        return [self._result(index) for index in range(len(claims))]

    def copies_max(self, claims: Sequence[Object], limit: int) -> int:
        """Return an upper bound of how often such claims can be allocated, by counting the free devices of each request."""
        self._claims = list(claims)
        free = [device for device in self._candidates if device.id not in self._in_use]
        for index, claim in enumerate(claims):
            for request, *alternatives in self._parse_claim(index, claim):
                if alternatives or request.has_admin_access or not request.count:
                    continue
                suitable = [device for device in free if self._is_selectable(index, request, device)]
                if not any(map(is_shared, suitable)):
                    limit = min(limit, len(suitable) // request.count)
        return limit

    # ---- reading -------------------------------------------------------------------------------------------------------------

    def _parse_claim(self, claim_index: int, claim: Object) -> list[list[DeviceRequest]]:
        found = []
        for request in _device_spec(claim).get("requests") or ():
            sub_requests = request.get("firstAvailable")
            if sub_requests:
                bodies = [(f"{request['name']}/{sub['name']}", sub) for sub in sub_requests]
            else:
                bodies = [(request["name"], request.get("exactly") or {})]
            found.append([self._parse_request(claim_index, claim, name, request["name"], body) for name, body in bodies])
        smallest = sum(min(device_request.count for device_request in alternatives) for alternatives in found)
        if smallest > RESULTS_MAX:
            text = f"number of requested devices {smallest} exceeds the claim limit of {RESULTS_MAX}"
            raise DeviceError(f"claim {_claim_key(claim)}: {text}")
        return found

    def _parse_request(self, claim_index: int, claim: Object, name: str, parent_name: str, body: ReadOnlyObject) -> DeviceRequest:
        where = f"claim {_claim_key(claim)}, request {name.rpartition('/')[2]}"
        class_name = body.get("deviceClassName")
        if not class_name:
            raise DeviceError(f"{where}: missing device class name (unsupported request type?)")
        device_class = self._classes.get(class_name)
        if device_class is None:
            text = f'deviceclass.resource.k8s.io "{class_name}" not found'
            raise DeviceError(f"{where}: could not retrieve device class {class_name}: {text}")
        count = 1 if body.get("count") is None else body["count"]
        device_request = DeviceRequest(name, parent_name, body, device_class, count)
        if device_request.takes_all:
            for pool in self._pools:
                if not pool.is_complete:
                    raise DeviceError(f"{where}: asks for all devices, but resource pool {pool.id} is currently being updated")
                if not pool.is_valid:
                    raise DeviceError(f"{where}: asks for all devices, but resource pool {pool.id} is currently invalid")
                matching = (device for device in pool.devices if self._is_selectable(claim_index, device_request, device))
                device_request.matching_devices += [device for device in matching if self._has_capacity(device_request, device)]
            device_request.count = len(device_request.matching_devices)
        return device_request

    def _is_selectable(self, claim_index: int, device_request: DeviceRequest, device: Device) -> bool:
        """Whether a device matches the CEL selectors of the request and its class."""
        spec, name = device_request.device_class.get("spec") or {}, device_request.device_class["metadata"]["name"]
        if not matches_selectors(device, spec.get("selectors") or (), owner=f"class {name}"):
            return False
        selectors = device_request.body.get("selectors") or ()
        return not selectors or matches_selectors(device, selectors, owner=f"claim {_claim_key(self._claims[claim_index])}")

    def _has_capacity(self, device_request: DeviceRequest, device: Device) -> bool:
        share = consumed(device, device_request.body)
        is_share = is_shared(device) and not device_request.has_admin_access
        return share is not None and (not is_share or fits(device, share, self._shares.get(device.id) or ()))

    # ---- searching -----------------------------------------------------------------------------------------------------------

    def _allocate_from_request(self, claim_index: int, request_index: int) -> bool:
        """Allocate this request and all later ones. Return whether a solution was found."""
        if claim_index == len(self._claims):
            return True
        if request_index == len(self._requests[claim_index]):
            return self._allocate_from_request(claim_index + 1, request_index=0)
        alternatives = self._requests[claim_index][request_index]
        return any(self._allocate_from_device(claim_index, request_index, each, chosen_count=0, start=0) for each in alternatives)

    def _allocate_from_device(self, claim_index: int, request_index: int, request: DeviceRequest, chosen_count: int, start: int) -> bool:
        """Choose the next device for a request that has ``chosen_count`` devices, then all remaining devices. Return whether it succeeded.

        The candidates before ``start`` are skipped, because they were tried for the request's previous device.
        """
        if request.takes_all and not request.matching_devices:
            return False
        if chosen_count >= request.count:
            return self._allocate_from_request(claim_index, request_index + 1)
        if len(self._chosen[claim_index]) + request.count - chosen_count > RESULTS_MAX:
            return False
        if request.takes_all:
            next_device = request.matching_devices[chosen_count]
            return self._try_device(claim_index, request_index, request, chosen_count, start=0, device=next_device)
        failed: set[Hashable] = set()
        for position, device in enumerate(self._candidates[start:], start):
            if not self._is_free(claim_index, request, device) or not self._is_selectable(claim_index, request, device):
                continue
            if failed and self._signature(device) in failed:
                continue
            if self._try_device(claim_index, request_index, request, chosen_count, position + 1, device):
                return True
            failed.add(self._signature(device))
        return False

    def _signature(self, device: Device) -> Hashable:
        """Return a key that is equal for interchangeable devices: swapping two of them turns any solution into another solution."""
        name = device.id
        if name not in self._traits_by_device:
            self._traits_by_device[name] = self._traits_of(device)
        return self._traits_by_device[name], name in self._in_use, *self._taken_by_claims.get(name, ())

    def _traits_of(self, device: Device) -> Hashable:
        """Return what the search can observe of a device: which requests it suits, and its values of the constrained attributes.

        A device that is shared or consumes counters is not interchangeable with any other, so its id is returned instead.
        """
        if is_shared(device) or device.obj.get("consumesCounters"):
            return device.id
        try:
            suitability = tuple(
                (self._is_selectable(index, request, device), self._has_capacity(request, device), _is_tolerated(request, device))
                for index, requests in enumerate(self._requests)
                for alternatives in requests
                for request in alternatives
            )
        except DeviceError:  # an error counts only if the search gets that far
            return device.id
        return suitability, repr([attribute(device, each.name) for constraints in self._constraints for each in constraints])

    def _is_free(self, claim_index: int, device_request: DeviceRequest, device: Device) -> bool:
        taken = self._taken_by_claims.get(device.id) or ()
        if is_shared(device) and not device_request.has_admin_access:
            return True
        if device_request.has_admin_access:  # it may use an allocated device, but not twice in one claim
            return claim_index not in taken
        return device.id not in self._in_use and not taken

    def _try_device(
        self, claim_index: int, request_index: int, request: DeviceRequest, chosen_count: int, start: int, device: Device
    ) -> bool:
        """Take a device and continue the search; release it if no solution follows."""
        self._try_count += 1
        if self._try_count > TRIES_MAX:
            raise NodeFailure("timed out trying to allocate devices")
        if not self._is_free(claim_index, request, device) or not _is_tolerated(request, device):
            return False
        share = consumed(device, request.body)
        # A shared device consumes its counters only once, with its first share.
        takes_counters = bool(device.obj.get("consumesCounters")) and not self._shares.get(device.id)
        if share is None or (takes_counters and not self._counters.have_enough_for(device)):
            return False
        is_share = is_shared(device) and not request.has_admin_access
        if is_share and not fits(device, share, self._shares.get(device.id) or ()):
            return False
        if not self._add_to_constraints(claim_index, request, device):
            return False
        self._taken_by_claims.setdefault(device.id, []).append(claim_index)
        self._chosen[claim_index].append(Assignment(request, device, share if is_share else None))
        self._counters.take(device)
        if is_share:
            self._shares.setdefault(device.id, []).append(share)
        if self._allocate_from_device(claim_index, request_index, request, chosen_count + 1, start):
            return True
        self._chosen[claim_index].pop()
        self._taken_by_claims[device.id].pop()
        self._counters.give_back(device)
        if is_share:
            self._shares[device.id].pop()
        for constraint in self._constraints[claim_index]:
            constraint.remove(request)
        return False

    def _add_to_constraints(self, claim_index: int, request: DeviceRequest, device: Device) -> bool:
        """Add a device to all constraints of a claim, or to none."""
        constraints = self._constraints[claim_index]
        for index, constraint in enumerate(constraints):
            if not constraint.add(request, device):
                for added in constraints[:index]:
                    added.remove(request)
                if request.takes_all:
                    text = f"cannot add device {device.id} because a claim constraint would not be satisfied"
                    raise DeviceError(f"claim {_claim_key(self._claims[claim_index])}, request {request.name.rpartition('/')[2]}: {text}")
                return False
        return True

    # ---- the result ----------------------------------------------------------------------------------------------------------

    def _result(self, claim_index: int) -> Object:
        """The AllocationResult of a claim."""
        claim, chosen = self._claims[claim_index], self._chosen[claim_index]
        results = []
        for each in chosen:
            device, body = each.device, each.device_request.body
            result: Object = {"request": each.device_request.name, "driver": device.driver, "pool": device.pool, "device": device.name}
            if each.device_request.has_admin_access:
                result["adminAccess"] = True
            if body.get("tolerations"):
                result["tolerations"] = body["tolerations"]
            if each.share is not None:
                result["shareID"] = share_id(claim, each.device_request.name, device)
                result["consumedCapacity"] = as_quantities(device, each.share)
            results.append(result)
        devices: Object = {"results": results}
        config = self._config(claim, chosen)
        if config:
            devices["config"] = config
        allocation: Object = {"devices": devices}
        selector = self._node_selector(chosen)
        if selector is not None:
            allocation["nodeSelector"] = selector
        return allocation

    def _config(self, claim: Object, chosen: Sequence[Assignment]) -> list[Object]:
        """Return the allocation's ``config``: that of each DeviceClass once, followed by the claim's own.

        An entry that applies to all requests omits ``requests``.
        """
        configs: list[Object] = []
        requests = _device_spec(claim).get("requests") or ()
        requests_by_class: dict[str, list[str]] = {}
        classes: dict[str, Object] = {}
        for device_request in {each.device_request.name: each.device_request for each in chosen}.values():
            name = device_request.device_class["metadata"]["name"]
            classes[name] = device_request.device_class
            requests_by_class.setdefault(name, []).append(device_request.name)
        for name, device_class in classes.items():
            for config in (device_class.get("spec") or {}).get("config") or ():
                configs.append({"source": "FromClass", "requests": requests_by_class[name], **config})
        used_requests = [name for request_names in requests_by_class.values() for name in request_names]
        parent_requests = [name.partition("/")[0] for name in used_requests]
        for config in _device_spec(claim).get("config") or ():
            config_requests = config.get("requests") or ()
            if not config_requests or any(name in config_requests for name in (*used_requests, *parent_requests)):
                configs.append({"source": "FromClaim", **config})
        for config in configs:
            if len(config.get("requests") or ()) == len(requests):
                config.pop("requests", None)
        return configs

    def _node_selector(self, chosen: Sequence[Assignment]) -> Object | None:
        """Return the node selector of an allocation: one node if any device is local to it, else the devices' combined requirements."""
        expressions: list[Any] = []
        fields: list[Any] = []
        for each in chosen:
            selection = each.device.obj if each.device.slice_.get("perDeviceNodeSelection") else each.device.slice_
            if selection.get("nodeName"):
                field_ = {"key": "metadata.name", "operator": "In", "values": [selection["nodeName"]]}
                return {"nodeSelectorTerms": [{"matchFields": [field_]}]}
            for term in (selection.get("nodeSelector") or {}).get("nodeSelectorTerms") or ():
                expressions += [found for found in term.get("matchExpressions") or () if found not in expressions]
                fields += [found for found in term.get("matchFields") or () if found not in fields]
        term = {**({"matchExpressions": expressions} if expressions else {}), **({"matchFields": fields} if fields else {})}
        return {"nodeSelectorTerms": [term]} if term else None


def devices_in_use(claims: Iterable[Object]) -> DevicesInUse:
    """Return the devices that these claims have been allocated."""
    known = list(claims)
    exclusive, has_shares = [], False
    for claim in known:
        for result in allocation_results(claim):
            if result.get("shareID"):
                has_shares = True
            elif not result.get("adminAccess"):
                exclusive.append(f"{result['driver']}/{result['pool']}/{result['device']}")
    return DevicesInUse(exclusive, shares_in_use(known) if has_shares else {})


def _device_spec(claim: Object) -> ReadOnlyObject:
    return (claim.get("spec") or {}).get("devices") or {}


def _claim_key(claim: Object) -> str:
    return f"{claim['metadata'].get('namespace') or 'default'}/{claim['metadata']['name']}"


def _is_tolerated(device_request: DeviceRequest, device: Device) -> bool:
    return is_tolerated(device, device_request.body.get("tolerations") or ())
