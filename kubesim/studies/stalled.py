"""Name the Pods of a replay that a node autoscaler never lets finish."""

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING

from kubesim.autoscaler.history import ROUNDS_MAX
from kubesim.kernel.time import format_duration
from kubesim.report.units import counted
from kubesim.workload.trace import NEVER

if TYPE_CHECKING:
    from kubesim.autoscaler.base import Autoscaler
    from kubesim.studies.player import Player


class Stalled:
    """A Pod that outlives its nodes is restarted for ever. It counts as endless, so that the replay ends without it."""

    def __init__(self, player: "Player", autoscaler: "Autoscaler") -> None:
        self._player, self._autoscaler = player, autoscaler
        self._expiries: Counter[int] = Counter()  # by Pod
        self._first = ""
        autoscaler.on_expiry.append(self._expires)

    def _expires(self, node_name: str, lifetime_ns: int) -> None:
        trace, pods = self._player.trace, self._player.pods
        for pod in self._player.pods_of_node(node_name):
            job = trace.job_P[pod]
            run_ns = int(pods.duration_ns_J[job] if pods.deadline_ns_J[job] == NEVER else pods.deadline_ns_J[job])
            self._expiries[pod] += 1
            if run_ns != NEVER and (run_ns >= lifetime_ns or self._expiries[pod] >= ROUNDS_MAX):
                first = int(trace.first_pod_J[job])
                pods.endless.update(range(first, first + trace.size_J[job]) if trace.gang_J[job] else [pod])
                self._first = self._first or f"{trace.place(job)}: job {trace.job_name(job)} takes {format_duration(run_ns)}"

    def warnings(self) -> Iterator[str]:
        """Those about the run so far."""
        if self._first:
            yield (
                f"{self._first}, but its node expires first, so it starts again and again and never finishes "
                f"({counted(len(self._player.pods.endless), 'Pod')}). The run does not wait for such Pods; "
                "raise the NodePool's expireAfter (720h by default), or set it to Never"
            )
        pending = self._autoscaler.view.pending
        if pending and not self._autoscaler.history.diagnosis:
            oldest = next(iter(pending.values()))
            if (reason := self._autoscaler.why_no_node(oldest)).startswith("no "):
                yield f"Pod {oldest.info.key} is pending at the end ({counted(len(pending), 'such Pod')}), and {reason}"
