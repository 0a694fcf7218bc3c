"""Run a test scenario once on a new cluster, and record its first failure. ``explore`` makes many such runs, each with other faults.

``trace.step`` is both the number of the current step and the count of those that are over. ``Run.play`` adds a last step of its own, in
which the cluster converges.

A fault can keep a controller down while the scenario goes on. An assertion of the scenario may then fail although the controller has no
bug. Such a failure is recorded as the ``excused_failure``, and not as the run's ``finding``. There is no such excuse once the controller
has itself reported that it is ready (``readiness.py``).
"""

import traceback
import weakref
from collections.abc import Callable, Container, Hashable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.cluster.config import ClusterConfig, Duration
from kubesim.cluster.programs.handler_calls import HandlerOrder
from kubesim.cluster.programs.progress import NOISY_RESOURCES
from kubesim.cluster.programs.supervisor import CONCURRENT_WRITE_LABEL
from kubesim.drive.deadline import Deadline
from kubesim.faults.interceptor import RequestInfo
from kubesim.forking.child_process import finish_detour, is_in_detour
from kubesim.hosting.contract import OWN_THREAD, Capability, OperatorError, Program
from kubesim.hosting.threads import in_process
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import HOUR, MINUTE, SECOND
from kubesim.testing import convergence
from kubesim.testing.exploration import causes, readiness, symptoms, timeline
from kubesim.testing.exploration.explored_cluster import RECOVERY_NS, ExploredCluster
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.health import HealthCheck
from kubesim.testing.exploration.injector import Injector
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace, display_name
from kubesim.testing.search.errors import UserInvariants, is_failure, place_of, play_scenario, scenario_finding
from kubesim.testing.search.naming import Place
from kubesim.testing.search.plan import Plan
from kubesim.testing.search.report import Finding, ReportData, Violation
from kubesim.testing.search.selection import Selection
from kubesim.testing.search.status import status
from kubesim.types import Object
from kubesim.workload.manifests import Item

Scenario = Callable[[Cluster], object]
Invariant = Callable[[Cluster], object]
VARIATION_NS = 17 * SECOND  # each variation starts this much later than the previous one
KNOWN_RETRY_NS = 10 * MINUTE  # for how long a retry is awaited if it has never ended in an earlier run
STEADY_NS = 10 * SECOND  # a state that has lasted this long is more than a passing phase of a reconcile


@dataclass(frozen=True, slots=True)
class Setup:
    """The configuration of a run, apart from its faults."""

    scenario: Scenario
    invariants: Sequence[Invariant]
    config: ClusterConfig
    ignore: Ignore
    max_writes: int  # this many controller writes without a pause count as a hot loop
    selection: Selection
    deadline: Deadline
    step_limit: int = 0  # if not 0, the scenario ends after this many steps
    variation: int = 0  # if not 0, varies the seed and shifts times and revisions
    varies_all_uids: bool = False  # if True, a variation also gives the scenario's own objects other uids
    shuffles_work: bool = False  # if True, objects that are queued together are reconciled in random order
    handler_order: HandlerOrder = field(default_factory=dict)  # the order in which a kopf operator has to handle its objects
    converges_after_each_step: bool = False  # if True, each step also waits until the cluster has converged
    converging_steps: frozenset[int] = frozenset()  # single steps that do so
    wall_clock_ns: Callable[[], int] | None = None  # if set, each cluster starts at the time that this returns
    without_webhook_server: frozenset[str] = frozenset()  # the programs whose webhooks never listened in the first run
    accepts_idle: bool = False  # if True, an operator may act only outside the cluster
    edits: Sequence[str] = ()  # in a search of edits, the patterns of their fields
    skips_last_wait: bool = False  # if True, the scenario ends when its last allowed step begins; the cluster converges instead
    awaits_timers: bool = False  # if True, controllers that are not level-triggered get an hour to apply an edit too
    substitute: Callable[[Item], Item | None] = lambda item: item  # returns what to apply in place of an object of the scenario
    # Shared by the runs of a search: the findings to which the retries of kopf's handlers have led, by ``Run._retry_key``.
    endless_retries: dict[Hashable, Finding] = field(default_factory=dict)
    # Also shared: by name, the failures of the runs of ``side_runs.py``.
    side_failures: dict[str, Finding] = field(default_factory=dict)


class StopScenario(BaseException):
    """Ends the scenario. The scenario's ``except Exception`` does not catch it."""


class Run:
    """One execution of a scenario on a new cluster. Use ``with run.cluster:`` to close the cluster.

    ``before_step`` is called at the start of each step, and may give a run without faults a plan with ``injector.adopt``.

    Attributes:
        expects_faults: Whether the run has a plan, or may get one from ``before_step``.
        revisions_at_forkable_steps: By step, the revision at its start, if ``branches.py`` could fork the cluster then.
        applied: What the scenario has applied, as it gave it.
        operator_accounts: The namespace and the name of each operator's ServiceAccount.
        finding: The first failure, or None.
        excused_failure: What the scenario raised because it checked before the controller could have recovered from a fault.
        excused_step: The step of the ``excused_failure``.
        has_checked_in_downtime: Whether the scenario has looked for a controller's work while a fault kept the controller down, or
            before an early change. Its later checks are void.
        step_states: The state at the end of each step; in a run with faults, from the first fault on.
        step_ends_ns: The time at which each step ended.
        steady_steps: In a run without faults, the steps at whose end the cluster had converged, or was unchanged for ``STEADY_NS``.
        doubts: The checks that could not be decided, such as a difference that may be only a delay. The caller adds them.
        warnings: What is worth knowing and is no failure. The caller adds them.
    """

    def __init__(self, setup: Setup, plan: Plan = (), before_step: Callable[["Run"], object] | None = None) -> None:
        # A forked copy of a run (see ``branches.py``) must not start further runs, because their cached results would be lost with its
        # process. It exits here, and its parent process does the work.
        if is_in_detour():
            finish_detour(None)
        self.setup = setup
        self.expects_faults = bool(plan or before_step)
        self._before_step = before_step
        self.revisions_at_forkable_steps: dict[int, int] = {}
        self.applied: list[Item] = []
        self.operator_accounts: set[tuple[str, str]] = set()
        self.finding: Finding | None = None
        self.excused_failure: Finding | None = None
        self.excused_step = 0
        self.has_checked_in_downtime = False
        self.has_had_extra_hour = False
        self._has_outrun_recovery = False  # a step has ended before the cluster had recovered from a fault
        self._has_scenario_ended = False
        self._retry_key: Hashable = None  # what was last seen to be retried for ``KNOWN_RETRY_NS``, and where
        self.step_states: dict[int, State] = {}
        self.step_ends_ns: list[int] = []
        self.steady_steps: set[int] = set()
        self.doubts: list[Finding] = []
        self.warnings: list[Finding] = []
        self.invariants = UserInvariants(setup.invariants)
        self._start_cluster(plan)

    def _start_cluster(self, plan: Plan) -> None:
        """Create the ``cluster``, and its observers: the ``trace`` that records the run, the ``health`` check, and the ``injector``."""
        setup = self.setup
        cluster = self.cluster = ExploredCluster(config=_config_of(setup))
        cluster._exploration_run = self
        self._supervisor = cluster.supervisor  # manages the controllers under test
        self._supervisor.notes_call_sites = not self.expects_faults
        self._supervisor.shuffles_work = setup.shuffles_work
        self._supervisor.without_webhook_server = setup.without_webhook_server
        self._supervisor.restarts_spawned_functions = True  # restart a function from ``Cluster.spawn`` if a fault makes it raise
        # Once a fault has hit, an exception in a secondary thread of a spawned function ends only that thread, and not the function.
        self._supervisor.is_disturbed = lambda: self._supervisor.faults.log or self.trace.fault_count
        self._supervisor.progress.relevant = setup.ignore.fields  # changes of ignored fields do not delay convergence
        self._shift_variation()
        self.trace = Trace(cluster)
        self.health = HealthCheck(cluster, self.trace)
        self.injector = Injector(cluster, self.trace, self._run_until_converged)
        self.injector.adopt(plan)
        self.trace.handler_calls.imposed_order = setup.handler_order
        self._supervisor.handler_calls = self.trace.handler_calls
        cluster.apiserver.audit.append(self._on_write)
        self._supervisor.faults.observers += [self.trace.on_request, self.injector.on_request]
        self._supervisor.response_observers.append(self.trace.recorder.on_response)
        self._supervisor.exec_observers.append(self.trace.on_exec)
        self._supervisor.output_observers.append(self.trace.kopf.handlers.on_output)
        self.health.on_retry = self._stop_at_known_retry
        self._supervisor.response_observers.append(status.tick)
        self._supervisor.output_observers.append(status.tick)
        # A strong reference would let each finished cluster survive a garbage collection, and then stay until a full one.
        calls = weakref.ref(self.trace.handler_calls)
        status.find_cost = lambda: causes.timer_cost(calls())

    def _shift_variation(self) -> None:
        """Shift the revisions and the time of a variation."""
        for _ in range(self.setup.variation):  # the writes to kube-public serve only to use up revisions
            self._supervisor.simulate_concurrent_write(RequestInfo("patch", "namespaces", namespace="", name="kube-public", user=""))
            self.pass_time(VARIATION_NS)
        self._reseed_uids(self.setup.config.seed, "start")

    def _reseed_uids(self, seed: int, phase: str) -> None:
        """Start the apiserver's random uids afresh, so that they do not depend on how many objects were created before this ``phase``.

        Between steps, when the scenario creates its objects, ``seed`` is that of the setup. Those objects then have the same uids in every
        run, and so do the names that controllers derive from them. During a step it is the cluster's own seed, which a variation changes.
        """
        if self.setup.varies_all_uids:
            seed = self.cluster.config.seed
        kernel = self.cluster.kernel
        kernel.identity_rng("kube-apiserver/uid").reseed(seed, f"explore/{phase}")
        kernel.series.seed = seed  # a Pod's uid does not depend on the other objects anyway

    @property
    def controllers(self) -> list[Program]:
        """The controllers under test."""
        return [*self._supervisor.controllers.values()]

    @property
    def programs(self) -> list[Program]:
        """The controllers that run as processes."""
        return [each for each in self.controllers if Capability.OS_PROCESS in each.capabilities]

    @property
    def without_webhook_server(self) -> frozenset[str]:
        """The names of the programs that have not listened on the ports of their webhooks."""
        return frozenset(each.name for each in self.controllers if each.lacks_webhook_server)

    @property
    def plan(self) -> Plan:
        """The faults of this run."""
        return self.injector.plan

    @property
    def scenario_ran_ahead(self) -> bool:
        """Whether the scenario went on while the controller was down or still recovering, and so may never have seen some states."""
        return self._has_outrun_recovery or self.injector.missed_steps.stop > 0

    def note_request(self, resource: str) -> None:
        """Set ``has_checked_in_downtime`` if the scenario asks for a resource that it has never written, while work is cut off."""
        is_from_scenario = not self.invariants.is_checking and not self.cluster.kernel.is_running  # not from an invariant or a callback
        if is_from_scenario and self.injector.is_work_cut_off:
            own_resources = {each.resource for each in self.trace.scenario_writes}
            self.has_checked_in_downtime |= resource not in own_resources

    def delete_options(self, resource: str, options: Object) -> Object:
        """Return the options with which to send a delete of the scenario. ``actors/endings.py`` changes them."""
        return options

    # -- playing the scenario

    def play(self, finish: Callable[["Run"], object] | None = None) -> None:
        """Run the scenario, and then until the cluster has converged.

        ``finish`` is called after the scenario. It can make the remaining writes of a scenario that has ended early.
        """
        with self._recording_failure():
            play_scenario(self.setup.scenario, self.cluster)
        if finish is not None and self.finding is None:
            with self._recording_failure():
                finish(self)
        self._has_scenario_ended = True
        if self.finding is None:
            self.injector.resume_controller()
            with self._recording_failure(), self.step():
                self._run_until_converged()

    def run_extra_hour(self) -> None:
        """Run for an extra virtual hour, so that controllers that rely on a periodic resync can repair the state."""
        self.has_had_extra_hour = True
        with self._recording_failure():
            for controller in self.controllers:
                controller.wait_in_real_time()
            self.pass_time(HOUR)
            if self.finding is None:
                self._run_until_converged()

    def converge(self, action: Callable[[], object] = lambda: None) -> None:
        """After the scenario, call ``action`` and run until the cluster has converged."""
        with self._recording_failure():
            action()
            self._run_until_converged()

    def pass_time(self, duration_ns: int) -> None:
        """Run the cluster for some time, without counting as a step."""
        Cluster.run_for(self.cluster, Nanoseconds(duration_ns))

    def await_condition(self, condition: Callable[[Cluster], bool], timeout: Duration) -> None:
        """Wait for a condition that need not come true, without counting as a step. A hot loop ends the wait, and becomes a warning."""
        try:
            Cluster.run_until(self.cluster, condition, timeout, catch_up=False)
        except NotConverged as error:
            if convergence.is_hot_loop(error):
                self.warnings.append(Finding("hot-loop", error.headline))

    def _run_until_converged(self) -> None:
        """Run until the cluster has converged, without counting as a step. Raises NotConverged, unless a CronJob explains that."""
        convergence.converge(self.cluster)

    # -- steps

    @contextmanager
    def step(self) -> Iterator[None]:
        """Wrap one step of the scenario, and inject the faults that are planned before and after it."""
        if in_process(self.cluster.kernel):  # a ``run_*`` call from a spawned function does not count as a step
            yield
            return
        setup = self.setup
        trace = self.trace
        is_last_allowed = trace.step + 1 == setup.step_limit and not self._has_scenario_ended
        is_past_step_limit = 0 < setup.step_limit <= trace.step  # only the step that ``play`` adds can be
        if is_last_allowed and setup.skips_last_wait:
            raise StopScenario
        self._begin_step()
        try:
            with self.injector.around_step(is_past_step_limit):
                yield
            is_before_first_fault = self.plan and not trace.fault_count  # an extra wait could make that fault miss its request
            is_converging = setup.converges_after_each_step or trace.step in setup.converging_steps
            if is_converging and not is_before_first_fault and not self.injector.is_work_cut_off:
                self._run_until_converged()
        finally:
            self._end_step()
        if is_last_allowed:
            raise StopScenario

    def cut_step_short(self) -> bool:
        """If the current step is to be shorter than the scenario asks, run it and return True."""
        return self.injector.cut_step_short()

    def _begin_step(self) -> None:
        step = self.trace.step
        self._retry_key = None
        self.trace.step_starts_ns.append(self.cluster.kernel.now_ns)
        if not self.cluster.copy_obstacle:  # nothing keeps the cluster from being forked
            self.revisions_at_forkable_steps[step] = self.cluster.parts.store.revision
        if self._before_step is not None:
            self._before_step(self)
        for name in self._supervisor.controllers:
            self.trace.first_steps.setdefault(name, step)
        self._reseed_uids(self.cluster.config.seed, f"during/{step}")

    def _end_step(self) -> None:
        """Keep the state, the time and the revision at the end of a step. Appending the revision advances ``trace.step``."""
        trace = self.trace
        now_ns = self.cluster.kernel.now_ns
        if trace.fault_count and not self.cluster.converged:
            self._has_outrun_recovery = True
        self._reseed_uids(self.setup.config.seed, f"after/{trace.step}")
        if trace.fault_count or not self.expects_faults:
            self.step_states[trace.step] = self.state()
        unchanged_ns = now_ns - self._supervisor.progress.time_ns
        if not self.expects_faults and (unchanged_ns >= STEADY_NS or self.cluster.converged):
            self.steady_steps.add(trace.step)
        self.step_ends_ns.append(now_ns)
        trace.step_revisions.append(self.cluster.parts.store.revision)

    # -- results

    def state(self) -> State:
        """The objects as they are now."""
        server = self.cluster.apiserver
        objects = {name: list(server.peek_all(name)) for name in server.registry.by_name if name not in NOISY_RESOURCES}
        return State(objects, self.trace, self.setup.ignore)

    def violation(self, finding: Finding) -> Violation:
        """Build the report of a finding.

        If a run with an external process fails before any fault has hit, the faults cannot be the cause. The report then lists none, and
        says that the scenario is not deterministic, since the run without faults has passed.
        """
        plan = self.plan
        if plan and self.programs and not self.trace.fault_count:
            summary = f"the scenario is not deterministic without faults: in a run that no fault reached, {finding.summary}"
            cause, advice = causes.likely_cause(finding.differences, is_deterministic=False, is_reordered=False)
            plan = ()
            finding = Finding("determinism", f"{summary}\nlikely cause: {advice}", finding.differences, symptom=cause)
        return Violation(finding, self.setup.config.seed, plan, self.report_data())

    def report_data(self) -> ReportData:
        """Return what a report shows of this run."""
        trace = self.trace
        start_ns = self.cluster.start_ns
        logs = {each.name: timeline.log(list(each.log), trace.log_lengths.get(each.name), start_ns) for each in self.controllers}
        # The longest retry delay, in seconds, that was allowed for a controller on the real clock.
        patience = max((each.patience for each in self.controllers), default=0)
        notes = tuple(each.message for program in self.controllers for each in program.problems() if each.code == OWN_THREAD)
        writes = timeline.writes(trace.lines, start_ns)
        return ReportData(writes, self._supervisor.errors(), logs, patience, notes=notes, last_trouble=self.health.last_trouble())

    # -- failures

    @contextmanager
    def _recording_failure(self) -> Iterator[None]:
        """Catch the failures of the enclosed code and record them in ``finding`` or ``excused_failure``."""
        try:
            with self.setup.deadline.interrupting():
                yield
        except StopScenario:
            pass
        except OperatorError as error:  # an operator that cannot run even without a fault is an error of the setup, and no finding
            if not self.trace.fault_count:
                raise
            self._fail(Finding("operator", error.headline))
        except BaseException as error:
            if not is_failure(error):
                raise
            self._on_error(error)

    def _on_error(self, error: BaseException) -> None:
        """Record an error of the scenario as the ``finding``, or as the ``excused_failure``. The first of each is kept."""
        if isinstance(error, NotConverged) and not self.injector.is_controller_down:
            self.finding = self.finding or self._convergence_finding(error)
            self._note_endless_retry(self.finding)
            return
        finding = scenario_finding(error, _error_symptom(error))
        is_from_controller = error is self._supervisor.last_failure  # no fault excuses that
        if is_from_controller or not self._has_checked_too_early():
            self.finding = self.finding or finding
        elif self._has_awaited_readiness():
            self.finding = self.finding or finding._replace(summary=f"{finding.summary}\n{readiness.HINT}")
        elif self.excused_failure is None:
            self.excused_failure = finding
            self.excused_step = self.trace.step

    def _has_checked_too_early(self) -> bool:
        """Whether a check of the scenario may fail now only because the controller has not recovered from a fault."""
        lacked_time = self.scenario_ran_ahead and not self.setup.converges_after_each_step
        return lacked_time or self.injector.is_work_cut_off or self.has_checked_in_downtime

    def _has_awaited_readiness(self) -> bool:
        """Whether the last step has waited for a condition, and the controllers had then reported all their work as done."""
        has_missed_steps = self.injector.missed_steps.stop > 0 or self.has_checked_in_downtime
        if has_missed_steps or self.excused_failure is not None or self.trace.step - 1 not in self.trace.condition_steps:
            return False
        return readiness.is_reported_ready(self.state(), self.plan, self.cluster.kernel.now_ns)

    def _convergence_finding(self, error: NotConverged) -> Finding:
        """Return the finding for a cluster that does not converge.

        After a fault, it is named after the object that a controller keeps trying to write, or else after the statement of the scenario
        that timed out. If no fault has hit, it gets no such place.

        kopf writes its progress to the same object whatever fails. So each handler that kopf retries is appended, with its failed request.
        """
        request = self.trace.last_write_request
        places = [place_of(error)]
        if request is not None and self.cluster.kernel.now_ns - self.trace.last_write_request_ns < RECOVERY_NS:  # it is still writing
            written = self.state().normalize(f"{request.resource}/{request.namespace}/{request.name}")
            places = [(written, f"{handler} {failed}") for handler, failed in self._retried_requests()] or [(written, "")]
        oracle = "hot-loop" if convergence.is_hot_loop(error) else "convergence"
        hint = causes.fight_hint(self.trace, self.setup.ignore)
        return Finding(oracle, f"{error}{hint}", places=places if self.trace.fault_count else [])

    def _retried_requests(self) -> list[Place]:
        """Return each handler that kopf is retrying, with the request at which it fails."""
        normalize = self.state().normalize
        return sorted((handler, normalize(request)) for handler, _, request in self.health.retries())

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Record a committed write, and check for a hot loop and the user's invariants. The apiserver calls this after each write."""
        if request.resource in NOISY_RESOURCES or self.finding is not None:
            return
        self.trace.on_write(request, obj, revision)
        if self.plan:
            self.injector.on_write(revision)
        if self.trace.burst_count > self.setup.max_writes:
            self._fail(self._hot_loop_finding(request.user, display_name(obj)))
        # The label with which ``concurrent-write`` causes a conflict is removed again at once.
        if self.setup.invariants and self._supervisor.controllers and CONCURRENT_WRITE_LABEL not in meta.labels_of(obj):
            if self._excuses_invariants(request):
                self.invariants.drop_failing(self.cluster)
                return
            for finding in self.invariants.findings(self.cluster, f"{request.verb} {display_name(obj)} by {request.user}"):
                self._fail(finding)

    def _excuses_invariants(self, request: Request) -> bool:
        """Whether an invariant that this write breaks says nothing about the controllers."""
        return False

    def lasting_failure(self, known_symptoms: Container[str]) -> Finding | None:
        """Find work that is failing now, and still is an hour later."""
        new_failures = [finding for finding, _ in self.health.findings() if finding.symptom not in known_symptoms]
        if all(self.health.is_over(each, self.state()) for each in new_failures):
            return None
        has_retried_until_timeout = self.finding and self._retry_key and self.health.retries()
        if has_retried_until_timeout:  # that was the hour, so only the next retry is awaited
            with self._recording_failure():
                self.pass_time(KNOWN_RETRY_NS)
        else:
            self.run_extra_hour()
        for finding, is_serious in self.health.findings():
            has_failed_again = finding not in new_failures  # a summary has the number of failures, so each further one changes the finding
            if is_serious and has_failed_again and finding.symptom not in known_symptoms:
                places = [(handler, request) for handler, request in self._retried_requests() if handler == finding.symptom]
                return finding._replace(places=places or [(finding.symptom, "")])
        return self.finding  # the extra hour may have failed

    def _stop_at_known_retry(self) -> None:
        """End the run if the same retries have failed an earlier run. Waiting them out costs as much as 20 runs."""
        trace = self.trace
        if self.finding is not None or not trace.fault_count or self.injector.is_work_cut_off:
            return
        if self.cluster.kernel.now_ns - max([trace.last_fault_ns, *trace.step_starts_ns]) >= KNOWN_RETRY_NS:
            # A retry fails every wait for convergence alike. Any other wait may end in spite of it.
            wait = trace.step if trace.step in trace.timed_steps | trace.condition_steps else "convergence"
            self._retry_key = type(self).__name__, wait, self.health.retries()
            if finding := self._result_of_retries():
                self._fail(finding)

    def _result_of_retries(self) -> Finding | None:
        return self.setup.endless_retries.get(self._retry_key)

    def _note_endless_retry(self, finding: Finding | None) -> None:
        if self._retry_key and self.health.retries() and finding and finding.oracle in ("convergence", "failing"):
            self.setup.endless_retries[self._retry_key] = finding

    def _hot_loop_finding(self, user: str, object_name: str) -> Finding:
        """Return the finding for a controller that writes without a pause. After a fault, it is named after the last object written."""
        summary = f"{user} does not converge: {self.setup.max_writes} writes (max_writes) without a pause"
        places = [(symptoms.object_of(self.state().normalize(object_name)), "")] if self.trace.fault_count else []
        hint = causes.fight_hint(self.trace, self.setup.ignore)
        return Finding("hot-loop", f"hot loop: {summary}, the last to {object_name}{hint}", places=places)

    def stop_if_failing(self, step: int) -> None:
        """End the run if it is still in this step, and a controller keeps failing. ``edits/comparison.py`` calls this from a timer."""
        finding = self.health.serious_finding()
        if finding is not None and self.trace.step == step:
            self._fail(finding)

    def _fail(self, finding: Finding) -> None:
        """End the run after the current event. Raising here would interrupt a write halfway."""
        if self.finding is None:
            self.finding = finding
            self.cluster.kernel.soon(_stop)


@contextmanager
def played(setup: Setup, plan: Plan = (), finish: Callable[[Run], object] | None = None) -> Iterator[Run]:
    """Play a new run, and keep its cluster open for the enclosed code. ``finish`` is as for ``Run.play``."""
    run = Run(setup, plan)
    with run.cluster:
        run.play(finish)
        yield run


def _config_of(setup: Setup) -> ClusterConfig:
    """Return the configuration of a run's cluster, with the seed and the start time of its variation."""
    config = replace(setup.config, seed=setup.config.seed ^ setup.variation)
    if setup.wall_clock_ns is None:
        return config
    # Start earlier by the time that ``_shift_variation`` lets pass, so that the scenario begins at the time of the wall clock.
    return replace(config, start_ns=setup.wall_clock_ns() - setup.variation * VARIATION_NS)


def _stop() -> None:
    raise StopScenario


def _error_symptom(error: BaseException) -> str:
    """The type of an error, and the innermost function outside kubesim that it passed through."""
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
    functions = [each.f_code.co_name for each in frames if not each.f_globals.get("__name__", "").startswith("kubesim.")]
    return "-in-".join([type(error).__name__, *functions[-1:]])
