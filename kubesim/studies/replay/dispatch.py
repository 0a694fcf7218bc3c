"""The options that the replay of a trace (a table of recorded jobs) adds to a cluster's configuration.

A batch queue and quotas both delay jobs before they reach the scheduler. A policy is a function that chooses nodes in the scheduler's
place.
"""

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any, NamedTuple, Self

from kubesim._core.batch.dispatcher import Dispatcher
from kubesim.callables import check_sync_function
from kubesim.cluster.config import ClusterConfig
from kubesim.studies.replay.batch.assembly import NodeInterference, attach_gate, attach_queue
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.batch.options import KUBERNETES, BatchQueue, read_queue
from kubesim.studies.replay.batch.quotas import Quotas, compile_quotas, read_quotas
from kubesim.studies.replay.decisions import Policy
from kubesim.studies.replay.player import Player

# The names of the options that only a replay has. ``overcommit`` changes the nodes, so it is no field of ``ReplayConfig``.
OPTIONS = ("queue", "quotas", "borrowing", "policy", "overcommit")


class Queues(NamedTuple):
    """The batch queue or the quota check that ``attach_queues`` has put in front of a replay's scheduler."""

    columns: JobColumns  # the attributes of the trace's jobs
    dispatcher: Dispatcher | None  # runs the batch queue; None if there are only quotas
    warnings: list[str]


@dataclass(frozen=True)
class ReplayConfig(ClusterConfig):
    """A configuration with the options that only a replay has. ``replay`` documents them."""

    queue: BatchQueue | None = None
    quotas: Quotas | None = None
    borrowing: bool = False  # whether a user or team may exceed its quota by what the others leave idle
    policy: Policy | None = None

    @classmethod
    def of(cls, config: ClusterConfig, options: Mapping[str, Any]) -> Self:
        """Return ``config`` extended with the replay options in ``options``. Raises ValueError if one is invalid.

        With a batch queue, the watch latency defaults to 0, because it would otherwise accumulate from each job to the next.
        """
        quotas = options.get("quotas")
        borrowing = options.get("borrowing", False)
        policy = options.get("policy")
        if not isinstance(borrowing, bool):
            raise ValueError(f"borrowing is {borrowing!r}; expected True or False")
        if borrowing and quotas is None:
            raise ValueError("borrowing needs quotas to borrow from, and none are given")
        if policy is not None and not callable(policy):
            raise ValueError(f"policy is {policy!r}; expected a function from a Decision to a row or None")
        if policy is not None:
            check_sync_function("policy", policy)  # rejects async and generator functions
        values = {each.name: getattr(config, each.name) for each in fields(config)}
        queue = read_queue(options.get("queue", KUBERNETES))  # None for the default, "kubernetes", which has no batch queue
        if queue is not None and "watch_latency" not in options:
            values["watch_latency_ns"] = 0
        return cls(**values, queue=queue, quotas=None if quotas is None else read_quotas(quotas), borrowing=borrowing, policy=policy)

    def attach_queues(self, player: Player, interference: NodeInterference) -> Queues | None:
        """Put the quotas and the batch queue in front of the scheduler of the replay ``player``. Return None if there is nothing to do."""
        if (self.queue is None and self.quotas is None) or not player.trace.job_count:
            return None
        columns = JobColumns(player.trace, player.pods)
        quota, warnings = (None, []) if self.quotas is None else compile_quotas(self.quotas, self.borrowing, columns)
        if self.queue is not None:
            return Queues(columns, attach_queue(player, columns, self.queue, quota, self, interference), warnings)
        assert quota is not None
        attach_gate(player, columns, quota)
        return Queues(columns, None, warnings)
