"""Track the total time that Pods have waited for a node during the replay of a recorded trace of jobs.

``SteppedReplay``, which lets user code make the scheduling decisions, reports this total, for example as a reinforcement learning reward.

Pods and jobs are identified by their indices in the trace. An array whose name ends in ``_J`` has one entry per job, and ``_P`` one per
Pod.
"""

import numpy as np

from kubesim.kernel.time import SECOND
from kubesim.results.attempts import State
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.trace import NEVER

FINAL_STATES = frozenset((State.COMPLETED, State.TIMED_OUT))


class _WaitSum:
    """The sum of many waits, of which some still go on. It needs no loop: it is their number times the present time, plus an offset.

    For one wait that starts at 10 s, the sum is 1 * now - 10. If that wait stops at 25 s, the sum becomes 0 * now - 10 + 25 = 15.
    """

    def __init__(self) -> None:
        self._open_count = 0
        self._offset_ns = 0

    def change(self, count: int, time_ns: int) -> None:
        """Note that ``count`` waits start at a time, or stop if it is negative."""
        self._open_count += count
        self._offset_ns -= count * time_ns

    def total_ns(self, now_ns: int) -> int:
        return self._open_count * now_ns + self._offset_ns


class WaitTracker:
    """Sums the waits of all Pods. A Pod waits from its arrival, and from each interruption, until it is bound.

    Args:
        player: The replay, before it runs.
        counts_gangs_once: In ``total_seconds``, count only the first Pod of a gang.

    Attributes:
        bound_seconds: The sum of the waits that have ended with a binding.
    """

    def __init__(self, player: Player, counts_gangs_once: bool) -> None:
        trace = player.trace
        self._player = player
        self._arrival_ns_P = memoryview(trace.nominal.arrival_ns_P)  # indexing gives Python ints, not numpy scalars
        self._weight_J = np.where(trace.gang_J & counts_gangs_once, 1, trace.size_J)  # how many Pods each job counts as
        self._counts_every_gang_member = not counts_gangs_once
        self._is_elastic = trace.inelastic is not None  # whether an allocator may resize the jobs
        self._bound_pods: set[int] = set()
        self._interrupted_ns: dict[int, int] = {}  # for each Pod that has lost its node and waits again: since when
        self._sum = _WaitSum()
        self._arrived_count = 0  # how many job arrivals ``_sum`` includes
        self.bound_seconds = 0.0
        player.on_bind.append(self._on_bind)
        player.on_end.append(self._on_end)
        if self._is_elastic:
            player.on_job_end.append(self._on_job_end)

    @property
    def total_seconds(self) -> float:
        """The sum of all waits, including those that have not ended."""
        player = self._player
        # Add the jobs that have arrived since the last call.
        for job in range(self._arrived_count, player.arrived_count):
            self._sum.change(int(self._weight_J[job]), int(player.trace.arrival_ns_J[job]))
        self._arrived_count = player.arrived_count
        return self._sum.total_ns(player.now_ns) / SECOND

    def _adjust_waiting(self, pod: int, delta: int, now_ns: int) -> None:
        """Record that a Pod starts (``delta=1``) or stops (``delta=-1``) waiting now."""
        if self._counts_every_gang_member or self._player.gang_pods(pod)[0] == pod:  # it is the first Pod of its gang, or belongs to none
            self._sum.change(delta, now_ns)

    def _on_bind(self, pod: int, node_name: str) -> None:
        """End a Pod's wait, which began at its arrival or at its latest interruption."""
        # An allocator changes the size of a job, so only the job's first Pod counts. The others may not have existed while it waited.
        if self._is_elastic and self._player.progress.unit_of(pod) != pod:
            return
        now_ns = self._player.now_ns
        wait_start_ns = self._interrupted_ns.pop(pod, self._arrival_ns_P[pod])
        self.bound_seconds += (now_ns - wait_start_ns) / SECOND
        self._bound_pods.add(pod)
        self._adjust_waiting(pod, -1, now_ns)

    def _on_job_end(self, job: int) -> None:
        """Stop the wait of a job that an allocator has rejected."""
        if job in self._player.rejected:
            self._adjust_waiting(self._player.trace.first_pod_J.item(job), -1, self._player.now_ns)

    def _on_end(self, pod: int, state: int) -> None:
        """Begin a new wait for a Pod that was interrupted. A Pod that ends for good while it still waits stops waiting."""
        now_ns = self._player.now_ns
        was_bound = pod in self._bound_pods
        self._bound_pods.discard(pod)
        deletion_ns_P = self._player.trace.deletion_ns_P
        has_recorded_deletion = deletion_ns_P is not None and deletion_ns_P[pod] != NEVER
        if state in FINAL_STATES or has_recorded_deletion:  # it is not created again
            self._interrupted_ns.pop(pod, None)
            if not was_bound:
                self._adjust_waiting(pod, -1, now_ns)
        elif was_bound:
            self._interrupted_ns[pod] = now_ns
            self._adjust_waiting(pod, 1, now_ns)
