"""Detect the Pods of a trace replay that can never finish because a node autoscaler keeps replacing their nodes.

Karpenter expires nodes after a fixed lifetime, and an evicted Pod of a trace loses the work that it has not saved. Without this check, a
replay with such a Pod would not end. A trace is a table of recorded jobs, and the ``Player`` replays it. Pods and jobs are identified by
their index in the trace.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from kubesim._core.replay.progress import ENDLESS_NS
from kubesim.autoscaler.history import ROUNDS_MAX
from kubesim.errors import CodedText
from kubesim.kernel.time import format_duration
from kubesim.report.units import format_count
from kubesim.results.attempts import State
from kubesim.studies.replay.futile_launches import FutileLaunches

if TYPE_CHECKING:
    from kubesim.autoscaler.base import Autoscaler
    from kubesim.studies.replay.player import Player

DISPLACED = (State.EVICTED, State.PREEMPTED, State.TERMINATED, State.ORPHANED)


class StallDetector:
    """Marks stalled Pods as never-ending, so that the replay does not wait for them, and reports them as warnings.

    A Pod is stalled if it must run at least as long as its node's lifetime. It is also stalled if it is evicted or preempted after
    ``ROUNDS_MAX`` different node expiries, while no job arrives and no Pod finishes. ``ROUNDS_MAX`` is the autoscaler's own limit on
    rounds of node launches without progress.
    """

    def __init__(self, player: "Player", autoscaler: "Autoscaler") -> None:
        self._player = player
        self._autoscaler = autoscaler
        self._expiry_count = 0
        self._lifetime_ns = ENDLESS_NS  # the longest that any node may live; known from the first expiry on
        self._arrived_count = 0  # the player's, when ``_interruptions`` was last cleared
        # (unit, its saved work) -> the values of ``_expiry_count`` at which it was interrupted
        self._interruptions: dict[tuple[int, int], set[int]] = {}
        self._stalled_pods: set[int] = set()
        self._first_stalled_job = ""  # its description, for the warning
        autoscaler.on_expiry.append(self._on_node_expiry)
        futile_launches = FutileLaunches(player, autoscaler, self._can_job_end, self._can_pod_finish)
        autoscaler.fleet.on_timeout.append(futile_launches.on_timeout)

    def _can_job_end(self) -> bool:
        """Return whether a unit is working that has an end, and is not stalled."""
        progress = self._player.progress
        stalled_units = set(map(progress.unit_of, self._stalled_pods))
        return progress.ending_count > sum(map(progress.is_working, stalled_units))

    def _can_pod_finish(self, pod: int) -> bool:
        """Return whether a Pod has an end, and a node may live long enough for it to finish or to save its work."""
        progress = self._player.progress
        run_ns = progress.time_to_save_ns(progress.unit_of(pod))
        return pod not in self._stalled_pods and run_ns < min(self._lifetime_ns, ENDLESS_NS)

    def _on_node_expiry(self, node_name: str, lifetime_ns: int) -> None:
        if not self._expiry_count:  # watch the ends of Pods only from the first expiry on
            self._player.on_end.append(self._on_pod_end)
        self._expiry_count += 1
        self._lifetime_ns = lifetime_ns
        for pod in self._player.pods_of_node(node_name):
            run_ns = self._run_ns(pod)
            if run_ns and run_ns >= lifetime_ns:
                self._mark_stalled(pod)

    def _on_pod_end(self, pod: int, state: int) -> None:
        """Count the node expiries after which a Pod's unit was interrupted without having saved more work."""
        # A Pod that ended in any other way than by losing its node is progress, and so is the arrival of a job.
        if state not in DISPLACED or self._arrived_count != self._player.arrived_count:
            self._arrived_count = self._player.arrived_count  # the replay has made progress, so start counting again
            self._interruptions = {}
            return
        progress = self._player.progress
        unit = progress.unit_of(pod)
        expiries = self._interruptions.setdefault((unit, progress.done_ns(unit)), set())
        expiries.add(self._expiry_count)
        if len(expiries) == ROUNDS_MAX and self._run_ns(pod):
            self._mark_stalled(pod)

    def _run_ns(self, pod: int) -> int:
        """Return how long a Pod must run without interruption; 0 if it is not meant to end."""
        progress = self._player.progress
        run_ns = progress.time_to_save_ns(progress.unit_of(pod))
        return 0 if run_ns == ENDLESS_NS else run_ns

    def _mark_stalled(self, pod: int) -> None:
        trace = self._player.trace
        job = trace.job_P[pod]
        self._player.progress.mark_stalled(self._player.progress.unit_of(pod))
        self._stalled_pods.update(self._player.gang_pods(pod))
        if not self._first_stalled_job:
            self._first_stalled_job = f"{trace.location(job)}: job {trace.job_name(job)} takes {format_duration(self._run_ns(pod))}"

    def warnings(self) -> Iterator[str]:
        """Yield a warning about stalled Pods, and one about pending Pods for which the autoscaler cannot provide a node."""
        if self._first_stalled_job:
            yield (
                CodedText(
                    "expiring-nodes",
                    f"{self._first_stalled_job}, but nodes expire sooner, so it starts again and again and never finishes "
                    f"({format_count(len(self._stalled_pods), 'Pod')}). The run does not wait for such Pods; "
                    "raise the NodePool's expireAfter (720h by default), or set it to Never",
                )
            )
        pending = self._autoscaler.view.pending
        if pending and not self._autoscaler.history.diagnosis:  # a diagnosis means that the autoscaler is paused for flapping
            oldest = next(iter(pending.values()))
            reason, is_refusal = self._autoscaler.why_no_node(oldest)
            waits_for_ever = self._player.kernel.is_idle and not self._player.has_time_limit
            if is_refusal or waits_for_ever:
                yield CodedText(
                    "pending-without-node",
                    f"Pod {oldest.info.key} is pending at the end ({format_count(len(pending), 'such Pod')}), and {reason}",
                )
