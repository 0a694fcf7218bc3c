"""``ExternalPlayer`` replays a trace on a cluster with an external scheduler, and reports what that scheduler does not enforce.

The scheduler is a real process with timers of its own, so the simulation cannot tell from its event queue alone that the run is over. The
cluster's *supervisor* runs the process and says when it is idle. A scheduler that never becomes idle, because it retries Pods that can
never fit, is stopped after ``FUTILE_NS_MAX``.
"""

from collections.abc import Callable, Iterator

from kubesim.api.gpus import SHARE_LABEL
from kubesim.cluster.cluster import Cluster
from kubesim.errors import PluginError
from kubesim.hosting.contract import OperatorError, Program
from kubesim.kernel.time import MILLISECOND, MINUTE, SECOND, format_duration
from kubesim.report.units import format_count
from kubesim.scheduler.loop import Limits
from kubesim.studies.replay.external.options import ExternalScheduler
from kubesim.studies.replay.external.pods import ExternalPodStore
from kubesim.studies.replay.external.program import start_scheduler
from kubesim.studies.replay.player import TIMEOUT_NS
from kubesim.studies.replay.trace_player import ClusterPlayer
from kubesim.workload.traces.trace import Trace

CYCLE_NS = 5 * MILLISECOND  # how long a batch queue waits for each binding; the scheduler's computing takes no virtual time
FUTILE_NS_MAX = 20 * MINUTE  # how long a scheduler may keep writing without a binding, once nothing else can happen
GANG_SPREAD_NS_MAX = SECOND  # the Pods of a gang count as bound together within this time


def start_replay(cluster: Cluster, trace: Trace, scheduler: ExternalScheduler, apply_contents: Callable[[], object]) -> "ExternalPlayer":
    """Start the scheduler. Then, at the trace's time 0, call ``apply_contents`` for the manifests and faults. Raises ValueError."""
    try:
        program = start_scheduler(cluster, scheduler)
        apply_contents()
        return ExternalPlayer(cluster, trace, scheduler, program)
    except BaseException:
        cluster.supervisor.close()
        raise


class _SplitGangs:
    """Finds the gangs that the scheduler has *split*: for longer than ``GANG_SPREAD_NS_MAX``, only some of their Pods had a node."""

    def __init__(self, player: ClusterPlayer) -> None:
        self._player = player
        # For each job that is partly bound now: since when it has been, and its bound Pods.
        self._since_ns: dict[int, int] = {}
        self._bound_pods: dict[int, set[int]] = {}
        self._split_earlier: set[int] = set()
        player.on_bind.append(self._on_bind)
        player.on_end.append(lambda pod, state: self._stop_watching(player.trace.job_P.item(pod)))

    def _on_bind(self, pod: int, node_name: str) -> None:
        player = self._player
        job = player.trace.job_P.item(pod)
        self._since_ns.setdefault(job, player.now_ns)
        bound = self._bound_pods.setdefault(job, set())
        bound.add(pod)
        if len(bound) == len(player.gang_pods(pod)):  # at once, for a Pod that is in no gang
            self._stop_watching(job)

    def _stop_watching(self, job: int) -> None:
        """Note that a gang is now bound whole, or has lost a Pod."""
        if job in self._since_ns:
            if self._is_overdue(job):
                self._split_earlier.add(job)
            del self._since_ns[job], self._bound_pods[job]

    def _is_overdue(self, job: int) -> bool:
        return self._player.now_ns - self._since_ns[job] > GANG_SPREAD_NS_MAX

    def jobs(self) -> set[int]:
        """Return the gangs that were split, or still are."""
        return self._split_earlier.union(filter(self._is_overdue, self._since_ns))


class ExternalPlayer(ClusterPlayer):
    """A replay whose Pods are bound by ``program``, the running process of ``scheduler``."""

    _store: ExternalPodStore

    def __init__(self, cluster: Cluster, trace: Trace, scheduler: ExternalScheduler, program: Program) -> None:
        self._external = scheduler
        self._program = program
        self._quiet_since_ns: int | None = None  # set if the run has ended because nothing changed any more
        self._bind_count = 0
        self._confined_count = 0  # how often a batch queue wanted to limit a job's nodes
        self._late_count = 0  # the Pods that were bound later than a batch queue waits for
        self._seen_change_count = 0  # the bindings, arrivals and ends of jobs that ``_note_activity`` has seen
        self._active_ns = 0  # when the replay last made progress, or still had something to wait for
        self._has_given_up = False
        super().__init__(cluster, trace)
        self.on_bind.append(self._on_bind)
        self._split_gangs = _SplitGangs(self)

    def _new_store(self, trace: Trace) -> ExternalPodStore:
        return ExternalPodStore(self.cluster, self, trace, self.pods, self._external)

    @property
    def cycle_ns(self) -> int:
        """How long a batch queue allows the scheduler for each Pod."""
        return CYCLE_NS

    @property
    def end_ns(self) -> int:
        """The end of the results. The wait for timers of the scheduler that changed nothing does not count."""
        return self.kernel.now_ns if self._quiet_since_ns is None else self._quiet_since_ns

    def run(self, until_ns: int | None = None, progress: Callable[[], object] | None = None) -> None:
        """Run until ``until_ns`` after the start of the trace, or else until the last job ends or nothing more happens."""
        try:
            if until_ns is None:
                self._run_to_end(progress)
            else:
                super().run(until_ns, progress)
        except OperatorError as error:
            raise PluginError(f"external_scheduler: {error}") from None

    def _run_to_end(self, progress: Callable[[], object] | None) -> None:
        """Run until every job has ended, the scheduler only retries, or both the simulation and the scheduler's process are idle."""
        cluster = self.cluster
        supervisor = cluster.supervisor
        limit_ns = self.origin_ns + TIMEOUT_NS
        self._prepare_run(None)
        if progress is not None:  # the kernel calls it only every few thousand events, which take minutes here
            self.on_job_end.append(lambda job: progress())
        while not self.is_over and self.kernel.now_ns < limit_ns:
            cluster._run_until_idle(limit_ns, progress)
            if self.is_over:
                return
            if supervisor.is_idle:
                # The results end at the last write that really changed the cluster.
                self._quiet_since_ns = max(supervisor.progress.time_ns, self.origin_ns)
                return
            self._note_activity()
            if self.now_ns - self._active_ns > FUTILE_NS_MAX:  # the scheduler only retries, as with a gang that never fits
                self._has_given_up = True
                return
            # The simulation is idle, but the scheduler may still act on a timer of its own. Let time pass for that.
            cluster._drive(min(supervisor.busy_until_ns(), limit_ns), progress)

    def _note_activity(self) -> None:
        """Move ``_active_ns`` to the present if the replay has made progress since the previous call, or has something to wait for."""
        change_count = self._bind_count + self.arrived_count + self.ended_count
        # ``ending_count`` is the number of working gangs and single Pods that will end, since they have a duration or a time limit.
        awaits_change = self.progress.ending_count or self.arrived_count < self.trace.job_count or self.awaits_recovery()
        if change_count > self._seen_change_count or awaits_change:
            self._seen_change_count = change_count
            self._active_ns = self.now_ns

    def confine(self, pod: int, limits: Limits) -> None:
        """Count, for a warning, that a batch queue wanted to limit a job's nodes. An external scheduler cannot be told of such a limit."""
        self._confined_count += 1

    def forbid_placement(self, unit: int) -> None:
        """Count, as ``confine`` does, that a batch queue wanted to keep a job off all nodes."""
        self._confined_count += 1

    def allow_placement(self, unit: int) -> None:
        """Do nothing, since the external scheduler has never stopped trying."""

    def _on_bind(self, pod: int, node_name: str) -> None:
        """Count a binding, and note whether it came later than a batch queue waits for."""
        self._bind_count += 1
        # This is how long the batch queue waits for a job that it has released: two watch latencies, and a cycle for each Pod.
        allowed_ns = 2 * self.cluster.config.watch_latency_ns + CYCLE_NS * len(self.gang_pods(pod))
        if self.kernel.now_ns - self._store.created_ns[pod] > allowed_ns:
            self._late_count += 1

    def warnings(self, until_ns: int | None) -> Iterator[str]:
        """Also yield the limits of the scheduler's process, and what the trace asks for and the scheduler has not enforced."""
        yield from super().warnings(until_ns)
        yield from (problem.message for problem in self._program.problems())
        if self._has_given_up:
            yield f"the run stopped after the external scheduler had retried for {format_duration(FUTILE_NS_MAX)} without a binding"
        if self._program.start_count > 1:
            yield f"the external scheduler was restarted {format_count(self._program.start_count - 1, 'time')}"
        if self._store.submitted and not self._bind_count:
            yield f"the external scheduler bound no Pod; the Pods have the schedulerName {self._external.name}"
        if split := self._split_gangs.jobs():
            yield self.warning_of(split, "is a gang, but the external scheduler bound a part of it, which held room without working")
        if any(SHARE_LABEL in template.labels for template in self.trace.templates):
            yield "an external scheduler sees only the sum of a node's GPU shares, so a share may be spread over two GPUs"
        if rejections := self._store.rejections:
            pods = f"{format_count(rejections.total(), 'Pod')} ({', '.join(rejections)})"
            yield f"kubelets rejected {pods} that the external scheduler had bound; each was submitted again"
        if self._late_count and self.requeue is not None:  # only a batch queue takes interrupted units back
            late = f"{format_count(self._late_count, 'Pod')} more than {format_duration(CYCLE_NS)} after the queue had released them"
            yield f"the external scheduler bound {late}; meanwhile the queue may have given their room to other jobs"
        if self._confined_count:
            times = format_count(self._confined_count, "time")
            yield f"the queue chose the nodes of a job {times}, as for a reservation, but an external scheduler may use others"
