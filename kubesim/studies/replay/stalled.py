"""Name the Pods of a replay that a node autoscaler never lets finish."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from kubesim.autoscaler.history import ROUNDS_MAX
from kubesim.kernel.time import format_duration
from kubesim.report.units import counted
from kubesim.results.attempts import State
from kubesim.workload.traces.trace import NEVER

if TYPE_CHECKING:
    from kubesim.autoscaler.base import Autoscaler
    from kubesim.studies.replay.player import Player


class Stalled:
    """A Pod that outlives its nodes is restarted for ever. It counts as endless, so that the replay ends without it.

    So does one that expiries keep interrupting, also through the preemptions that follow, while no job arrives and no Pod finishes.
    """

    def __init__(self, player: "Player", autoscaler: "Autoscaler") -> None:
        self._player, self._autoscaler = player, autoscaler
        self._expiry_count = self._arrived_count = 0
        self._rounds: dict[int, set[int]] = {}  # by Pod: after which expiries it was interrupted
        self._first = ""
        autoscaler.on_expiry.append(self._expires)

    def _expires(self, node_name: str, lifetime_ns: int) -> None:
        if not self._expiry_count:
            self._player.on_end.append(self._ended)
        self._expiry_count += 1
        for pod in self._player.pods_of_node(node_name):
            if self._run_ns(pod) >= max(lifetime_ns, 1):
                self._give_up(pod)

    def _ended(self, pod: int, state: int) -> None:
        if state not in (State.EVICTED, State.PREEMPTED) or self._arrived_count != self._player.arrived_count:
            self._arrived_count, self._rounds = self._player.arrived_count, {}
            return
        self._rounds.setdefault(pod, set()).add(self._expiry_count)
        if len(self._rounds[pod]) == ROUNDS_MAX and self._run_ns(pod):
            self._give_up(pod)

    def _run_ns(self, pod: int) -> int:
        """How long a Pod must run without a break; 0 if it is not meant to end."""
        pods, job = self._player.pods, self._player.trace.job_P[pod]
        run_ns = int(pods.work_ns_J[job])
        return 0 if run_ns == NEVER else run_ns

    def _give_up(self, pod: int) -> None:
        trace, job = self._player.trace, self._player.trace.job_P[pod]
        first = int(trace.first_pod_J[job])
        self._player.pods.endless.update(range(first, first + trace.size_J[job]) if trace.gang_J[job] else [pod])
        self._first = self._first or f"{trace.place(job)}: job {trace.job_name(job)} takes {format_duration(self._run_ns(pod))}"

    def warnings(self) -> Iterator[str]:
        """Those about the run so far."""
        if self._first:
            yield (
                f"{self._first}, but nodes expire sooner, so it starts again and again and never finishes "
                f"({counted(len(self._player.pods.endless), 'Pod')}). The run does not wait for such Pods; "
                "raise the NodePool's expireAfter (720h by default), or set it to Never"
            )
        pending = self._autoscaler.view.pending
        if pending and not self._autoscaler.history.diagnosis:
            oldest = next(iter(pending.values()))
            if (reason := self._autoscaler.why_no_node(oldest)).startswith("no "):
                yield f"Pod {oldest.info.key} is pending at the end ({counted(len(pending), 'such Pod')}), and {reason}"
