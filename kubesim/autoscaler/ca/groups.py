"""Node groups: a pool has one in each of its zones, and its ``min`` and ``max`` apply to all of them together.

Upstream: utils/backoff.
"""

from dataclasses import dataclass

from kubesim.autoscaler.cloud import Cloud, Offering
from kubesim.autoscaler.options import CaOptions
from kubesim.autoscaler.records import LONG_AGO_NS


@dataclass(eq=False)
class Group:
    """Identical nodes. After a failed scale-up it is in back-off."""

    index: int
    name: str
    offering: Offering
    backoff_until_ns: int = LONG_AGO_NS
    _backoff_ns: int = 0
    _failed_ns: int = LONG_AGO_NS

    def back_off(self, options: CaOptions, now_ns: int) -> None:
        """Begin a back-off: twice as long as the last one, unless that is long ago."""
        if now_ns < self.backoff_until_ns:
            return
        is_recent = now_ns - self._failed_ns <= options.node_group_backoff_reset_timeout_ns
        doubled_ns = min(2 * self._backoff_ns, options.max_node_group_backoff_duration_ns)
        self._backoff_ns = doubled_ns if is_recent else options.initial_node_group_backoff_duration_ns
        self._failed_ns, self.backoff_until_ns = now_ns, now_ns + self._backoff_ns


def make_groups(cloud: Cloud) -> list[Group]:
    """One group for each pool and zone, of the pool's own capacity type."""
    offerings = [each for each in cloud.offerings if each.capacity_type == each.pool.capacity_type]
    pools = [each.pool.name for each in offerings]
    names = [each.pool.name if pools.count(each.pool.name) == 1 else f"{each.pool.name}-{each.zone}" for each in offerings]
    return [Group(index, name, offering) for index, (name, offering) in enumerate(zip(names, offerings))]
