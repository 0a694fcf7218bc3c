"""Vary how things end: a parent is deleted with another policy, an object goes just before a request for it, or the program gets SIGTERM.

A correct controller may respond in many ways, so most results are warnings. Each class states what it takes for a violation.

A finding that is stored in ``response`` is a violation. One in ``finding`` is only a warning in these classes.
"""

from collections.abc import Hashable, Iterator
from functools import partial

from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.faults.interceptor import RequestInfo
from kubesim.hosting.contract import Capability
from kubesim.testing.exploration import frameworks, oracles
from kubesim.testing.exploration.actors.disturbed_run import ACTOR, DisturbedRun
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.points import FaultPoint
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.state import CRD_RESOURCE, State
from kubesim.testing.exploration.trace import Trace, Write, display_name
from kubesim.testing.search.difference import Difference, beyond
from kubesim.testing.search.plan import CONCURRENT_DELETE, DELETE_PARENT, FOREGROUND, GRACEFUL_RESTART, ORPHAN, Injection, Plan
from kubesim.testing.search.report import Finding
from kubesim.types import Object

POLICIES = {ORPHAN: "Orphan", FOREGROUND: "Foreground"}
GRACE_PERIOD = "30s"  # a Pod's default


def ending_plans(fault_free: Run, reference: Reference) -> Iterator[Plan]:
    """Yield the plans of all three endings."""
    trace = fault_free.trace
    # Take only the last write of each object in each step. That leaves out a delete after which the object is created again at once.
    last_writes = {(each.step, each.object_key): each for each in trace.scenario_writes}
    for write in last_writes.values():
        if write.request.options.get("propagationPolicy") == "Background" and _dependents(trace, write):
            for variant in POLICIES:
                yield (Injection(DELETE_PARENT, "scenario", resource=write.resource, after=write.step, variant=variant),)
        for name, controller in reference.controllers.items():
            # ``first_steps`` has the step in which each controller first ran. It cannot be stopped before that.
            is_idle = write.step in fault_free.steady_steps and write.step >= trace.first_steps[name]
            if is_idle and Capability.GRACEFUL_STOP in controller.capabilities:
                yield (Injection(GRACEFUL_RESTART, name, after=write.step),)
    yield from _concurrent_delete_plans(reference.state)


def _concurrent_delete_plans(state: State) -> Iterator[Plan]:
    """Yield the plans that delete an object just before a request for it.

    One request stands for all from the same lines of the program (``call_site``). If those are unknown, it stands for all with its verb
    and object. Namespaces and CRDs are left out, since their deletion would take everything along.
    """
    first_points: dict[Hashable, FaultPoint] = {}
    for point in state.trace.points:
        request = point.request
        obj = point.obj
        if obj is None or meta.is_terminating(obj) or state.ignore.ignores_object(obj):
            continue
        if request.resource not in ("namespaces", CRD_RESOURCE) and not frameworks.is_kopf(request):
            # All nodes count as one object, and so do objects whose names differ only in a generated part.
            name = "Node" if request.resource == "nodes" else state.name_of(obj)
            first_points.setdefault((request.user, request.verb, request.resource, point.call_site or name), point)
    return ((point.fault(CONCURRENT_DELETE),) for point in first_points.values())


def _dependents(trace: Trace, parent: Write) -> list[Write]:
    """Return the controllers' writes of the objects that ``parent`` owns."""
    return [each for each in trace.controller_writes if any(owner["uid"] == parent.uid for owner in meta.owner_references_of(each.obj))]


class _Ending(DisturbedRun):
    """A run that ends with the step of its fault, and in which a failure is a warning."""

    @property
    def _goes_on(self) -> bool:
        return False

    def excuses(self, failure: Finding) -> bool:
        return True

    def _note_fault(self, description: str) -> None:
        """Record that the fault has happened, with a line for the report's timeline."""
        self.is_reached = True
        self.trace.on_fault(description)
        for controller in self.controllers:
            controller.disruption_count += 1  # a program that exits now is restarted


class ParentDeletion(_Ending):
    """Sends the scenario's deletes of one step with another propagation policy. A deletion in the foreground has to finish."""

    @property
    def _policy(self) -> str:
        return POLICIES[self.plan[0].variant]

    def delete_options(self, resource: str, options: Object) -> Object:
        """Return the options of one of the scenario's deletes, with the fault's policy if it is the planned delete."""
        if (resource, self.trace.step) != (self.plan[0].resource, self.fault_step):
            return options
        self._note_fault(f"the next delete has the propagationPolicy {self._policy}")
        return {**options, "propagationPolicy": self._policy}

    def _disturb(self) -> None:
        self._wait()
        self._comes_true(lambda: not self._stuck())
        for write in self.trace.scenario_writes:
            if (write.verb, write.resource, write.step) == ("delete", self.plan[0].resource, self.fault_step):
                self._check_dependents(write)
        # Without faults too, the deletion may wait for a later change of the scenario.
        is_usually_stuck = any(oracles.find_stuck(self._fault_free.step_states[self.fault_step]))
        stuck = None if is_usually_stuck else self._stuck()
        if self._policy == "Orphan":  # a finalizer may wait for the children on purpose
            self.finding = self.finding or stuck
        elif stuck and self.finding is None:
            self.response = stuck._replace(summary=f"after a deletion in the foreground, {stuck.summary}")
        elif self.fault_step in self._fault_free.steady_steps:
            self._compare()

    def _check_dependents(self, parent: Write) -> None:
        """Warn of a controller that works against the policy: it deletes the orphans, or creates children for a terminating parent."""
        for child in _dependents(self.trace, parent):
            is_orphaned = self._policy == "Orphan" and child.revision < parent.revision
            # After the parent's deletion, an orphan should not be deleted, and no other child should be created.
            suspect_writes = self.trace.deletions if is_orphaned else self.trace.creations
            write = suspect_writes.get(child.uid)
            if write is not None and write.revision > parent.revision:
                summary = f"a {write.verb} of {display_name(child.obj)} by {write.user} follows the deletion of its owner"
                self.warn(Finding(write.verb, summary, symptom=child.obj["kind"]))

    def warn(self, finding: Finding) -> None:
        summary = f"with the propagationPolicy {self._policy}, {finding.summary}"
        super().warn(finding._replace(oracle=f"{self._policy.lower()}/{finding.oracle}", summary=summary))


class GracefulRestart(_Ending):
    """Stops the program as a rollout does, and starts it again. What its clean-up has deleted has to come back."""

    def _disturb(self) -> None:
        self._wait()
        program = self._supervisor.controllers.get(self.plan[0].user)
        if program is None or not program.is_alive:
            return
        self._note_fault(f"SIGTERM for {program.name}")
        program.terminate()
        self.await_condition(lambda _: not program.is_alive, GRACE_PERIOD)
        self.converge(partial(self.injector.restart, program.name))
        self._compare()

    def wrong_state(self, reference: Reference, state: State) -> Finding | None:
        """No object may be lost."""
        lost = compare(reference.state_an_hour_later, state, Mode.ACTOR, reference)
        return self.state_finding("an object is lost when the program is stopped gracefully and started again", lost)


class ConcurrentDelete(_Ending):
    """Deletes the object of a request just before that request. Without ``is_race``, it does so when the step begins.

    With ``is_patient``, the controller gets an extra hour to recover. Without it, a kopf handler is retried for only ten minutes.
    """

    def __init__(self, fault_free: Run, reference: Reference, point: FaultPoint, is_race: bool, is_patient: bool) -> None:
        super().__init__(fault_free, reference, point.step, (point.fault(CONCURRENT_DELETE),))
        self._point = point
        self._is_race = is_race
        self._is_patient = is_patient
        self._victim: Object = {}  # the deleted object
        self._write_count = 0  # how many writes the trace had before the deletion
        if is_race:
            self._supervisor.faults.observers.append(self._on_request)

    def _on_request(self, request: RequestInfo, injected_kind: str) -> None:
        """Delete the object if this is the planned request. ``fault.after`` is the number of matching requests before it."""
        fault = self.plan[0]
        if (request.user, request.verb, request.resource) == fault.target and self.trace.count_of(fault) == fault.after + 1:
            self._delete(request)

    def _delete(self, request: RequestInfo) -> None:
        """Delete the object of a request, if it exists, as another client and without a grace period."""
        obj = self.trace.object_of(request)
        if obj is not None:
            self._victim = obj
            self._write_count = len(self.trace.writes)
            self._note_fault(f"another actor deletes {display_name(obj)}")
            options = {"propagationPolicy": "Background", "gracePeriodSeconds": 0, "skipsWebhooks": True}
            self.cluster.parts.send(Request("delete", request.resource, meta.namespace_of(obj), request.name, options=options, user=ACTOR))

    def _disturb(self) -> None:
        if not self._is_race:
            self._delete(self._point.request)
        self._wait()
        if self._is_patient:
            self.run_extra_hour()

    def warn(self, finding: Finding) -> None:
        super().warn(finding._replace(summary=f"after another actor has deleted {display_name(self._victim)}, {finding.summary}"))

    def _result_of_retries(self) -> Finding | None:
        """Return the failure with which to end a run whose kopf handler keeps retrying, or None to go on waiting."""
        return None if self._is_patient else self.health.serious_finding()

    @property
    def is_comparable(self) -> bool:
        """Whether the object was deleted in a step that usually ends idle, and no check has stopped the controller's work."""
        # "failing" is work that keeps failing, and "convergence" a cluster that does not become idle.
        is_stopped = self.failure is not None and self.failure.oracle not in ("failing", "convergence")
        return self.is_reached and not is_stopped and self.fault_step in self._fault_free.steady_steps

    def differences(self) -> list[Difference]:
        """Return how the other objects differ from those after this step without faults."""
        state = self.state()
        victim = self._reference.name_of(state, self._victim)
        return compare(self._fault_free.step_states[self.fault_step], state, Mode.PLAIN, self._reference, subject=victim)

    def has_written_since(self, differences: list[Difference]) -> bool:
        """Whether the controller has written one of these objects since the deletion, as it does to report that it gives up."""
        # Bookkeeping tells the user nothing.
        writes = [each for each in self.trace.writes[self._write_count :] if not each.is_bookkeeping]
        return self._reference.is_any_written(differences, writes, self.state())


def run_concurrent_delete(fault_free: Run, reference: Reference, point: FaultPoint) -> DisturbedRun:
    """Return the run that deletes the object of ``point``.

    Work that the controller does both with and without that object must also be done if the object vanishes midway.

    For example, a handler lists pages, reads each, and makes an index. It makes the index for two pages and for one. So it must also
    do so if a page goes between the list and the read.
    """
    new_run = partial(ConcurrentDelete, fault_free, reference, point)
    has_given_up = False
    for is_patient in (False, True):  # the long runs only confirm a difference
        run = new_run(is_race=True, is_patient=is_patient).play_all()
        if not run.is_comparable or not run.differences():
            return run
        # In the *calm* run the object goes before the step begins. What differs there too is a proper result of its absence.
        calm = new_run(is_race=False, is_patient=is_patient).play_all()
        if not calm.is_comparable or calm.failure:
            return run
        # ``undone`` is the work that was not done: the objects and fields that differ only in the run with the race.
        undone = beyond(run.differences(), calm.differences())
        if not undone:
            return run
        has_given_up = has_given_up or run.has_written_since(undone)
    if has_given_up:  # the controller may have reported the problem on purpose
        run.warn_of_difference(undone[0])
        return run
    summary = "work is left undone if an object is deleted just before the request for it, but is done if that object is deleted earlier"
    run.response = run.state_finding(summary, undone)
    return run
