"""The devices of Dynamic Resource Allocation in an autoscaler's copy of the cluster. Only a cluster with devices imports this module.

Upstream: cluster-autoscaler/simulator/dynamicresources.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace

from kubesim.api import quantity
from kubesim.api.device_claims import current_slices, pool_id
from kubesim.api.node_template import typical_slices
from kubesim.autoscaler.cloud import Cloud
from kubesim.autoscaler.records import READY
from kubesim.autoscaler.view import View
from kubesim.scheduler.plugins.devices import held_devices
from kubesim.scheduler.state import consumers_of
from kubesim.types import Object, ReadOnlyObject


def _slices_by_node(view: View) -> dict[str, list[Object]]:
    by_node = defaultdict(list)
    for each in view.engine.filters.stored("resourceslices"):
        by_node[each["spec"].get("nodeName")].append(each["spec"])
    return by_node


def copy_slices_to_templates(view: View, cloud: Cloud) -> None:
    """Give the new nodes of each pool the ResourceSlices of its ready nodes. As upstream, a pool without one keeps its last template."""
    by_node, members = _slices_by_node(view), defaultdict(list)
    for node in map(view.at.__getitem__, view.rows(READY)):
        if node.offering is not None:
            members[node.offering.pool.name].append(by_node.get(node.name, ()))
    by_pool = {name: typical_slices(published) for name, published in members.items()}
    for offering in cloud.offerings:
        offering.template = replace(offering.template, slices=by_pool.get(offering.pool.name, offering.template.slices))


def device_utilizations(view: View) -> dict[int, float]:
    """Return, by the row of each node that has ResourceSlices, the utilization of its fullest pool of devices."""
    held = {device for claim in view.engine.filters.stored("resourceclaims") if consumers_of(claim) for device in held_devices(claim)}
    shares: dict[int, float] = {}
    for name, specs in _slices_by_node(view).items():
        if name in view.nodes:
            pools = ([spec for spec in specs if pool_id(spec) == pool] for pool in set(map(pool_id, specs)))
            shares[view.nodes[name].row] = max(_pool_utilization(current_slices(each), held) for each in pools)
    return shares


def _pool_utilization(specs: Sequence[ReadOnlyObject], held: set[str]) -> float:
    """Return the allocated share of a pool's devices. With shared counters, it is the mean over the sets of their fullest counter."""
    devices = [device for spec in specs for device in spec.get("devices") or ()]
    allocated = [device for device in devices if f"{pool_id(specs[0])}/{device['name']}" in held]
    counter_sets = [each for spec in specs for each in spec.get("sharedCounters") or ()]
    if not counter_sets:
        return len(allocated) / max(len(devices), 1)
    used = _amounts((each["counterSet"], each) for device in allocated for each in device.get("consumesCounters") or ())
    fullest: dict[str, float] = {}
    for key, total in (+_amounts((each["name"], each) for each in counter_sets)).items():
        fullest[key[0]] = max(fullest.get(key[0], 0), used[key] / total)
    used_sets = {each["counterSet"] for device in devices for each in device.get("consumesCounters") or ()}
    return sum(fullest.values()) / max(len(used_sets), 1)


def _amounts(entries: Iterable[tuple[str, ReadOnlyObject]]) -> Counter[tuple[str, str]]:
    """Sum the ``counters`` of (set's name, entry) pairs, by set and counter."""
    total: Counter[tuple[str, str]] = Counter()
    for set_name, entry in entries:
        for name, counter in (entry.get("counters") or {}).items():
            total[set_name, name] += quantity.milli_value(counter["value"])
    return total
