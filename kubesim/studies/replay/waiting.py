"""``Waiting``: how long the Pods of a replay have waited so far.

Dimension key: J jobs, P Pods.
"""

import numpy as np

from kubesim.kernel.time import SECOND
from kubesim.results.attempts import State
from kubesim.studies.replay.player import Player

FINAL_STATES = frozenset((State.COMPLETED, State.TIMED_OUT))


class Waiting:
    """A Pod waits from its arrival, and from each interruption, until it is bound.

    Args:
        player: The replay, before it runs.
        counts_gangs_once: In ``total_seconds``, count only the first Pod of a gang.

    Attributes:
        bound_seconds: The sum of the waits that have ended with a binding.
    """

    def __init__(self, player: Player, counts_gangs_once: bool) -> None:
        trace = player.trace
        self._player = player
        self._arrival_ns_P = memoryview(trace.arrival_ns_P)  # its items are plain integers
        self._weight_J = np.where(trace.gang_J & counts_gangs_once, 1, trace.size_J)
        self._counts_all = not counts_gangs_once
        self._since_ns: dict[int, int | None] = {}  # of the Pods that were bound: their interruption, or None while they run
        self._arrived_count = 0  # jobs that are part of the next two
        self._count = 0  # Pods that wait
        self._offset_ns = 0  # the total is ``_count`` times now, plus this
        self.bound_seconds = 0.0
        player.on_bind.append(self._bound)
        player.on_end.append(self._ended)

    @property
    def total_seconds(self) -> float:
        """The sum of all waits, also of those that go on."""
        player = self._player
        for job in range(self._arrived_count, player.arrived_count):
            weight = int(self._weight_J[job])
            self._count += weight
            self._offset_ns -= weight * int(player.trace.arrival_ns_J[job])
        self._arrived_count = player.arrived_count
        return (self._count * player.now_ns + self._offset_ns) / SECOND

    def _change(self, pod: int, step: int, now_ns: int) -> None:
        if self._counts_all or self._player.unit_pods(pod)[0] == pod:
            self._count += step
            self._offset_ns -= step * now_ns

    def _bound(self, pod: int, node_name: str) -> None:
        now_ns, since_ns = self._player.now_ns, self._since_ns.get(pod)
        self.bound_seconds += (now_ns - (self._arrival_ns_P[pod] if since_ns is None else since_ns)) / SECOND
        self._since_ns[pod] = None
        self._change(pod, -1, now_ns)

    def _ended(self, pod: int, state: int) -> None:
        now_ns = self._player.now_ns
        was_bound = self._since_ns.get(pod, 0) is None
        if state in FINAL_STATES or self._player.trace.gone_ns_P is not None:
            self._since_ns.pop(pod, None)
            if not was_bound:
                self._change(pod, -1, now_ns)
        elif was_bound:
            self._since_ns[pod] = now_ns
            self._change(pod, 1, now_ns)
