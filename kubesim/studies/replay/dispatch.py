"""What a replay adds to a cluster's configuration: a batch queue, quotas, and a policy that chooses nodes."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from typing import Any, NamedTuple, Self

from kubesim.cluster.config import ClusterConfig
from kubesim.studies.replay.batch.ordered import OrderedQueue
from kubesim.studies.replay.batch.quotas import QuotaGate, Quotas, read_quotas
from kubesim.studies.replay.batch.waiting import Jobs, Order
from kubesim.studies.replay.decisions import Policy
from kubesim.studies.replay.player import Player

KUBERNETES, FIFO, BACKFILL = QUEUES = ("kubernetes", "fifo", "backfill")
OPTIONS = ("queue", "quotas", "borrowing", "policy")


class BatchQueue(NamedTuple):
    """A queue in front of the scheduler.

    Attributes:
        order: Returns a ``Job``'s sort key, smallest first. None is by falling priority. Equal keys go by arrival.
        backfill: Whether a later job may start if it does not delay the first (EASY).
    """

    order: Order | None = None
    backfill: bool = False


@dataclass(frozen=True)
class ReplayConfig(ClusterConfig):
    """A configuration with the options that only a replay has. ``replay`` documents them."""

    queue: BatchQueue | None = None
    quotas: Quotas | None = None
    borrowing: bool = False
    policy: Policy | None = None

    @classmethod
    def of(cls, config: ClusterConfig, options: Mapping[str, Any]) -> Self:
        """Return a configuration with these ``OPTIONS``. Raises ValueError."""
        quotas, borrowing, policy = options.get("quotas"), options.get("borrowing", False), options.get("policy")
        if not isinstance(borrowing, bool):
            raise ValueError(f"borrowing is {borrowing!r}; expected True or False")
        if borrowing and quotas is None:
            raise ValueError("borrowing needs quotas to borrow from, and none are given")
        if policy is not None and not callable(policy):
            raise ValueError(f"policy is {policy!r}; expected a function from a Decision to a row or None")
        own: dict[str, Any] = {"queue": _queue(options.get("queue", KUBERNETES)), "quotas": None if quotas is None else read_quotas(quotas)}
        return cls(**{each.name: getattr(config, each.name) for each in fields(config)}, **own, borrowing=borrowing, policy=policy)

    def attach_queues(self, player: Player, nodes_change: bool) -> list[str]:
        """Put the quotas and the queue in front of a player's scheduler, and return their warnings."""
        if self.queue is None and self.quotas is None:
            return []
        jobs = Jobs(player.trace, self.queue and self.queue.order)
        gate: Callable[[int], object] = player.submit
        if self.queue is not None:
            gate = OrderedQueue(player, jobs, self.queue.backfill, self.watch_latency_ns, nodes_change).add
        if self.quotas is None:
            player.gate = gate
            return []
        quotas = QuotaGate(player, jobs, self.quotas, self.borrowing, self.queue is not None and not self.queue.backfill, gate)
        player.gate = quotas.add
        return quotas.warnings


def _queue(value: Any) -> BatchQueue | None:
    if isinstance(value, BatchQueue):
        return value
    if callable(value):
        return BatchQueue(value)
    if value not in QUEUES:
        raise ValueError(f"queue is {value!r}; expected {', '.join(QUEUES)}, a function that gives a job's sort key, or a BatchQueue")
    return None if value == KUBERNETES else BatchQueue(backfill=value == BACKFILL)
