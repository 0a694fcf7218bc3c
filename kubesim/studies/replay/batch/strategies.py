"""Build the ``Strategy`` of a batch queue, which picks the jobs that start, together with the ``Order`` that it goes through.

The suffix of an array's name gives its dimensions: J jobs.
"""

from functools import cache
from typing import NamedTuple

import numpy as np

from kubesim._core.batch.in_order import InOrderStrategy
from kubesim._core.batch.jobs import Jobs
from kubesim._core.batch.orders.order import Order, RankedOrder
from kubesim._core.batch.orders.shares import FairShares
from kubesim._core.batch.quota import Quota
from kubesim._core.batch.reservations.backfill import EasyReservation
from kubesim._core.batch.reservations.conservative import ConservativeStrategy
from kubesim._core.batch.reservations.forecast import Forecast
from kubesim._core.batch.reservations.owner_heads import OwnerHeads
from kubesim._core.batch.reservations.reservations import KeptReservations
from kubesim._core.batch.strategy import FitTest, Strategy
from kubesim._core.batch.suspension.sparse_plan import SparsePlan
from kubesim._core.batch.suspension.suspending import SuspendingStrategy
from kubesim.api.segments import SEGMENT_LABEL
from kubesim.scheduler.state import Bools
from kubesim.studies.replay.batch.jobs import JobColumns, priority_of
from kubesim.studies.replay.batch.keys import SortKeys
from kubesim.studies.replay.batch.nodes import QueueNodes
from kubesim.studies.replay.batch.options import CONSERVATIVE, BatchQueue
from kubesim.studies.replay.batch.ordering import QuotaLimits, open_order, queue_order
from kubesim.studies.replay.player import Player


class QueueParts(NamedTuple):
    """What each kind of strategy is built from."""

    player: Player
    queue: BatchQueue
    columns: JobColumns
    jobs: Jobs
    nodes: QueueNodes
    fit: FitTest
    keys: SortKeys
    shares: FairShares | None
    quota: Quota | None

    def strategy(self, interval_ns: int, may_be_sparse: bool) -> tuple[Strategy, Order]:
        """Return the queue's strategy and its order."""
        if self.queue.suspend:
            return self._suspending(may_be_sparse)
        if self.queue.backfill == CONSERVATIVE:
            return self._conservative(interval_ns)
        return self._in_order()

    def _suspending(self, may_be_sparse: bool) -> tuple[Strategy, Order]:
        """Suspend running jobs for earlier ones. With ``may_be_sparse``, a ``SparsePlan`` decides on many nodes."""
        order = self._order()
        assert isinstance(order, RankedOrder)
        sparse = None
        if may_be_sparse and self.nodes.node_resources.is_indexed:
            has_fixed_nodes = not self.nodes.may_change
            sparse = SparsePlan(self.fit, order, self.queue.blocking, has_fixed_nodes, self.player.trace.takes_jobs)
        return SuspendingStrategy(self.fit, order, self.nodes.shape_J, self.queue.blocking, self.quota, sparse), order

    def _in_order(self) -> tuple[Strategy, Order]:
        """Start jobs in order, with a reservation for the first blocked one if the queue backfills."""
        easy = EasyReservation(self._forecast(interval_ns=0)) if self.queue.backfill else None
        heads = None
        if easy is not None and self.quota is not None:
            # A share is the same for all jobs of an owner, so it does not reorder them.
            heads = OwnerHeads(easy, self.keys.fixed_position_J if self.shares is None else self.keys.default_positions())
        order = self._order(heads)
        nodes = self.nodes
        return InOrderStrategy(self.fit, order, lambda: nodes.shape_J, self.queue.blocking, easy), order

    def _conservative(self, interval_ns: int) -> tuple[Strategy, Order]:
        """Keep a reservation for each job. Its start is a multiple of ``interval_ns``, since it would be missed otherwise."""
        kept = KeptReservations(self._forecast(interval_ns), self.keys.fixed_position_J, self.nodes.shape_J)
        order = self._order()
        return ConservativeStrategy(kept, order), order

    def _forecast(self, interval_ns: int) -> Forecast:
        assert self.nodes.timeline is not None
        return Forecast(self.fit, self.nodes.timeline, self.quota, self.player.origin_ns, interval_ns)

    def _order(self, heads: OwnerHeads | None = None) -> Order:
        limits = QuotaLimits(self.quota, heads)
        if self.player.trace.takes_jobs or self.shares is not None:
            return open_order(self.player.trace, self.queue, self.jobs, self.keys, self.nodes, self.shares, limits)
        return queue_order(self.player, self.queue, self.jobs, self.keys, self.nodes, limits)


def preempting_jobs(player: Player, columns: JobColumns, has_other_pods: bool) -> Bools:
    """Return whether the Pods of each job may preempt other Pods."""
    trace = player.trace
    priorities = {each.spec.get("priority") or 0 for each in trace.templates}
    may_have_victims = has_other_pods or trace.objects is not None or len(priorities) > 1
    if not may_have_victims:
        return np.zeros(trace.job_count, bool)
    may_preempt = cache(player.engine.profile_set.may_preempt)

    def may_template_preempt(template: int) -> bool:
        if SEGMENT_LABEL in trace.templates[template].labels:  # a job with a topology never does
            return False
        return may_preempt(priority_of(trace, template), trace.templates[template].spec.get("preemptionPolicy"))

    return columns.derived.by_template(may_template_preempt, bool)
