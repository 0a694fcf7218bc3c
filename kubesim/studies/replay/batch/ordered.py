"""A queue that releases jobs to the scheduler in order, each when it fits, and optionally backfills.

A released job whose Pods are not all bound blocks those behind it. It stops blocking once no running job will ever make room for it.
"""

from dataclasses import dataclass, field

from kubesim.kernel.loop import PRIORITY_LATE
from kubesim.kernel.time import MINUTE
from kubesim.results.attempts import State
from kubesim.studies.replay.batch.backfill import Backfill
from kubesim.studies.replay.batch.capacity import Capacity
from kubesim.studies.replay.batch.waiting import Jobs, Waiting
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.trace import NEVER

FINAL_STATES = frozenset((State.COMPLETED, State.TIMED_OUT, State.DELETED))
PATIENCE_NS = 15 * MINUTE  # for nodes that may still come, before a job that does not fit an idle cluster is passed over


@dataclass(slots=True)
class Progress:
    """A released job. ``nodes`` has the node of each bound Pod."""

    unbound: int
    blocks: bool
    is_gang: bool
    nodes: dict[int, str] = field(default_factory=dict)


class OrderedQueue:
    """``latency_ns`` is how long the scheduler takes to see a change; with ``nodes_change``, it is shown a first job that does not fit."""

    def __init__(self, player: Player, jobs: Jobs, backfills: bool, latency_ns: int, nodes_change: bool) -> None:
        self._player, self._trace, self._jobs = player, player.trace, jobs
        self._latency_ns, self._nodes_change = latency_ns, nodes_change
        self._capacity = Capacity(player, jobs)
        self._backfill = Backfill(self._trace, self._capacity) if backfills else None
        self._waiting = Waiting()
        self._released: dict[int, Progress] = {}
        self._pending: dict[int, None] = {}  # released jobs that block, oldest first
        self._nodes_of: dict[int, dict[int, str]] = {}  # of the jobs with bound Pods
        self._ends_J = ((player.pods.duration_ns_J != NEVER) | (self._trace.gone_ns_P is not None)).tolist()
        self._ending_count = 0  # jobs with bound Pods that will end
        self._due_ns = self._seen_ns = self._stuck_ns = -1
        self._too_large = -1  # a job that did not fit, until a Pod ends
        self._job_P = memoryview(self._trace.job_P)  # its items are plain integers
        player.on_bind.append(self._bound)
        player.on_end.append(self._attempt_ended)
        player.on_job_end.append(self._job_ended)

    def add(self, job: int) -> None:
        """Queue a job. One that the nodes can never hold goes to the scheduler at once, which says why."""
        if not self._nodes_change and self._capacity.empty_count(job) < self._need(job, int(self._trace.size_J[job])):
            self._release(job, blocks=False)
            return
        self._waiting.add(job, self._jobs.key(job))
        self._wake(0)

    def _need(self, job: int, unbound: int) -> int:
        return unbound if self._trace.gang_J[job] else 1

    # ---- deciding ------------------------------------------------------------------------------------------------------------

    def _wake(self, delay_ns: int) -> None:
        """Decide once the scheduler has seen all changes so far."""
        kernel = self._player.kernel
        self._seen_ns = max(self._seen_ns, kernel.now_ns + delay_ns)
        if self._waiting and self._due_ns < self._seen_ns:
            self._due_ns = self._seen_ns
            kernel.at(self._due_ns, self._decide, priority=PRIORITY_LATE)

    def _decide(self) -> None:
        now_ns = self._player.kernel.now_ns
        if now_ns < self._due_ns:
            return
        self._due_ns = -1
        if not self._waiting:
            return
        if self._pending and not self._ending_count:
            self._pass_over_pending(now_ns)
        if not self._pending and self._may_start(self._waiting.jobs[0]):
            self._release(self._waiting.pop(0))
        elif self._backfill is not None:
            self._fill_gap(self._backfill)

    def _may_start(self, job: int) -> bool:
        """Whether the first job fits, or the scheduler must see it: to preempt for it, to ask for a node, or to say why it never will."""
        if self._nodes_change or not self._ending_count or self._player.engine.table.has_pods_below(int(self._jobs.priority_J[job])):
            return True
        if job != self._too_large and self._capacity.count(job, self._capacity.free_RN()) >= self._need(job, int(self._trace.size_J[job])):
            return True
        self._too_large = job
        return False

    def _pass_over_pending(self, now_ns: int) -> None:
        if self._stuck_ns < 0:
            self._stuck_ns = now_ns + (PATIENCE_NS if self._nodes_change else self._player.scheduler.config.backoff_max_ns)
            self._player.kernel.at(self._stuck_ns, self._wake, 0)
        elif now_ns >= self._stuck_ns:
            for job in self._pending:
                self._released[job].blocks = False
            self._pending.clear()
            self._stuck_ns = -1

    def _fill_gap(self, backfill: Backfill) -> None:
        first, skipped = (next(iter(self._pending)), 0) if self._pending else (self._waiting.jobs[0], 1)
        if len(self._waiting) > skipped and self._player.engine.table.row_count:
            need = self._need(first, self._released[first].unbound if self._pending else int(self._trace.size_J[first]))
            place = backfill.choose(first, need, self._waiting.array_Q()[skipped:], self._nodes_of, self._player.now_ns)
            if place is not None:
                self._release(self._waiting.pop(skipped + place))

    def _release(self, job: int, blocks: bool = True) -> None:
        self._released[job] = Progress(int(self._trace.size_J[job]), blocks, bool(self._trace.gang_J[job]))
        if blocks:
            self._pending[job] = None
        self._player.submit(job)
        self._wake(self._latency_ns)

    # ---- what the player reports ---------------------------------------------------------------------------------------------

    def _bound(self, pod: int, node_name: str) -> None:
        job = self._job_P[pod]
        progress = self._released[job]
        if not progress.nodes:
            self._nodes_of[job] = progress.nodes
            self._ending_count += self._ends_J[job]
        progress.nodes[pod] = node_name
        progress.unbound -= 1
        if self._backfill is not None and (not progress.is_gang or len(progress.nodes) == 1):
            self._backfill.started(job, self._player.now_ns)
        if not progress.unbound:
            self._pending.pop(job, None)
            self._stuck_ns = -1
            self._wake(0)

    def _attempt_ended(self, pod: int, state: int) -> None:
        job = self._job_P[pod]
        progress = self._released[job]
        if progress.nodes.pop(pod, None) is None:
            return
        if state not in FINAL_STATES:  # it is created again, and has its place before the others
            progress.unbound = int(self._trace.size_J[job]) if progress.is_gang else progress.unbound + 1
            if progress.blocks:
                self._pending[job] = None
        if progress.nodes and progress.is_gang:
            return
        if not progress.nodes:
            del self._nodes_of[job]
            self._ending_count -= self._ends_J[job]
            if self._backfill is not None:
                self._backfill.ended(job)
        self._too_large = -1
        self._wake(self._latency_ns)

    def _job_ended(self, job: int) -> None:
        del self._released[job]
        self._pending.pop(job, None)
        self._wake(self._latency_ns)
