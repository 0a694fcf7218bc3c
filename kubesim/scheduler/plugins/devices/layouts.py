"""A node's *layout*: its devices as a search sees them, without their names and without the attributes that no claim reads.

Real drivers give each device a uuid, so no two nodes publish the same. But a fleet has few layouts, and nodes with one layout and one
usage give equal searches. A device's *position* is its index among the devices of all the node's pools. A set of devices is an integer
with a bit for each position.
"""

from collections.abc import Hashable, Iterable, Sequence
from functools import cached_property
from typing import Any, NamedTuple

from kubesim.api import quantity
from kubesim.api.memo import evict_if_full
from kubesim.scheduler.plugins.devices.capacity import is_shared
from kubesim.scheduler.plugins.devices.selectors import ALL_ATTRIBUTES, as_key, matches_selectors
from kubesim.scheduler.plugins.devices.slices import DeviceError, NodePool, Pool, is_tolerated, pool_conflict, positions_in, set_of
from kubesim.types import ReadOnlyObject

SEARCHED_FIELDS = ("capacity", "allowMultipleAllocations", "taints", "consumesCounters")  # of a device, beside its attributes
SELECTIONS_MAX = 64  # of one layout; shrinks to 1


class Groups(NamedTuple):
    """The devices of a layout by one attribute, which may be a list of values."""

    with_attribute: int
    equal: list[int]  # for each device, the set of those with the same values
    holders: list[list[int]]  # for each device and each of its values, the set of the devices that have this value


class Layout:
    """The devices of the first node that had this layout. They stand for those of all other nodes that have it.

    Attributes:
        reached: The set of the devices that the node can use.
        usable: Those of them whose pool is complete and valid.
        shared: Those that several claims may share by capacity.
        partitions: Those that consume *counters* of their pool, such as the memory of a GPU.
        tainted: Those that a request gets only with a toleration.
    """

    def __init__(self, pools: Sequence[NodePool]) -> None:
        self.pools = [each.pool for each in pools]
        self.invalid_pools = [pool for pool in self.pools if pool.is_complete and pool_conflict(pool.slices)]
        self.devices = [device for pool in self.pools for device in pool.devices]
        self.reached = self.usable = start = 0
        for pool, reached in pools:
            self.reached |= reached << start
            if pool.is_complete and pool not in self.invalid_pools:
                self.usable |= reached << start
            start += len(pool.objs)
        self.shared = set_of(map(is_shared, self.devices))
        self.partitions = set_of(device.obj.get("consumesCounters") for device in self.devices)
        self.tainted = set_of(not is_tolerated(device, ()) for device in self.devices)
        self._groups: dict[str, Groups] = {}
        self._selections: dict[bytes, tuple[int, int]] = {}

    def selected_by(self, selectors: Sequence[ReadOnlyObject]) -> tuple[int, int]:
        """Return the set of the usable devices that match some selectors, and the set of those on which one fails."""
        key = as_key(selectors)
        if key not in self._selections:
            matching = failing = 0
            for position in positions_in(self.usable):
                try:
                    matching |= matches_selectors(self.devices[position], selectors, owner="") << position
                except DeviceError:
                    failing |= 1 << position
            evict_if_full(self._selections, SELECTIONS_MAX)
            self._selections[key] = matching, failing
        return self._selections[key]

    def groups_by(self, name: str) -> Groups:
        """Group the devices by an attribute."""
        if name not in self._groups:
            values = [own for pool in self.pools for own in _values_in(pool, name)]
            equal = dict.fromkeys([(), *values], 0)
            holders = {value: 0 for own in values for value in own}
            for position, own in enumerate(values):
                equal[own] |= 1 << position
                for value in own:
                    holders[value] |= 1 << position
            self._groups[name] = Groups(~equal[()], [equal[own] for own in values], [[holders[each] for each in own] for own in values])
        return self._groups[name]

    @cached_property
    def counters(self) -> "Counters":
        """The counters of the usable pools."""
        return Counters(self)


class Counters:
    """The ``sharedCounters`` of a layout, and what each partition consumes of them, in thousandths.

    Attributes:
        needs: By a device's position: the index of its pool, and (index within that pool, amount) of each counter that it consumes.
    """

    def __init__(self, layout: Layout) -> None:
        self.needs: dict[int, tuple[int, list[tuple[int, int]]]] = {}
        self._totals: list[list[int]] = []
        self._partitions = start = 0
        for pool in layout.pools:
            if pool.is_complete and pool not in layout.invalid_pools:
                totals = _amounts((each for spec in pool.slices for each in spec.get("sharedCounters") or ()), "name")
                indexes = {key: index for index, key in enumerate(totals)}
                for position, obj in enumerate(pool.objs, start):
                    needs = _amounts(obj.get("consumesCounters") or (), "counterSet")
                    self.needs[position] = len(self._totals), [(indexes[key], amount) for key, amount in needs.items()]
                    self._partitions |= bool(needs) << position
                self._totals.append(list(totals.values()))
            start += len(pool.objs)

    def left_by(self, allocated: int) -> list[list[int]]:
        """Return what remains of each counter of each pool if a set of devices is allocated."""
        left = [totals.copy() for totals in self._totals]
        for position in positions_in(allocated & self._partitions):
            pool_index, needs = self.needs[position]
            for index, amount in needs:
                left[pool_index][index] -= amount
        return left


def _amounts(sets: Iterable[Any], name_field: str) -> dict[tuple[str, str], int]:
    """Return the amounts by counter set and counter. ``name_field`` is the field that names each set."""
    return {
        (each[name_field], name): quantity.milli_value(str(counter["value"]))
        for each in sets
        for name, counter in (each.get("counters") or {}).items()
    }


class Layouts:
    """Finds the layout of a node. Only the attributes that some claim or class has read so far tell layouts apart."""

    def __init__(self) -> None:
        self._selected: dict[str, None] = {}  # the keys of ``attributes`` that selectors read
        self._constrained: dict[str, None] = {}  # the attributes of constraints
        self.clear()

    def clear(self) -> None:
        """Forget all layouts."""
        self._shapes: dict[bytes, bytes] = {}  # interns the results of ``_shape_of``
        self._described: dict[Pool, tuple[bytes, list[str]]] = {}  # a pool's shape, and its values of the constraints' attributes
        self._layouts: dict[Hashable, Layout] = {}

    def note_reads(self, selected: Iterable[str], constrained: Iterable[str]) -> bool:
        """Add what some claims read. Return whether any of it is new, so that the layouts found so far are too coarse."""
        count = len(self._selected) + len(self._constrained)
        self._selected |= dict.fromkeys(selected)
        self._constrained |= dict.fromkeys(constrained)
        return count != len(self._selected) + len(self._constrained)

    def of(self, pools: Sequence[NodePool]) -> Layout:
        """Return the layout of a node's pools."""
        key: list[Hashable] = []
        numbers: dict[str, int] = {}  # a constraint sees only which values are equal, so they are numbered by their first appearance
        for pool, reached in pools:
            if pool not in self._described:
                constrained = [own for name in self._constrained for own in _values_in(pool, name)]
                self._described[pool] = self._shape_of(pool, list(map(len, constrained))), [value for own in constrained for value in own]
            shape, values = self._described[pool]
            key += (shape, reached, *[numbers.setdefault(value, len(numbers)) for value in values])
        whole_key = tuple(key)
        return self._layouts.get(whole_key) or self._layouts.setdefault(whole_key, Layout(pools))

    def _shape_of(self, pool: Pool, value_counts: list[int]) -> bytes:
        """Return all that a search reads of a pool. Of the attributes of constraints, that is only how many values each has."""
        attributes = [obj.get("attributes") or {} for obj in pool.objs]
        selected = attributes if ALL_ATTRIBUTES in self._selected else [[each.get(key) for each in attributes] for key in self._selected]
        fields = [[obj.get(field) for obj in pool.objs] for field in SEARCHED_FIELDS]
        counters = [spec.get("sharedCounters") for spec in pool.slices]
        rule_taints = [device.rule_taints for device in pool.devices] if pool.rules else None
        has_repeated_name = len(pool.positions) < len(pool.objs)
        shape = as_key((pool.driver, pool.is_complete, has_repeated_name, selected, fields, counters, rule_taints, value_counts))
        return self._shapes.setdefault(shape, shape)


def _values_in(pool: Pool, name: str) -> list[tuple[str, ...]]:
    """Return each device's values of an attribute. One in the driver's domain may be published without the domain."""
    short_name = name.removeprefix(f"{pool.driver}/")
    attributes = [obj.get("attributes") or {} for obj in pool.objs]
    return [_typed_values(each.get(name) or each.get(short_name) or {}) for each in attributes]


def _typed_values(attribute: ReadOnlyObject) -> tuple[str, ...]:
    """To a constraint, ``{"int": 1}`` is the same as ``{"ints": [1]}``, and differs from ``{"string": "1"}``."""
    for kind, found in attribute.items():
        return tuple(f"{kind[:-1]} {each}" for each in found) if isinstance(found, list) else (f"{kind} {found}",)
    return ()
