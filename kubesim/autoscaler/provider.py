"""The interface through which injected faults act on a node autoscaler's simulated cloud: stock-outs and spot interruptions.

An *offering* is a pool (a type of machine) in one zone with one capacity type, such as spot or on-demand. As the argument ``pool``,
``zone`` or ``capacity_type``, an empty string matches any value.
"""

from collections.abc import Callable
from functools import partial

from kubesim.autoscaler.base import Autoscaler
from kubesim.autoscaler.cloud import Offering, capacity_type_of
from kubesim.autoscaler.records import READY, UNREADY
from kubesim.workload.pools import SPOT


class CloudProvider:
    """Implements ``faults.contract.Provider``."""

    def __init__(self, autoscaler: Autoscaler) -> None:
        self._autoscaler, self._cloud, self._node_table = autoscaler, autoscaler.cloud, autoscaler.view

    def offering_keys(self) -> list[tuple[str, str, str]]:
        """Return the (pool, zone, capacity type) of each offering."""
        return [(each.pool.name, each.zone, each.capacity_type) for each in self._cloud.offerings]

    def exhaust_capacity(self, pool: str, zone: str, capacity_type: str) -> Callable[[], None]:
        """Make launches of the matching offerings fail. Return a function that ends the stock-out."""
        in_pool_and_zone = (each for each in self._cloud.offerings if _matches_pool_and_zone(each, pool, zone))
        offerings = [each for each in in_pool_and_zone if capacity_type in ("", each.capacity_type)]
        self._cloud.exhaust_capacity(offerings)
        return partial(self._cloud.exhaust_capacity, offerings, count=-1)

    def spot_nodes(self, pool: str, zone: str) -> list[str]:
        """Return the sorted names of the running spot nodes in a pool and zone."""
        nodes = (self._node_table.at[row] for row in self._node_table.rows(READY, UNREADY))
        matching = ((node, node.offering) for node in nodes if node.offering and _matches_pool_and_zone(node.offering, pool, zone))
        return sorted(node.name for node, offering in matching if capacity_type_of(node.obj, offering.capacity_type) == SPOT)

    def interrupt(self, node: str, notice_ns: int) -> None:
        """Terminate a spot node after ``notice_ns``."""
        self._autoscaler.interrupt(self._node_table.nodes[node], notice_ns)


def _matches_pool_and_zone(offering: Offering, pool: str, zone: str) -> bool:
    return pool in ("", offering.pool.name) and zone in ("", offering.zone)
