"""``Player``, the base class that replays a workload trace (a list of jobs with arrival times) by submitting each job's Pods on arrival.

``DirectPlayer`` implements it on the scheduler alone, ``ArrayPlayer`` on the array loop, and ``ClusterPlayer`` on a simulated cluster.
Batch queues, node autoscalers and user code that advances a replay step by step use only this interface.

The suffix of an array says what it has one entry for: ``_J`` jobs, ``_P`` Pods, ``_N`` nodes. A *gang* is a job whose Pods must all start
together. The compiled base class ``JobFeed`` provides ``submit`` (create all Pods of a job), ``release`` (create one Pod, or its whole
gang), ``interrupt`` (end a Pod early) and ``done`` (whether every job has ended). It also has these attributes:

- ``arrived_count`` and ``ended_count``: how many jobs have arrived and have ended. Jobs arrive in the order of their indices.
- ``stops_when_done``: whether the event loop stops at the end of the last job, rather than running on to a given time.
- ``abandoned``: the jobs that were given up, because they were interrupted again and again.
- ``progress``: the record of the work that each job has done. Its ``ending_count`` is the number of working units that will end by
  themselves, and its ``changed_ns`` is when a Pod last started or stopped. An *argument* called ``progress`` is something else: a function
  that is called from time to time, for example to draw a bar.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

import numpy as np

from kubesim._base.spelling import spell_option
from kubesim._core.replay.feed import SETBACKS_MAX, JobFeed
from kubesim._core.replay.progress import ENDLESS_NS
from kubesim.api.meta import with_metadata
from kubesim.errors import CodedText, warn_caller
from kubesim.kernel.time import DAY, HOUR
from kubesim.report.units import format_count
from kubesim.results import Results
from kubesim.scheduler import PodInfo, Routes, SchedulingEngine
from kubesim.scheduler.loop import Limits, SchedulingLoop
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.amounts import Amounts
from kubesim.studies.replay.direct.fixed_nodes import FixedNodes
from kubesim.studies.replay.offers import PodOffers
from kubesim.studies.replay.trace_pods import TracePods
from kubesim.types import Object
from kubesim.workload.traces.tables.values import SPAN_NS_MAX
from kubesim.workload.traces.trace import Trace

if TYPE_CHECKING:
    from kubesim._core.replay.speeds import Speeds
    from kubesim.autoscaler.base import Autoscaler
    from kubesim.faults.injector import Injector

TIMEOUT_NS = 10 * SPAN_NS_MAX  # 100 years: ten times the longest span of a trace
DEFERRAL_DAYS_MAX = 8  # how long an otherwise idle run retries a Pod that a plugin has deferred; a weekly window fits in
HOLD_HOURS_MAX = 1  # the same for a Pod that a plugin holds until a timeout, after which it may be tried again within seconds
FUTILE_FAILURES_MAX = 1000  # a run stops after this many node failures in a row during which no job could end


class Player(JobFeed):
    """Creates the Pods of each job when it arrives. A Pod that is preempted or evicted is created again; in a gang, all Pods are.

    Pods and jobs are identified by their indices in ``trace``, and nodes by their row in the scheduler's node table. An *attempt* is one
    creation of a Pod. The callbacks run at the moment when an apiserver would store the change.

    Attributes:
        kernel (Kernel): The event loop. The trace's time 0 is ``origin_ns`` on its clock.
        gate (Callable | None): If set, an arriving job is passed to it and no Pods are created. The gate calls ``submit`` or ``release``
            when the job may start.
        requeue (Callable | None): If set, an interrupted unit is not created again. Its first Pod is passed to this function, which must
            call ``release`` when the unit may start again.
        on_bind (list): Called with a Pod and its node. These callbacks run inside a scheduling cycle, so they must defer any action.
        on_end (list): Called with a Pod and the ``State`` in which an attempt ended.
        on_job_end (list): Called with a job whose last Pod has ended and will not be created again.
    """

    trace: Trace
    pods: TracePods
    autoscaler: "Autoscaler | None"
    speeds: "Speeds | None" = None
    shared_nodes: FixedNodes | None = None  # the nodes, if this run only reads their engine, which other runs use too
    successor: "Player | None" = None  # the player that has taken this run over
    keeps_arrival_order = False  # whether the player itself is the "fifo" queue, so that none has to be attached
    has_indexed_infos = False  # whether the scheduler's record of a Pod (``PodInfo``) has the Pod's index in the trace
    # An allocator is a user's policy that resizes jobs, and is called at regular *rounds*. This says whether its rounds, or the
    # intervals of a batch queue, have gone on for a long time without any job running that could end.
    has_idle_rounds = False
    nodes_changed_ns = 0  # the kernel's time at which a batch queue last saw its nodes change
    has_futile_launches = False  # whether the run has stopped because an autoscaler only replaced nodes that timed out
    has_endless_turns = False  # whether the run has stopped because only jobs without an end took turns on the nodes
    has_time_limit = False  # whether the caller has set the length of the run
    on_forbidden_fit: Callable[[int], object] | None = None  # tells a batch queue that the scheduler has found room for a forbidden unit
    queue_interval_ns = 0  # a batch queue starts jobs only at multiples of this time, unless it is 0
    _endless_deferral: tuple[int, str] | None = None  # the job whose retries the run has stopped waiting for, and why
    _futile_count = 0  # the failures in a row during which no job ran that could end
    _has_endless_errors = False  # whether the run has stopped because the scheduler only repeated its errors

    @property
    def faults(self) -> "Injector | None":
        """The injector of the replay's faults, if it has any."""
        raise NotImplementedError

    @property
    def scheduler(self) -> SchedulingLoop:
        """The scheduler that places the trace's Pods."""
        raise NotImplementedError

    @property
    def engine(self) -> SchedulingEngine:
        return self.scheduler.engine

    @property
    def cycle_ns(self) -> int:
        """How long a batch queue allows the scheduler for each Pod."""
        return self.engine.config.cycle_ns

    @cached_property
    def on_nodes_change(self) -> list[Callable[[], object]]:
        """Callbacks for any addition, removal or change of a node, or of a Pod that is not part of the trace."""
        return []

    @cached_property
    def on_scheduler_outage(self) -> list[Callable[[], object]]:
        """Callbacks for the beginning and the end of each outage of the scheduler. ``is_scheduler_down`` tells which it is."""
        return []

    @property
    def is_scheduler_down(self) -> bool:
        """Whether a fault has stopped the scheduler, or the apiserver that it needs."""
        return False

    @cached_property
    def offers(self) -> PodOffers:
        """The object that pauses the scheduler at each Pod, so that user code can choose its node or a batch queue can limit its nodes."""
        return PodOffers(self.scheduler, self.pod_of, self.gang_pods)

    @cached_property
    def amounts(self) -> Amounts:
        """The node table and the requests, for the objects that user code gets. Unlike ``engine``, it never shows a later run."""
        return Amounts(self.trace, self.engine.node_table)

    @cached_property
    def row_P(self) -> Ints:
        """For each Pod, the row of its node in the node table, or -1 if it has none. The array is kept up to date after its first use."""
        table = self.amounts.table
        row_P = np.full(self.trace.pod_count, -1, np.int64)
        for row, name in enumerate(table.names):
            if name and table.pods[row]:
                row_P[self.pods_of_node(name)] = row
        self._track_rows(row_P)
        return row_P

    def _track_rows(self, row_P: Ints) -> None:
        table = self.amounts.table
        self.on_bind.append(lambda pod, node_name: row_P.put(pod, table.find(node_name)))
        self.on_end.append(lambda pod, state: row_P.put(pod, -1))

    def take_over(self, former: "Player") -> None:
        """Continue the run of a player that is in the same state. The decisions and arrays that it gave to user code show this one."""
        former.successor = self
        former.amounts = self.amounts
        if "row_P" in vars(former):
            self.row_P = former.row_P
            self._track_rows(self.row_P)

    @property
    def now_ns(self) -> int:
        """The time since the start of the trace."""
        return self.kernel.now_ns - self.origin_ns

    @property
    def next_event_ns(self) -> int:
        """The time of the next event since the start of the trace, or -1 if the replay is idle."""
        return -1 if self.kernel.is_idle else self.kernel.next_time() - self.origin_ns

    @property
    def dead_end_count(self) -> int:
        """How often the rest of a gang did not fit after nodes had been chosen for its first Pods."""
        return self.offers.dead_end_count if "offers" in vars(self) else 0

    @property
    def idle_ns(self) -> int:
        """The time at the end of a run in which a queue's rounds continued, but nothing happened. The results leave it out."""
        if not (self.has_idle_rounds and self.stops_when_done) or self.arrived_count < self.trace.job_count:
            return 0
        return self._unchanged_ns

    @property
    def _unchanged_ns(self) -> int:
        """The time since a Pod, a node or the last arrival has changed anything. It is negative before that arrival."""
        last_arrival_ns = self.origin_ns + int(self.trace.arrival_ns_J[-1])
        return self.kernel.now_ns - max(self.progress.changed_ns, last_arrival_ns, self.nodes_changed_ns)

    def pod(self, pod: int) -> Object:
        """Return a Pod as a read-only object without a node. It has its name in the trace, and its uid is ``namespace/name``."""
        obj = self.pods.submitted_object(pod)
        name = self.trace.pod_name(pod)
        return with_metadata(obj, name=name, uid=f"{obj['metadata']['namespace']}/{name}")

    def gpu_free(self) -> Ints:
        """Return the free thousandths of each GPU of each node, as a new array."""
        return self.amounts.table.gpu_free().copy()

    def gang_pods(self, pod: int) -> Sequence[int]:
        """Return the Pods that start together with ``pod``: its whole gang, or only ``pod`` itself."""
        if not self.trace.gang_J[self.trace.job_P.item(pod)]:
            return range(pod, pod + 1)
        return self.progress.pods_of(self.progress.unit_of(pod))

    def confine(self, pod: int, limits: Limits) -> None:
        """At the scheduler's next attempt at the unit of ``pod``, limit how many of its Pods each node takes, or give each Pod a row."""
        self.offers.confine(pod, limits)

    def forbid_placement(self, unit: int) -> None:
        """Until ``allow_placement``, let the scheduler only report why a unit does not fit: it must neither bind it nor preempt for it."""
        self.offers.on_park = self.on_forbidden_fit
        self.offers.forbid(unit)

    def allow_placement(self, unit: int) -> None:
        """End ``forbid_placement``. If the scheduler has found a place for the unit meanwhile, it tries again at once."""
        self.offers.allow(unit)

    def retry_forbidden(self) -> None:
        """Let the scheduler check again whether a forbidden unit fits if it preempts only Pods from outside the trace."""
        if "offers" in vars(self):
            self.offers.retry_forbidden()

    def take_forbidden_preemptors(self) -> list[int]:
        """Return the units that only ``forbid_placement`` has kept from preempting since the last call."""
        return self.offers.take_preemptors() if "offers" in vars(self) else []

    def awaits_recovery(self) -> bool:
        """Return whether a fault is active that will end by itself."""
        return self.faults is not None and self.faults.awaits_recovery()

    def awaits_scheduled_event(self) -> bool:
        """Return whether a job will still arrive, be cancelled or be deleted, or a fault will begin or end."""
        if self.arrived_count < self.trace.job_count or self.awaits_cancellation:
            return True
        deletion_ns_P = self.trace.deletion_ns_P
        if deletion_ns_P is not None and deletion_ns_P.max() > self.now_ns:
            return True
        return self.faults is not None and self.faults.awaits_change()

    @property
    def is_over(self) -> bool:
        """Whether every job has ended, or only random failures, futile launches, the scheduler's errors or endless turns go on."""
        is_futile = self._futile_count >= FUTILE_FAILURES_MAX or self._has_endless_errors or self.has_futile_launches
        return self.done or is_futile or self.has_endless_turns

    @property
    def is_played_whole(self) -> bool:
        """Whether every job of the input is known to have completed. The results then have no warning about jobs."""
        return False

    def _on_fault(self) -> None:
        """Count a fault, and stop a run in which nothing happens except that nodes fail and recover.

        With random failures, a large cluster always has some node under repair, so it would never become idle.
        """
        has_nothing_to_end = self.arrived_count == self.trace.job_count and not (self.progress.ending_count or self.awaits_cancellation)
        if self.stops_when_done and has_nothing_to_end and self.faults is not None and self.faults.recurs():
            self._futile_count += 1
        else:
            self._futile_count = 0
        if self._futile_count >= FUTILE_FAILURES_MAX:
            self.kernel.stop()

    def _watch_errors(self, until_ns: int | None) -> None:
        """Let a run without a time limit stop if the scheduler's errors, or an autoscaler's futile launches, do not end."""
        self.has_time_limit = until_ns is not None
        self.scheduler.errors.on_endless = self._on_endless_errors if until_ns is None else None
        if self.engine.profile_set.user_parts.plugins:
            self.scheduler.retries.on_deferral = self._on_deferral

    def _on_deferral(self, info: PodInfo, plugin: str, is_held: bool) -> bool:
        """Return whether the run is to continue until the next retry of a Pod that a plugin has deferred, or holds until a timeout."""
        limit_ns = HOLD_HOURS_MAX * HOUR if is_held else DEFERRAL_DAYS_MAX * DAY
        if self.has_time_limit or self.progress.ending_count or self._unchanged_ns < limit_ns:
            return True
        self.has_idle_rounds = True
        if self._endless_deferral is None and (pod := self.pod_of(info)) is not None:
            what = f"held it for {format_count(HOLD_HOURS_MAX, 'hour')}" if is_held else f"rejected it for {DEFERRAL_DAYS_MAX} days"
            self._endless_deferral = (self.trace.job_P.item(pod), f"the plugin {plugin} has {what}")
        return False

    def _on_endless_errors(self) -> None:
        """Stop the run or warn, unless a job or a fault will still end, or a job that may fare better will still arrive."""
        if self.progress.ending_count or self.awaits_cancellation or self.awaits_recovery():
            return
        if self.arrived_count < self.trace.job_count and self.scheduler.scheduled_count:
            return
        errors = self.scheduler.errors
        if errors.may_clear:
            errors.on_endless = None  # one warning is enough
            advice = f"after {errors.count:,} errors in a row, the run may never end; set its length with {spell_option('--until')}"
            warn_caller("; ".join([*errors.warnings(), advice]))
        else:
            self._has_endless_errors = True
            self.kernel.stop()

    def is_trace_pod(self, info: PodInfo) -> bool:
        """Return whether a Pod that the scheduler has a record of is, or was, an attempt of the trace."""
        raise NotImplementedError

    def infos_on(self, row: int) -> Iterator[tuple[int, PodInfo]]:
        """Yield each Pod of the trace that is bound to or assumed on the node at ``row``, with its scheduler record; newest first."""
        for info in reversed(self.engine.pods_at(row).values()):
            if (pod := self.pod_of(info)) is not None:
                yield pod, info

    def residents(self, rows: Iterable[int]) -> list[PodInfo]:
        """Return the Pods of the trace that the scheduler has on some nodes. After a latency, that includes some that have ended."""
        return [info for row in rows for info in reversed(self.engine.pods_at(row).values()) if self.is_trace_pod(info)]

    def gpus_of(self, pod: int, row: int) -> tuple[int, ...]:
        """Return the indices of the GPUs of the Pod that was bound last."""
        info = next((info for each, info in self.infos_on(row) if each == pod), None)
        # ``info.gpus`` is None, or (the indices of the Pod's GPUs, the thousandths that it uses of each).
        return () if info is None or info.gpus is None else tuple(info.gpus[0])

    def placed_infos(self) -> dict[int, PodInfo]:
        """Return the scheduler's record of each Pod of the trace that is bound to or assumed on any node."""
        return {pod: info for row in range(self.engine.row_count) for pod, info in self.infos_on(row)}

    def placed_pods(self) -> set[int]:
        """Return the Pods of the trace that are bound to or assumed on any node."""
        return set(self.placed_infos())

    def node_labels(self, name: str) -> Mapping[str, str]:
        """Return the labels of a node that runs."""
        raise NotImplementedError

    def begin_whole_run(self) -> None:
        """Hear that the next ``run`` is the whole replay, so that a score can be recorded early."""

    def run(self, until_ns: int | None = None, progress: Callable[[], object] | None = None) -> None:
        """Run until ``until_ns`` after the start of the trace. If it is None, run until every job has ended or the simulation is idle."""
        raise NotImplementedError

    def tabulation(self) -> Callable[[], Results]:
        """Return a function that builds the results of the run so far."""
        raise NotImplementedError

    def routes(self) -> Routes:
        """Return the numbers of the scheduling attempts."""
        return self.engine.routes()

    def warnings(self, until_ns: int | None) -> Iterator[str]:
        """Yield warnings about the time limit of the run, jobs that cannot end, and gangs whose chosen nodes the scheduler overrode."""
        if until_ns is None and not self.done:
            yield from self._unfinished_warnings()
        if self.abandoned:
            yield self.warning_of(self.abandoned, f"was interrupted {SETBACKS_MAX:,} times in a row without saving work, and was given up")
        if until_ns is None and (blocked := self.blocked_jobs()):
            yield self.warning_of(blocked, "did not start, because a job that it comes after did not end")
        if self.dead_end_count:
            times = format_count(self.dead_end_count, "time")
            cause = "the nodes chosen for the first Pods of a gang left no room for the others"
            yield CodedText("dead-ends", f"{cause}, so the scheduler placed it ({times})")

    def _unfinished_warnings(self) -> Iterator[str]:
        """Yield the reasons why a run without a time limit has left jobs unfinished."""
        unfinished = format_count(self.trace.job_count - self.ended_count, "job")
        if self.next_event_ns >= 0 and max(self.next_event_ns, self.now_ns) >= TIMEOUT_NS:
            yield CodedText("clock-limit", f"the run stopped at its limit of 100 years, and {unfinished} had not ended")
        advice = f"to run on, set its length with {spell_option('--until')}"
        if self._has_endless_errors:
            errors = f"{self.scheduler.errors.count:,} errors of the scheduler in a row"
            yield CodedText("endless-errors", f"the run stopped after {errors}, and {unfinished} had not ended; {advice}")
        elif self.has_futile_launches:
            cause = "node after node expired or was not ready in time"
            yield CodedText("futile-launches", f"the run stopped because {cause}, and {unfinished} had not ended; {advice}")
        elif self._futile_count >= FUTILE_FAILURES_MAX:
            failures = f"{FUTILE_FAILURES_MAX:,} failures during which no job with an end ran"
            yield CodedText("futile-failures", f"the run stopped after {failures}; {unfinished} had not ended")
        if self._endless_deferral is not None:
            job, cause = self._endless_deferral
            yield self.warning_of([job], f"did not start: {cause}; {advice}")
        if self.speeds is not None and (idle := self.speeds.jobs_at_rest()):
            yield self.warning_of(idle, "did not end, because its speed stayed at 0")
        if self.faults is not None and (stranded := self._jobs_without_power()):
            yield self.warning_of(stranded, "did not end: it has a node, but does not run there, as when that has no power")

    def _jobs_without_power(self) -> set[int]:
        """Return the jobs that are meant to end and have all Pods of a unit on nodes, but do not work there."""
        progress = self.progress
        placed = self.placed_pods()
        jobs = set()
        for unit in set(map(progress.unit_of, placed)):
            is_stuck = not progress.is_working(unit) and progress.remaining_ns(unit) < ENDLESS_NS
            if is_stuck and placed.issuperset(self.gang_pods(unit)):
                jobs.add(self.trace.job_P.item(unit))
        return jobs

    def warning_of(self, jobs: Collection[int], problem: str, details: str = "") -> CodedText:
        """Return a warning such as ``jobs.csv:7: job train (and 2 more) did not end``. Only ``details`` may vary for one cause."""
        first = min(jobs)
        more = f" (and {len(jobs) - 1:,} more)" if len(jobs) > 1 else ""
        return CodedText(problem, f"{self.trace.location(first)}: job {self.trace.job_name(first)}{more} {problem}{details}")

    def pods_of_node(self, node_name: str) -> list[int]:
        raise NotImplementedError

    def pod_of(self, info: PodInfo) -> int | None:
        """Return the index in the trace of a Pod that the scheduler has a record of, or None if it is not part of the trace."""
        raise NotImplementedError

    def _nodes_changed(self) -> None:
        for callback in self.on_nodes_change:
            callback()

    # ---- stepping ------------------------------------------------------------------------------------------------------------

    def prepare_stops(self, until_ns: int | None) -> None:
        """Prepare for calls of ``run_to_stop``, which continue until ``until_ns`` after the start of the trace."""
        self.last_stop_ns = self.origin_ns + (TIMEOUT_NS if until_ns is None else until_ns)
        self.stops_when_done = True
        self._watch_errors(until_ns)

    def run_to_stop(self) -> bool:
        """Run the event loop until a callback stops it, the last job ends, it is idle, or the time is up. Return whether anything ran."""
        if self.is_over:
            return False
        kernel = self.kernel
        kernel.stopped()  # reading the stop flag clears it
        event_count = kernel.drain(self.last_stop_ns, -1, True)  # any number of events, until idle; keywords would slow each step
        kernel.stopped()
        return event_count > 0

    def _prepare_run(self, until_ns: int | None) -> None:
        self.stops_when_done = until_ns is None
        self._watch_errors(until_ns)
        if "offers" in vars(self):  # it is created on first use
            self.offers.stop_offering()
        self.kernel.stopped()  # clears the stop flag
