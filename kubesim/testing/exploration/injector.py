"""Inject the planned faults into one run of ``explore``.

There are two ways to place a fault:

- At a request or a watch event. The fault is handed to the cluster's interceptor of API faults, which lets ``after`` matching requests pass
  and then fails the next one.
- At a step. A crash or a pause is started here when step number ``after`` begins, and a restart when that step ends. A stuck
  termination begins when its Pod is deleted in that step.

A crash or a pause with ``through`` is a *suspension*. ``_suspend_controller`` starts it, and sets ``missed_steps``. ``around_step`` ends it
when the step ``missed_steps.stop`` begins. If the scenario ends before that, the run calls ``resume_controller`` itself.

An early change also sets ``missed_steps``. It shortens those steps, and leaves the controller alone.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from kubesim.api import meta
from kubesim.cluster.cluster import Cluster
from kubesim.faults.api import INTERNAL, UNAVAILABLE, Fault
from kubesim.faults.contract import Undo
from kubesim.faults.interceptor import CATCH_UP_NS, RequestInfo
from kubesim.faults.kinds.workloads import STUCK_TERMINATION
from kubesim.hosting.contract import Capability
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.testing.exploration.trace import Trace
from kubesim.testing.search.plan import EARLY_CHANGE, LOSE_LEASE, Injection, Plan

RESTART_KINDS = ("restart", "stale-restart")
PROCESS_KINDS = ("crash", "pause", *RESTART_KINDS)


class Injector:
    """The faults of one run. ``converge`` runs the cluster until it has converged, without counting as a step.

    Attributes:
        missed_steps: The steps during which the controller was crashed or paused, or that an early change has cut short.
        is_watch_stalled: Whether a fault has stalled one of the controller's watches until a later step.
    """

    def __init__(self, cluster: Cluster, trace: Trace, converge: Callable[[], None]) -> None:
        self.plan: Plan = ()
        self.missed_steps = range(0)
        self.is_watch_stalled = False
        self._cluster = cluster
        self._supervisor = cluster.supervisor
        self._trace = trace
        self._converge = converge
        self._end_suspension: Undo | None = None
        self._is_scenario_early = False

    def can_adopt(self, plan: Plan) -> bool:
        """Whether the run can still take on a plan, because none of its faults was due before now."""
        return all(each.after >= (self._trace.step if each.is_at_step else self._trace.count_of(each)) for each in plan)

    def adopt(self, plan: Plan) -> None:
        """Take on a plan, and register its faults at requests and events."""
        self.plan = plan
        self._trace.planned_kinds = {*map(_first_effect, plan)}
        # The interceptor stops at the first fault that fails a request. So the later fault is added first, and counts that request too.
        self._supervisor.faults.add(self._api_fault(each) for each in reversed(plan) if not each.is_at_step)

    def _api_fault(self, fault: Injection) -> Fault:
        """Return a fault at a request or a watch event in the form that the interceptor takes.

        A forked run (see ``branches.py``) takes on its plan in the middle of the scenario. So ``seen`` tells how many of the requests that
        the fault counts have passed already.
        """
        return Fault(
            _first_effect(fault), verbs=(fault.verb,), resources=(fault.resource,), users=(fault.user,), after=fault.after, times=1,
            delay_ns=fault.seconds * SECOND, lag=fault.lag, seen=self._trace.count_of(fault),
        )  # fmt: skip

    @property
    def is_controller_down(self) -> bool:
        """Whether a fault keeps the controller crashed or paused until a later step."""
        return self._end_suspension is not None

    @property
    def is_work_cut_off(self) -> bool:
        """Whether the controller is down until a later step, or the scenario has stopped waiting for it until then."""
        return self.is_controller_down or self._is_scenario_early

    def cut_step_short(self) -> bool:
        """If an early change shortens the current step, run for the time that is left of it, and return True."""
        step = self._trace.step
        for fault in self.plan:
            if fault.kind == EARLY_CHANGE and fault.after == step:
                Cluster.run_for(self._cluster, Nanoseconds(fault.wait_ms * MILLISECOND))
                self._trace.on_fault(f"{fault.kind}: the scenario waits no longer")
                self.missed_steps = range(step, fault.through)
                self._is_scenario_early = True
        return self._is_scenario_early

    @contextmanager
    def around_step(self, is_past_step_limit: bool) -> Iterator[None]:
        """Inject the faults of the current step: a crash or a pause before the enclosed code, and a restart after it.

        ``is_past_step_limit`` means that the scenario was ended early, so that this step is not the one for which they were planned.
        """
        planned = [each for each in self.plan if each.is_at_step and each.after == self._trace.step and each.kind in PROCESS_KINDS]
        faults = [] if is_past_step_limit else [each for each in planned if each.user in self._supervisor.controllers]
        if self._trace.step == self.missed_steps.stop:
            self.resume_controller()
        for fault in faults:
            if fault.kind not in RESTART_KINDS:
                self._crash_or_pause(fault)
        yield
        for fault in faults:
            if fault.kind in RESTART_KINDS:
                self._restart_after_step(fault)

    def restart(self, *names: str) -> None:
        """Restart controllers, and wait until they are up."""
        for name in names:
            self._supervisor.restart(name, SECOND)
        Cluster.run_for(self._cluster, Nanoseconds(2 * CATCH_UP_NS))  # the base class's method does not count as a step

    def _crash_or_pause(self, fault: Injection) -> None:
        """Take the controller down until a later step, or else for the fault's ``seconds``."""
        self._trace.on_fault(f"{fault.kind} of {fault.user}")
        if fault.through:
            self._suspend_controller(fault)
        else:
            self._cluster.faults.start({"fault": fault.kind, "component": fault.user, "duration": fault.seconds})

    def _restart_after_step(self, fault: Injection) -> None:
        """Restart the controller, and wait until it is up and its apiserver has caught up."""
        self._trace.on_fault(f"{fault.kind} of {fault.user}")
        was_converged = self._cluster.converged
        if fault.lag:
            self._cluster.inject(fault.kind, component=fault.user, lag=self._lag_of(fault))
            Cluster.run_for(self._cluster, Nanoseconds(2 * CATCH_UP_NS))
        else:
            self.restart(fault.user)
        if was_converged:  # the scenario may rely on that
            self._converge()

    def _lag_of(self, fault: Injection) -> int:
        """Return by how many revisions of the store the apiserver must be behind for a fault.

        For an external process, ``fault.lag`` leaves out the writes of Leases and Events, since their number varies between runs. Those of
        this run are added here.
        """
        if Capability.OS_PROCESS not in self._supervisor.controllers[fault.user].capabilities:
            return fault.lag
        unseen_revisions = self._trace.revisions[-fault.lag :]  # the last ``lag`` writes, other than those to Leases and Events
        return self._cluster.parts.store.revision - unseen_revisions[0] + 1

    def on_request(self, request: RequestInfo, injected_kind: str) -> None:
        """Observe a request. If a planned fault with a lasting effect was injected into it, begin that effect."""
        for each in self.plan:
            # A lost Lease begins with one failed renewal. From then on, all requests of that controller for Leases fail.
            if each.kind == LOSE_LEASE and injected_kind == INTERNAL and each.target == (request.user, request.verb, request.resource):
                self._cluster.faults.start({"fault": UNAVAILABLE, "user": each.user, "resource": each.resource, "duration": each.seconds})
            # A fault that lasts until a later step either stalls a watch, or is a crash after which the controller stays down.
            if each.through and each.kind == injected_kind:
                if each.verb == "watch":
                    self.is_watch_stalled = True
                else:
                    self._suspend_controller(each)

    def on_write(self, revision: int) -> None:
        """Observe a write that the trace has recorded. If it stops the Pod that the plan is to keep terminating, begin that fault."""
        stops = self._trace.stopped_pods
        if not stops or stops[-1].revision != revision:
            return
        pod = stops[-1].obj
        step = self._trace.step
        earlier_count = sum(each.step == step for each in stops) - 1
        for fault in self.plan:
            if (fault.kind, fault.after, fault.child) == (STUCK_TERMINATION, step, earlier_count):
                self._trace.on_fault(f"{fault.kind} of Pod {meta.key_of(pod)}")
                selection = {"selector": "", "namespace": meta.namespace_of(pod), "pod": meta.name_of(pod)}
                self._cluster.faults.start({"fault": fault.kind, "duration": fault.seconds, **selection})

    def _suspend_controller(self, fault: Injection) -> None:
        """Crash or pause the controller until ``fault.through`` steps have finished."""
        [number] = self._cluster.faults.start({"fault": "pause" if fault.kind == "pause" else "crash", "component": fault.user})
        self._end_suspension = lambda: self._cluster.faults.end(number)
        self.missed_steps = range(self._trace.step, fault.through)

    def resume_controller(self) -> None:
        """Let the scenario wait again, and end the fault that ``_suspend_controller`` started, if any, one second from now."""
        self._is_scenario_early = False
        if self._end_suspension is not None:
            self._cluster.kernel.after(SECOND, self._end_suspension)
            self._end_suspension = None


def _first_effect(fault: Injection) -> str:
    """Return the kind of API fault with which a planned fault begins."""
    return INTERNAL if fault.kind == LOSE_LEASE else fault.kind
