"""``ExternalPlayer`` replays a trace on a cluster with an external scheduler, and reports what that scheduler does not enforce.

The scheduler is a real process with timers of its own, so the simulation cannot tell from its event queue alone that the run is over. The
cluster's *supervisor* runs the process and says when it is idle. A scheduler that never becomes idle, because it retries Pods that can
never fit, is stopped after ``FUTILE_NS_MAX``.

A *gang* is a job whose Pods should be bound together. An external scheduler may not do that, so the player watches the bindings,
and warns of each gang that was *split*: only some of its Pods had a node for too long.
"""

from collections.abc import Callable, Iterator

from kubesim.api.gpus import SHARE_LABEL
from kubesim.cluster.cluster import Cluster
from kubesim.errors import PluginError
from kubesim.hosting.contract import OperatorError, Program
from kubesim.kernel.time import MILLISECOND, MINUTE, SECOND, format_duration
from kubesim.report.units import format_count
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.external.options import ExternalScheduler
from kubesim.studies.replay.external.pods import ExternalPodStore
from kubesim.studies.replay.external.program import start_scheduler
from kubesim.studies.replay.player import TIMEOUT_NS
from kubesim.studies.replay.trace_player import ClusterPlayer
from kubesim.workload.traces.reading import Trace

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


class ExternalPlayer(ClusterPlayer):
    """A replay whose Pods are bound by ``program``, the running process of ``scheduler``."""

    _store: ExternalPodStore

    def __init__(self, cluster: Cluster, trace: Trace, scheduler: ExternalScheduler, program: Program) -> None:
        self._external = scheduler
        self._program = program
        self._quiet_since_ns: int | None = None  # set if the run has ended because nothing changed any more
        self._partly_bound: dict[int, tuple[int, set[int]]] = {}  # gang -> (the time of its first binding, its bound Pods)
        self._split_gangs: set[int] = set()
        self._bind_count = 0
        self._confined_count = 0  # how often a batch queue wanted to limit a job's nodes
        self._late_count = 0  # the Pods that were bound later than a batch queue waits for
        self._counts = (0, 0, 0)  # the numbers of bindings, arrived jobs and ended jobs, as of ``_active_ns``
        self._active_ns = 0  # when the replay last made progress, or still had something to wait for
        self._has_given_up = False
        super().__init__(cluster, trace)
        self.on_bind.append(self._on_bind)
        self.on_end.append(lambda pod, state: self._end_partial_binding(int(trace.job_P[pod])))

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
            if self.is_over or self._is_futile():
                return
            if supervisor.is_idle:
                # The results end at the last write that really changed the cluster.
                self._quiet_since_ns = max(supervisor.progress.time_ns, self.origin_ns)
                return
            # The simulation is idle, but the scheduler may still act on a timer of its own. Let time pass for that.
            cluster._drive(min(supervisor.busy_until_ns(), limit_ns), progress)

    def _is_futile(self) -> bool:
        """Return whether the scheduler only retries, as with a gang that never fits. Such retries can change Pods without end.

        Each call moves ``_active_ns`` to the present if a Pod was bound or a job has arrived or ended since the previous call, or if the
        end of a job, an arrival or a recovery is still to come. The run is futile if the scheduler is still busy ``FUTILE_NS_MAX`` after
        ``_active_ns``. The answer is kept in ``_has_given_up``, for a warning.
        """
        counts = (self._bind_count, self.arrived_count, self.ended_count)
        awaits_change = self.progress.ending_count or self.arrived_count < self.trace.job_count or self.awaits_recovery()
        if counts != self._counts or awaits_change:
            self._counts = counts
            self._active_ns = self.now_ns
        self._has_given_up = self.now_ns - self._active_ns > FUTILE_NS_MAX and not self.cluster.supervisor.is_idle
        return self._has_given_up

    def confine(self, pod: int, limit_N: Ints) -> None:
        """Count, for a warning, that a batch queue wanted to limit a job's nodes. An external scheduler cannot be told of such a limit."""
        self._confined_count += 1

    def _on_bind(self, pod: int, node_name: str) -> None:
        """Count a binding, note whether it came later than a batch queue waits for, and track the gangs that are only partly bound."""
        self._bind_count += 1
        size = len(self.gang_pods(pod))
        # This is how long the batch queue waits for a job that it has released: two watch latencies, and a cycle for each Pod.
        allowed_ns = 2 * self.cluster.config.watch_latency_ns + CYCLE_NS * size
        self._late_count += self.kernel.now_ns - self._store.created_ns[pod] > allowed_ns
        if size > 1:
            job = int(self.trace.job_P[pod])
            _, bound = self._partly_bound.setdefault(job, (self.now_ns, set()))
            bound.add(pod)
            if len(bound) == size:
                self._end_partial_binding(job)

    def _end_partial_binding(self, job: int) -> None:
        """Note that a gang is now bound whole, or has lost a Pod. It counts as split if only a part of it was bound for too long."""
        since_ns, _ = self._partly_bound.pop(job, (self.now_ns, None))
        if self.now_ns - since_ns > GANG_SPREAD_NS_MAX:
            self._split_gangs.add(job)

    def warnings(self, until_ns: int | None) -> Iterator[str]:
        """Also yield the limits of the scheduler's process, and what the trace asks for and the scheduler has not enforced."""
        yield from super().warnings(until_ns)
        yield from (problem.message.replace("--patience", "patience=") for problem in self._program.problems())
        if self._has_given_up:
            yield f"the run stopped after the external scheduler had retried for {format_duration(FUTILE_NS_MAX)} without a binding"
        if self._program.start_count > 1:
            yield f"the external scheduler was restarted {format_count(self._program.start_count - 1, 'time')}"
        if self._store.submitted and not self._bind_count:
            yield f"the external scheduler bound no Pod; the Pods have the schedulerName {self._external.name}"
        # The gangs that are still only partly bound at the end of the run.
        lasting = {job for job, (since_ns, _) in self._partly_bound.items() if self.now_ns - since_ns > GANG_SPREAD_NS_MAX}
        if split := self._split_gangs | lasting:
            yield f"{self.first_of(split)} is a gang, but the external scheduler bound a part of it, which held room without working"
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
