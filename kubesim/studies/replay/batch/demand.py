"""Show a node autoscaler the jobs that wait in a batch queue only for lack of nodes, so that it adds nodes for them.

The Pods of these jobs are not created, because the scheduler would then place them in its own order instead of the queue's. The autoscaler
is given *queued Pods* directly, as it would be by a ProvisioningRequest of Kueue, and treats them like unschedulable Pods. The compiled
``Demand`` chooses which jobs to show.

The suffix of an array's name gives its dimensions: J jobs, P Pods, R resources, L node pools, K kinds of jobs (see ``_kinds``), and S
shapes of jobs, which are their distinct requests.
"""

import numpy as np

from kubesim._core.batch.demand import Demand
from kubesim._core.batch.orders.order import Order
from kubesim._core.batch.quota import Quota
from kubesim._core.batch.strategy import FitTest
from kubesim.api.meta import without_field
from kubesim.scheduler.state import Floats, Ints
from kubesim.studies.replay.batch.nodes import QueueNodes
from kubesim.studies.replay.batch.pools import PoolRoom
from kubesim.studies.replay.batch.stalls import Stalls
from kubesim.studies.replay.player import Player


class QueueDemand:
    """Keeps the autoscaler's queued Pods equal to the units that ``Demand`` lists. The dispatcher calls ``update`` and ``withdraw``.

    ``update`` shows a unit, and notes the time in ``_shown``. When the unit gets real Pods, ``withdraw`` hides it and moves that time to
    ``_released``. When those Pods are bound, ``_on_bind`` tells the autoscaler since when they have waited.
    """

    def __init__(
        self,
        player: Player,
        nodes: QueueNodes,
        fit: FitTest,
        pools: PoolRoom,
        stalls: Stalls,
        order: Order,
        quota: Quota | None,
        blocking: bool,
    ) -> None:
        self._player = player
        self._nodes = nodes
        self._pools = pools
        self._stalls = stalls
        self._autoscaler = pools.autoscaler
        kind_J, self._holds_KL = _kinds(nodes, pools)
        self._demand = Demand(fit, order, quota, blocking, kind_J)
        self._shown: dict[int, int] = {}  # unit -> since when the autoscaler has seen it
        self._released: dict[int, int] = {}  # the same for each Pod that has left the queue and is not bound yet
        self._is_known_P = np.zeros(player.trace.pod_count, bool)  # whether the autoscaler has seen the unit before, queued or running
        player.on_bind.append(self._on_bind)

    def update(self) -> None:
        """Add and remove queued Pods after the dispatcher has made a pass over the queue."""
        # The size of a new node of each pool, times the number of nodes that the pool can still add.
        addable_LR = self._pools.size_LR * self._pools.missing_L[:, None].astype(float)
        headroom_KR = self._holds_KL @ addable_LR  # what the pools that are large enough for a kind can still add
        free_R = self._nodes.room_beside(None)[:, : headroom_KR.shape[1]].clip(min=0).sum(axis=0, dtype=float)
        units = self._demand.units(headroom_KR + free_R, self._stalls.waiting_for_nodes())
        for unit in sorted(self._shown.keys() - units):
            self._hide(unit)
        for unit in units:
            if unit not in self._shown:
                self._show(unit)

    def withdraw(self, unit: int) -> None:
        """Note that a unit is about to get real Pods."""
        self._is_known_P[unit] = True
        if unit in self._shown:
            shown_ns = self._hide(unit)
            self._released |= dict.fromkeys(self._player.gang_pods(unit), shown_ns)

    def _show(self, unit: int) -> None:
        """Give the autoscaler a queued Pod for each Pod of a unit.

        A new Pod resets the autoscaler's detection of flapping. A unit that was shown or has run before must not do that.
        """
        self._shown[unit] = self._player.kernel.now_ns
        for pod in self._player.gang_pods(unit):
            obj = without_field(self._player.pods.stored_object(pod, _uid(pod)), ("spec", "schedulingGroup"))
            self._autoscaler.add_queued_pod(obj, is_new=not self._is_known_P[unit])
        self._is_known_P[unit] = True

    def _hide(self, unit: int) -> int:
        """Remove a unit's queued Pods from the autoscaler, and return the time at which they were added."""
        for pod in self._player.gang_pods(unit):
            self._autoscaler.remove_queued_pod(_uid(pod))
        return self._shown.pop(unit)

    def _on_bind(self, pod: int, node_name: str) -> None:
        if pod in self._released:
            self._autoscaler.record_wait(self._released.pop(pod), node_name)


def _uid(pod: int) -> str:
    return f"queued-{pod}"


def _kinds(nodes: QueueNodes, pools: PoolRoom) -> tuple[Ints, Floats]:
    """Group the jobs into *kinds* that have the same allowed nodes, and the same pools with nodes that are large enough.

    Return each job's kind, and a matrix of kinds by pools that is 1 where the pool's nodes are large enough, and otherwise 0.
    """
    # Jobs of one shape are alike, so look at one job of each shape, ``job_S``.
    _, job_S, shape_J = np.unique(nodes.shape_J, return_index=True, return_inverse=True)
    smallest_SR = nodes.smallest_pod_JR[job_S]
    holds_by_pool = [(smallest_SR <= size_R).all(axis=1) for size_R in pools.size_LR]
    # A kind is a distinct row of: the number of the set of allowed nodes (the mask), then whether each pool's nodes are large enough.
    kinds, kind_S = np.unique(np.column_stack([nodes.capacity.mask_J[job_S], *holds_by_pool]), axis=0, return_inverse=True)
    return np.ascontiguousarray(kind_S.ravel()[shape_J], np.int64), kinds[:, 1:].astype(float)
