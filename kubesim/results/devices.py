"""Count the devices of Dynamic Resource Allocation in a run's results, as if a device plugin had served them.

Each DeviceClass is a resource (scheduler/plugins/devices/counts.py). A node offers a device while a ResourceSlice publishes it, and a Pod
has it while it is bound, and the device is offered. Of the Pods that share a device, only one has it at a time. For example::

    time       0    1    2    3    4
    offered    |--------------|            the slice is deleted at 3
    Pod a      |=========|                 has the device from 0 to 2
    Pod b           |----|====|----|       shares the claim from 1, and has the device from 2 to 3
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from kubesim._core.observe.pod_history import PodRecord
from kubesim.api.device_claims import CLASSES, pool_id
from kubesim.api.meta import with_field
from kubesim.errors import CodedText
from kubesim.observe.device_amounts import has_device_plugin, resources_by_request
from kubesim.observe.device_log import DeviceLog, Version
from kubesim.observe.pod_outcome import PodOutcome, amounts
from kubesim.observe.recorder import NodeState
from kubesim.scheduler.plugins.devices import class_resources, is_whole, published_devices, resources_of
from kubesim.types import Object

LEFT_OUT = "the results leave out the devices that have counters or consumable capacity, or that belong to no single node"
FOR_EVER_NS = 2**63  # the end of what lasts beyond the run
Extra = tuple[int, int | None, Mapping[str, int]]  # a Pod's index, a time or None, and what the Pod has beyond its amounts until then


@dataclass(slots=True)
class Offer:
    """A stretch of time in which a node offers a device as a resource."""

    node: str
    resource: str
    start_ns: int
    end_ns: int = FOR_EVER_NS


class _Holder(NamedTuple):
    """A bound Pod whose claim has a device."""

    bound_ns: int
    ended_ns: int
    position: int  # among all Pods


class DeviceResults:
    """Adds the devices of a ``DeviceLog`` to the recorded ``nodes``, and to Pods. Times are those of the simulation's clock.

    Attributes:
        warnings: Names the resources of which devices are left out.
    """

    def __init__(self, log: DeviceLog, nodes: Mapping[str, Sequence[NodeState]]) -> None:
        self._log, self._nodes = log, nodes
        self._offers: dict[str, list[Offer]] = defaultdict(list)  # by the device's id
        self._open: dict[str, dict[tuple[str, str, str], Offer]] = {}  # by pool: its present offers, by (id, node, resource)
        self._resource_names: dict[str, str] = {}  # each name by which a container could ask for a class -> the class's resource
        self._left_out: set[str] = set()
        self._replay(log.versions)
        names = ", ".join(sorted(self._left_out))
        self.warnings = [CodedText("uncounted-devices", f"{LEFT_OUT}: those of {names}")] if names else []

    def _replay(self, versions: Sequence[Version]) -> None:
        """Find all offers. At each instant, only the pools that have changed are read again, or all if a class has."""
        classes: dict[str, Object | None] = {}
        pools: dict[str, dict[str, Object]] = defaultdict(dict)  # the slices of each pool, by name
        pool_of_slice: dict[str, str] = {}
        for time_ns, of_instant in groupby(versions, attrgetter("time_ns")):
            changed: dict[str, object] = {}
            for _, resource, name, obj in of_instant:
                if resource == CLASSES:
                    classes[name] = obj
                    changed |= pools
                    continue
                if pool := pool_of_slice.pop(name, ""):
                    changed[pool] = pools[pool].pop(name)
                if obj is not None:
                    pool = pool_of_slice[name] = pool_id(obj["spec"])
                    changed[pool] = pools[pool][name] = obj
            resources = class_resources(filter(None, classes.values()))
            self._resource_names |= resources_by_request(resources)
            for pool in changed:
                self._update_offers(pool, list(pools[pool].values()), resources, time_ns)

    def _update_offers(self, pool: str, slices: Sequence[Object], resources: Mapping[str, Object], time_ns: int) -> None:
        before, after = self._open.get(pool, {}), {}
        for device in published_devices(slices):
            for resource in resources_of(device, resources):
                key = device.id, device.node_name, resource
                if not (device.node_name and is_whole(device)):
                    self._left_out.add(resource)
                elif key in before:
                    after[key] = before[key]
                elif key not in after:  # an invalid pool may repeat a device
                    after[key] = Offer(device.node_name, resource, time_ns)
                    self._offers[device.id].append(after[key])
        for key in before.keys() - after.keys():
            before[key].end_ns = time_ns
        self._open[pool] = after

    def nodes(self) -> dict[str, Sequence[NodeState]]:
        """Return the states of the nodes, with their devices among their allocatable amounts."""
        changes: dict[str, dict[int, Counter[str]]] = defaultdict(lambda: defaultdict(Counter))  # by node and time
        for offer in (each for offers in self._offers.values() for each in offers):
            changes[offer.node][offer.start_ns][offer.resource] += 1
            changes[offer.node][offer.end_ns][offer.resource] -= 1
        return {name: list(_with_devices(states, changes[name])) if name in changes else states for name, states in self._nodes.items()}

    def pods(self, records: Sequence[PodRecord], outcomes: Sequence[PodOutcome]) -> tuple[list[PodOutcome], list[Extra]]:
        """Return the Pods with the devices that they have had, and the corrections for the times in which they did not have them."""
        counts: list[Counter[str]] = [Counter() for _ in records]
        extras: list[Extra] = []
        for device, holders in self._holders(records).items():
            counted_until_ns = 0
            for bound_ns, ended_ns, position in holders:
                spans = defaultdict(list)  # by resource
                for offer in self._offers.get(device, ()):
                    start_ns, end_ns = max(bound_ns, counted_until_ns, offer.start_ns), min(ended_ns, offer.end_ns)
                    if (
                        start_ns < end_ns
                        and offer.node == outcomes[position].node
                        and not self._has_plugin(offer.node, offer.resource, bound_ns)
                    ):
                        spans[offer.resource].append((start_ns, end_ns))
                counted_until_ns = max(counted_until_ns, ended_ns)
                for resource, stretches in spans.items():
                    counts[position][resource] += 1
                    if stretches != [(bound_ns, ended_ns)]:
                        extras += _corrections(position, resource, stretches, ended_ns)
        return [pod._replace(amounts=self._amounts(pod, record, held)) for pod, record, held in zip(outcomes, records, counts)], extras

    def _holders(self, records: Sequence[PodRecord]) -> dict[str, list[_Holder]]:
        """Return the Pods of each device, in the order in which they take their turns."""
        holders = defaultdict(set)
        for position, record in enumerate(records):
            if record.bound_ns is None:
                continue
            claims = self._log.devices_by_pod.get(record.number, {})
            for device in (each for devices in claims.values() for each in devices):
                holders[device].add(_Holder(record.bound_ns, FOR_EVER_NS if record.ended_ns is None else record.ended_ns, position))
        return {device: sorted(pods, key=lambda pod: (pod.bound_ns, -pod.ended_ns, pod.position)) for device, pods in holders.items()}

    def _amounts(self, pod: PodOutcome, record: PodRecord, held: Counter[str]) -> Mapping[str, int]:
        """Return a Pod's amounts. Its devices take the place of the requests that they serve, and a pending Pod keeps those."""
        result = Counter(pod.amounts)
        for name, resource in self._resource_names.items():
            (column,) = amounts({name: 1})
            if result[column] and record.bound_ns is None and name != resource:
                result.update(amounts({resource: result.pop(column)}))
            elif record.number in self._log.devices_by_pod and not self._has_plugin(pod.node, name, record.bound_ns):
                del result[column]
        return result + Counter(amounts(held))

    def _has_plugin(self, node_name: str, resource: str, time_ns: int | None) -> bool:
        """Whether a device plugin served a resource on a node at a time. True for a pending Pod, which has no time."""
        states = self._nodes.get(node_name, ())
        node = next((each.node for each in reversed(states) if time_ns is not None and each.time_ns <= time_ns), None)
        return time_ns is None or has_device_plugin(node or {}, resource)


def _corrections(position: int, resource: str, stretches: Sequence[tuple[int, int]], ended_ns: int) -> Iterator[Extra]:
    """Yield the extras that let a Pod have a device only in some (start, end) stretches of its life.

    An extra holds until its time. So -1 until the Pod ends takes the device away, and +1 until ``end`` with -1 until ``start`` returns it.
    """
    signs = [(ended_ns, -1), *((end_ns, 1) for _, end_ns in stretches), *((start_ns, -1) for start_ns, _ in stretches)]
    for time_ns, sign in signs:
        yield position, None if time_ns == FOR_EVER_NS else time_ns, amounts({resource: sign})


def _with_devices(states: Sequence[NodeState], changes: Mapping[int, Counter[str]]) -> Iterator[NodeState]:
    """Merge a node's states with the changes of its numbers of devices."""
    events: list[tuple[int, Counter[str] | NodeState]] = [*changes.items(), *((each.time_ns, each) for each in states)]
    counts: Counter[str] = Counter()
    state = None
    for time_ns, event in sorted(events, key=lambda each: each[0]):
        if isinstance(event, NodeState):
            state = event
        else:
            counts.update(event)
        if state is not None and state.node is not None and time_ns != FOR_EVER_NS:
            devices = {name: str(count) for name, count in counts.items() if not has_device_plugin(state.node, name)}
            allocatable = ((state.node.get("status") or {}).get("allocatable") or {}) | devices
            yield NodeState(time_ns, with_field(state.node, ("status", "allocatable"), allocatable), state.ready)
        elif state is event:
            yield state
