"""Track the total time that the Pods of a trace replay have waited for a node. ``SteppedReplay`` reports it, for example as a reward.

Pods and jobs are identified by their indices in the trace. Dimension key: J jobs, P Pods.
"""

import numpy as np

from kubesim.kernel.time import SECOND
from kubesim.results.attempts import State
from kubesim.studies.replay.player import Player

FINAL_STATES = frozenset((State.COMPLETED, State.TIMED_OUT))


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
        self._arrival_ns_P = memoryview(trace.arrival_ns_P)  # indexing gives Python ints, not numpy scalars
        self._weight_J = np.where(trace.gang_J & counts_gangs_once, 1, trace.size_J)  # how many Pods each job counts as
        self._counts_all = not counts_gangs_once
        self._since_ns: dict[int, int | None] = {}  # a Pod that has been bound -> when it was interrupted, or None while it runs
        self._arrived_count = 0  # how many job arrivals ``_waiting_count`` and ``_offset_ns`` include
        self._waiting_count = 0  # how many Pods are waiting
        self._offset_ns = 0  # the total wait is ``_waiting_count * now_ns + _offset_ns``
        self.bound_seconds = 0.0
        player.on_bind.append(self._on_bind)
        player.on_end.append(self._on_end)

    @property
    def total_seconds(self) -> float:
        """The sum of all waits, including those that have not ended."""
        player = self._player
        for job in range(self._arrived_count, player.arrived_count):
            weight = int(self._weight_J[job])
            self._waiting_count += weight
            self._offset_ns -= weight * int(player.trace.arrival_ns_J[job])
        self._arrived_count = player.arrived_count
        return (self._waiting_count * player.now_ns + self._offset_ns) / SECOND

    def _adjust_waiting(self, pod: int, delta: int, now_ns: int) -> None:
        if self._counts_all or self._player.unit_pods(pod)[0] == pod:
            self._waiting_count += delta
            self._offset_ns -= delta * now_ns

    def _on_bind(self, pod: int, node_name: str) -> None:
        now_ns, since_ns = self._player.now_ns, self._since_ns.get(pod)
        self.bound_seconds += (now_ns - (self._arrival_ns_P[pod] if since_ns is None else since_ns)) / SECOND
        self._since_ns[pod] = None
        self._adjust_waiting(pod, -1, now_ns)

    def _on_end(self, pod: int, state: int) -> None:
        now_ns = self._player.now_ns
        was_bound = self._since_ns.get(pod, 0) is None
        # The Pod is not created again if it has finished, or if the trace records deletion times.
        if state in FINAL_STATES or self._player.trace.gone_ns_P is not None:
            self._since_ns.pop(pod, None)
            if not was_bound:
                self._adjust_waiting(pod, -1, now_ns)
        elif was_bound:
            self._since_ns[pod] = now_ns
            self._adjust_waiting(pod, 1, now_ns)
