"""The simulated cloud as the target of faults."""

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
        """The (pool, zone, capacity type) of each offering."""
        return [(each.pool.name, each.zone, each.capacity_type) for each in self._cloud.offerings]

    def sell_out(self, pool: str, zone: str, capacity_type: str) -> Callable[[], None]:
        """Refuse launches of the matching offerings; returns what ends that."""
        offerings = [each for each in self._cloud.offerings if _is_in(each, pool, zone) and capacity_type in ("", each.capacity_type)]
        self._cloud.sell_out(offerings)
        return partial(self._cloud.sell_out, offerings, -1)

    def spot_nodes(self, pool: str, zone: str) -> list[str]:
        """The running spot nodes, by name."""
        nodes = (self._view.at[row] for row in self._view.rows(READY, UNREADY))
        of_pools = ((node, node.offering) for node in nodes if node.offering and _is_in(node.offering, pool, zone))
        return sorted(node.name for node, offering in of_pools if capacity_type_of(node.obj, offering.capacity_type) == SPOT)

    def interrupt(self, node: str, notice_ns: int) -> None:
        """Take a node away after a notice."""
        self._autoscaler.interrupt(self._view.nodes[node], notice_ns)


def _is_in(offering: Offering, pool: str, zone: str) -> bool:
    return pool in ("", offering.pool.name) and zone in ("", offering.zone)
