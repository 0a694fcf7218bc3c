"""Lets fault injection act on an autoscaler's simulated cloud, with stock-outs and spot interruptions.

An offering is a pool (a type of machine) in one zone with one capacity type. An empty string as an argument matches any value.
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
        self._autoscaler, self._cloud, self._view = autoscaler, autoscaler.cloud, autoscaler.view

    def places(self) -> list[tuple[str, str, str]]:
        """Return the (pool, zone, capacity type) of each offering."""
        return [(each.pool.name, each.zone, each.capacity_type) for each in self._cloud.offerings]

    def sell_out(self, pool: str, zone: str, capacity_type: str) -> Callable[[], None]:
        """Make launches of the matching offerings fail. Return a function that ends the stock-out."""
        offerings = [each for each in self._cloud.offerings if _is_in(each, pool, zone) and capacity_type in ("", each.capacity_type)]
        self._cloud.sell_out(offerings)
        return partial(self._cloud.sell_out, offerings, -1)

    def spot_nodes(self, pool: str, zone: str) -> list[str]:
        """Return the sorted names of the running spot nodes in a pool and zone."""
        nodes = (self._view.at[row] for row in self._view.rows(READY, UNREADY))
        of_pools = ((node, node.offering) for node in nodes if node.offering and _is_in(node.offering, pool, zone))
        return sorted(node.name for node, offering in of_pools if capacity_type_of(node.obj, offering.capacity_type) == SPOT)

    def interrupt(self, node: str, notice_ns: int) -> None:
        """Terminate a spot node after ``notice_ns``."""
        self._autoscaler.interrupt(self._view.nodes[node], notice_ns)


def _is_in(offering: Offering, pool: str, zone: str) -> bool:
    return pool in ("", offering.pool.name) and zone in ("", offering.zone)
