"""Cluster Autoscaler's node groups, and their backoff after a failed scale-up. Upstream: utils/backoff.

A pool (a configured type of machine) has one group in each of its zones. The pool's ``min`` and ``max`` limit the sum of those groups.
"""

from dataclasses import dataclass

from kubesim.autoscaler.cloud import Cloud, Offering
from kubesim.autoscaler.options import CaOptions
from kubesim.autoscaler.records import LONG_AGO_NS


@dataclass(eq=False)
class Group:
    """A group of identical nodes. ``offering`` gives their pool, zone and capacity type."""

    index: int
    name: str
    offering: Offering
    backoff_until_ns: int = LONG_AGO_NS
    _backoff_ns: int = 0  # the duration of the last backoff
    _failed_ns: int = LONG_AGO_NS  # when the last backoff began

    def back_off(self, options: CaOptions, now_ns: int) -> None:
        """Start a backoff unless one is running. If the previous one began recently, this one lasts twice as long, up to a limit."""
        if now_ns < self.backoff_until_ns:
            return
        is_recent = now_ns - self._failed_ns <= options.node_group_backoff_reset_timeout_ns
        doubled_ns = min(2 * self._backoff_ns, options.max_node_group_backoff_duration_ns)
        self._backoff_ns = doubled_ns if is_recent else options.initial_node_group_backoff_duration_ns
        self._failed_ns, self.backoff_until_ns = now_ns, now_ns + self._backoff_ns


def make_groups(cloud: Cloud) -> list[Group]:
    """Return one group for each pool and zone. Only the pool's configured capacity type (spot or on-demand) is used."""
    offerings = [each for each in cloud.offerings if each.capacity_type == each.pool.capacity_type]
    pools = [each.pool.name for each in offerings]
    names = [each.pool.name if pools.count(each.pool.name) == 1 else f"{each.pool.name}-{each.zone}" for each in offerings]
    return [Group(index, name, offering) for index, (name, offering) in enumerate(zip(names, offerings))]
