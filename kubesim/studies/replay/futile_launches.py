"""End a replay in which a node autoscaler launches nodes for ever, while no job can end.

A node *times out* if it starts so slowly that it is abandoned, or if it expires. The autoscaler then launches another, as the real one
would. If those launches overlap, some node is always starting, and so the replay never becomes idle.

The replay stops only if no job can ever end: every launch must fail, or each job that is left must outlast any node. Otherwise a long
timer or a random choice of the autoscaler may still give a job its node, so the replay warns and runs on.
"""

from array import array
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING

import numpy as np

from kubesim._base.spelling import spell_option
from kubesim.errors import warn_caller
from kubesim.kernel.time import HOUR
from kubesim.results.attempts import State

if TYPE_CHECKING:
    from kubesim.autoscaler.base import Autoscaler
    from kubesim.autoscaler.cloud import Offering
    from kubesim.autoscaler.records import Node
    from kubesim.studies.replay.player import Player

# All three limits must be reached. They give the autoscaler time to fall back on another pool, and a batch queue time to use its node.
TIMEOUTS_MAX = 16
FUTILE_NS_MAX = HOUR
QUEUE_INTERVALS_MAX = 16


class FutileLaunches:
    """Counts the nodes that time out one after another, for each offering: a pool in one zone with one capacity type.

    ``can_job_end`` returns whether some running job will end. ``can_pod_finish`` returns whether a Pod could finish if it got a node.
    """

    def __init__(
        self, player: "Player", autoscaler: "Autoscaler", can_job_end: Callable[[], bool], can_pod_finish: Callable[[int], bool]
    ) -> None:
        self._player = player
        self._autoscaler = autoscaler
        self._can_job_end = can_job_end
        self._can_pod_finish = can_pod_finish
        self._has_warned = False
        self._ended_jobs = array("q")
        player.on_job_end.append(self._ended_jobs.append)
        self._counted_ns: dict[Offering | None, int] = {}  # when a timeout was last counted
        self._reset_counts()

    def _reset_counts(self) -> None:
        self._counts: Counter[Offering | None] = Counter()
        self._since_ns = self._player.kernel.now_ns
        self._ended_count = self._player.ended_count

    def on_timeout(self, node: "Node") -> None:
        """Count a node that was abandoned or has expired, and at the limits stop the replay or warn."""
        player = self._player
        now_ns = player.kernel.now_ns
        if player.has_time_limit or player.ended_count != self._ended_count or player.awaits_scheduled_event() or self._can_job_end():
            self._reset_counts()
            return
        if node.created_ns < self._counted_ns.get(node.offering, 0):  # nodes that existed side by side count once
            return
        if not self._counted_ns:  # most replays never get here, and need not pay for a callback
            player.on_end.append(self._on_pod_end)
        self._counted_ns[node.offering] = now_ns
        self._counts[node.offering] += 1
        futile_ns_max = max(FUTILE_NS_MAX, QUEUE_INTERVALS_MAX * player.queue_interval_ns)
        if self._counts[node.offering] < TIMEOUTS_MAX or now_ns - self._since_ns < futile_ns_max:
            return
        self._reset_counts()
        if self._can_other_pod_end():  # this is checked last, because it visits every Pod
            return
        if not self._can_launch_succeed() or not self._can_any_pod_finish():
            player.has_futile_launches = True
            player.kernel.stop()
        elif not self._has_warned:
            self._has_warned = True
            cause = "node after node expires or is not ready in time"
            warn_caller(f"{cause}, so the run may never end; set its length with {spell_option('--until')}")

    def _can_launch_succeed(self) -> bool:
        autoscaler = self._autoscaler
        return any(not each.stock_out_count and not autoscaler.is_too_slow(each) for each in autoscaler.cloud.offerings)

    def _can_any_pod_finish(self) -> bool:
        job_P = self._player.trace.job_P
        unfinished_pods = np.flatnonzero(~np.isin(job_P, self._ended_jobs))
        return any(map(self._can_pod_finish, unfinished_pods.tolist()))

    def _on_pod_end(self, pod: int, state: int) -> None:
        """Note the progress of a job with several Pods, each of which may start and end between two timeouts."""
        if state == State.COMPLETED:
            self._reset_counts()

    def _can_other_pod_end(self) -> bool:
        """Return whether a Pod from outside the trace runs to completion, as a Job's does, and so will free room on its node."""
        engine = self._player.engine
        for row in range(engine.row_count):
            for info in engine.pods_at(row).values():
                if not self._player.is_trace_pod(info) and info.obj["spec"].get("restartPolicy") in ("Never", "OnFailure"):
                    return True
        return False
