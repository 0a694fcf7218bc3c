"""What a replay adds to a cluster's configuration: a batch queue, quotas, and a policy that chooses nodes."""

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any, NamedTuple, Self

from kubesim._core.batch.dispatcher import Dispatcher
from kubesim.callables import check_plain
from kubesim.cluster.config import ClusterConfig
from kubesim.studies.replay.batch.assembly import Surroundings, attach_gate, attach_queue
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.batch.options import KUBERNETES, BatchQueue, read_queue
from kubesim.studies.replay.batch.quotas import Quotas, compile_quotas, read_quotas
from kubesim.studies.replay.decisions import Policy
from kubesim.studies.replay.player import Player

OPTIONS = ("queue", "quotas", "borrowing", "policy", "overcommit")


class Queues(NamedTuple):
    """What stands in front of a player's scheduler."""

    columns: JobColumns
    dispatcher: Dispatcher | None  # None with quotas alone
    warnings: list[str]


@dataclass(frozen=True)
class ReplayConfig(ClusterConfig):
    """A configuration with the options that only a replay has. ``replay`` documents them."""

    queue: BatchQueue | None = None
    quotas: Quotas | None = None
    borrowing: bool = False
    policy: Policy | None = None

    @classmethod
    def of(cls, config: ClusterConfig, options: Mapping[str, Any]) -> Self:
        """Return a configuration with the ``OPTIONS`` among these. Raises ValueError.

        With a batch queue the watch latency is 0 unless it is given: it would add up from each job to the next.
        """
        quotas, borrowing, policy = options.get("quotas"), options.get("borrowing", False), options.get("policy")
        if not isinstance(borrowing, bool):
            raise ValueError(f"borrowing is {borrowing!r}; expected True or False")
        if borrowing and quotas is None:
            raise ValueError("borrowing needs quotas to borrow from, and none are given")
        if policy is not None and not callable(policy):
            raise ValueError(f"policy is {policy!r}; expected a function from a Decision to a row or None")
        if policy is not None:
            check_plain("policy", policy)
        values = {each.name: getattr(config, each.name) for each in fields(config)}
        queue = read_queue(options.get("queue", KUBERNETES))
        if queue is not None and "watch_latency" not in options:
            values["watch_latency_ns"] = 0
        return cls(**values, queue=queue, quotas=None if quotas is None else read_quotas(quotas), borrowing=borrowing, policy=policy)

    def attach_queues(self, player: Player, others: Surroundings) -> Queues | None:
        """Put the quotas and the queue in front of a player's scheduler. Raises ValueError."""
        if (self.queue is None and self.quotas is None) or not player.trace.job_count:
            return None
        columns = JobColumns(player.trace, player.pods)
        quota, warnings = (None, []) if self.quotas is None else compile_quotas(self.quotas, self.borrowing, columns)
        if self.queue is not None:
            return Queues(columns, attach_queue(player, columns, self.queue, quota, self, others), warnings)
        assert quota is not None
        attach_gate(player, columns, quota)
        return Queues(columns, None, warnings)
