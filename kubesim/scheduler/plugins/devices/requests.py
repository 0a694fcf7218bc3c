"""Parse what a Pod's ResourceClaims ask for, and match that with the devices of a layout.

Neither depends on which devices are in use, so all searches for claims with equal specs share this work.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from kubesim.scheduler.plugins.devices.capacity import Amounts, consumed
from kubesim.scheduler.plugins.devices.layouts import Layout
from kubesim.scheduler.plugins.devices.selectors import keys_read_by, matches_selectors
from kubesim.scheduler.plugins.devices.slices import Device, DeviceError, is_tolerated, positions_in
from kubesim.scheduler.state import key_of
from kubesim.types import Object, ReadOnlyObject

DEVICES_MAX = 32  # of one claim
SUB_REQUESTS_MAX = 8
ClassFinder = Callable[[str], Object | None]


class Constraint(NamedTuple):
    """A matchAttribute or distinctAttribute constraint on the named requests of one claim, or on all if none is named."""

    attribute: str
    is_match: bool
    claim_index: int
    requests: Sequence[str]

    def applies_to(self, request: "DeviceRequest") -> bool:
        """Whether the devices of a request must meet the constraint."""
        return self.claim_index == request.claim_index and request.is_named_in(self.requests)


class DeviceRequest:
    """A request of the claim number ``claim_index``, or one of its sub-requests. Raises DeviceError.

    Attributes:
        name: "request", or "request/sub-request".
        body: The request's ``exactly``, or the entry of ``firstAvailable``.
        score: What choosing it adds to a node's score: 8 for the first sub-request, 7 for the second, and so on.
    """

    def __init__(self, claim: Object, claim_index: int, name: str, body: ReadOnlyObject, score: int, find_class: ClassFinder) -> None:
        self.claim_index, self.name, self.body, self.score = claim_index, name, body, score
        self.claim_key = key_of("resourceclaims", claim)
        self.class_name: str = body.get("deviceClassName") or ""
        if not self.class_name:
            raise self.error("missing device class name (unsupported request type?)")
        device_class = find_class(self.class_name)
        if device_class is None:
            cause = f'deviceclass.resource.k8s.io "{self.class_name}" not found'
            raise self.error(f"could not retrieve device class {self.class_name}: {cause}")
        self.class_spec: ReadOnlyObject = device_class.get("spec") or {}
        self.has_admin_access = bool(body.get("adminAccess"))  # it may use devices that are allocated already
        self.takes_all = body.get("allocationMode") == "All"
        self.count: int = 1 if body.get("count") is None else body["count"]

    def error(self, text: str) -> DeviceError:
        """Return an error that names the claim and the request."""
        return DeviceError(f"claim {self.claim_key}, request {self.name.rpartition('/')[2]}: {text}")

    def raise_failure_on(self, device: Device) -> None:
        """Raise the DeviceError of the selector of the class or of the request that fails on a device."""
        matches_selectors(device, self.class_spec.get("selectors") or (), owner=f"class {self.class_name}")
        matches_selectors(device, self.body.get("selectors") or (), owner=f"claim {self.claim_key}")

    def is_named_in(self, names: Sequence[str]) -> bool:
        """Whether the ``requests`` of a constraint or a configuration include this one. An empty list names all."""
        return not names or self.name in names or self.name.partition("/")[0] in names


class ParsedClaims:
    """The unallocated claims of a Pod. Raises DeviceError.

    Attributes:
        requests: The requests of all claims in order, each as the list of its alternatives.
    """

    def __init__(self, claims: Sequence[Object], find_class: ClassFinder) -> None:
        self.claim_count = len(claims)
        self.requests: list[list[DeviceRequest]] = []
        self.constraints: list[Constraint] = []
        for claim_index, claim in enumerate(claims):
            spec = device_spec(claim)
            for request in spec.get("requests") or ():
                self.requests.append([DeviceRequest(claim, claim_index, *each, find_class) for each in alternatives_of(request)])
            for index, body in enumerate(spec.get("constraints") or ()):
                name = body.get("matchAttribute") or body.get("distinctAttribute")
                if not name:
                    text = f"constraint #{index}: empty constraint (unsupported constraint type?)"
                    raise DeviceError(f"claim {key_of('resourceclaims', claim)}, {text}")
                self.constraints.append(Constraint(name, bool(body.get("matchAttribute")), claim_index, body.get("requests") or ()))

    def selected_keys(self) -> Iterator[str]:
        """Yield the keys of a device's ``attributes`` that the selectors may read."""
        for request in (each for alternatives in self.requests for each in alternatives):
            yield from keys_read_by([*(request.class_spec.get("selectors") or ()), *(request.body.get("selectors") or ())])


def device_spec(claim: Object) -> ReadOnlyObject:
    """Return a claim's ``spec.devices``."""
    return (claim.get("spec") or {}).get("devices") or {}


def alternatives_of(request: ReadOnlyObject) -> list[tuple[str, ReadOnlyObject, int]]:
    """Return the name, body and score of each sub-request of a request, or of the request itself."""
    sub_requests = request.get("firstAvailable")
    if not sub_requests:
        return [(request["name"], request.get("exactly") or {}, 0)]
    return [(f"{request['name']}/{each['name']}", each, SUB_REQUESTS_MAX - index) for index, each in enumerate(sub_requests)]


class Option:
    """A request, and the sets of a layout's devices that could serve it.

    Attributes:
        selected: The devices that match its selectors, and have the capacity that it names.
        suitable: Those of them whose taints it tolerates.
        failing: The devices on which a selector fails. That is an error only if a search gets to one of them.
        constraints: The indexes of the constraints that apply to it.
    """

    __slots__ = ("_layout", "_shares", "constraints", "failing", "request", "selected", "suitable")

    def __init__(self, request: DeviceRequest, layout: Layout, constraints: Sequence[Constraint]) -> None:
        self.request, self._layout = request, layout
        self._shares: dict[int, Amounts | None] = {}
        self.constraints = [index for index, each in enumerate(constraints) if each.applies_to(request)]
        of_class, class_failing = layout.selected_by(request.class_spec.get("selectors") or ())
        matching, failing = layout.selected_by(request.body.get("selectors") or ())
        self.failing = class_failing | (of_class & failing)
        self.selected = of_class & matching
        for position in positions_in(self.selected if request.body.get("capacity") else self.selected & layout.shared):
            self.selected ^= (self.share_at(position) is None) << position
        self.suitable = self.selected
        for position in positions_in(self.selected & layout.tainted):
            self.suitable ^= (not is_tolerated(layout.devices[position], request.body.get("tolerations") or ())) << position

    def share_at(self, position: int) -> Amounts | None:
        """Return what the request consumes of a device's capacities, or None if the device does not allow that."""
        if position not in self._shares:
            self._shares[position] = consumed(self._layout.devices[position], self.request.body)
        return self._shares[position]


class Match:
    """A Pod's claims matched with one layout: which devices could serve each request, whatever is in use.

    Attributes:
        options: For each request in ``claims.requests``, an ``Option`` for each of its alternatives.
        groups: The layout's ``groups_by`` for each constraint.
        needs_sizes: Whether a search must first count each claim's devices, because a request is for ``All`` or may exceed ``DEVICES_MAX``.
    """

    def __init__(self, claims: ParsedClaims, layout: Layout) -> None:
        self.claims, self.layout = claims, layout
        self.options = [[Option(each, layout, claims.constraints) for each in alternatives] for alternatives in claims.requests]
        self.groups = [layout.groups_by(each.attribute) for each in claims.constraints]
        self._all_options = [each for alternatives in self.options for each in alternatives]
        requests = [each.request for each in self._all_options]
        self.needs_sizes = any(each.takes_all for each in requests) or sum(each.count for each in requests) > DEVICES_MAX
        self._alike: dict[int, int] = {}
        is_simple = len(requests) == 1 and not (self.needs_sizes or self.groups or requests[0].score or self._all_options[0].failing)
        self._simple_option = self._all_options[0] if is_simple else None

    def is_sure_to_fit(self, allocated: int) -> bool:
        """Whether the claims have one plain request, for which enough whole devices are unused. Their score is then 0."""
        option = self._simple_option
        return option is not None and (option.suitable & ~(allocated | self.layout.partitions)).bit_count() >= option.request.count

    @cached_property
    def demands(self) -> list[tuple[int, int]]:
        """Sets of devices, each with the number of them that any solution takes.

        If fewer are free, a search would try all permutations of the requests and fail. It must not be skipped if it may find an error.
        """
        if len(self.options) < 2 or any(each.failing or each.request.takes_all for each in self._all_options):
            return []
        required = [options[0] for options in self.options if len(options) == 1]
        exclusive = [each for each in required if not each.request.has_admin_access and not each.suitable & self.layout.shared]
        sets = dict.fromkeys(each.suitable for each in exclusive)
        return [(devices, sum(each.request.count for each in exclusive if not each.suitable & ~devices)) for devices in sets]

    def alike(self, position: int) -> int:
        """Return the set of the devices that no request or constraint can tell from one device, as long as they are used alike."""
        if position not in self._alike:
            bit = 1 << position
            unique = self.layout.shared | self.layout.partitions
            alike = -1
            for each in self._all_options:
                unique |= each.failing | (each.selected if each.request.takes_all else 0)  # their order decides about errors
                alike &= each.suitable if each.suitable & bit else ~each.suitable
            for groups in self.groups:
                alike &= groups.equal[position]
            self._alike[position] = bit if bit & unique else alike & ~unique
        return self._alike[position]
