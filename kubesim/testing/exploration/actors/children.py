"""Delete or edit a *child*, an object that a controller has created with a controller reference, and see whether it is repaired.

A controller need not repair a child. But one that does so after a restart lacks a watch. And one that does so once, while idle, must also
do so a second time, after its own downtime, and while it is still at work.

A *steady state* is the objects after a step at whose end the cluster was idle.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from functools import partial

from kubesim.api import meta
from kubesim.api.field_paths import flatten
from kubesim.apiserver.requests import Request
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import MINUTE, SECOND
from kubesim.testing.exploration import oracles, symptoms
from kubesim.testing.exploration.actors.disturbed_run import ACTOR, DisturbedRun
from kubesim.testing.exploration.candidates import LONG_FAULT_SECONDS
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace, Write, display_name
from kubesim.testing.search.plan import DELETE_CHILD, EARLY, EDIT_CHILD, Injection, Plan
from kubesim.testing.search.report import MISSING_WATCH, Finding
from kubesim.types import Object

EDITED = "ZWRpdGVk"  # valid as text, as a label and as base64


def child_plans(trace: Trace, steady_states: Mapping[int, State]) -> Iterator[Plan]:
    """Yield the plans for each child, at the first step after which it exists in a steady state.

    Of the children that share a ``generateName``, only the first gets plans.
    """
    seen = set()
    for fault, creation in _children(trace):
        for step, state in steady_states.items():
            obj = state.objects_by_uid.get(creation.uid)
            if obj is None or meta.is_terminating(obj) or state.ignore.ignores_object(obj):
                continue
            name = state.name_of(obj)  # a generated part of the name becomes a wildcard
            if name not in seen:
                yield from ((each,) for each in _faults_at(obj, fault._replace(after=step)))
            seen.add(name)
            break


def _faults_at(child: Object, fault: Injection) -> Iterator[Injection]:
    yield fault._replace(kind=DELETE_CHILD)
    yield fault._replace(kind=DELETE_CHILD, seconds=LONG_FAULT_SECONDS)
    if _edit_of(child):
        yield fault._replace(kind=EDIT_CHILD)
        yield fault._replace(kind=EDIT_CHILD, variant=EARLY)


class ChildRun(DisturbedRun):
    """Deletes or edits the child of ``fault``.

    Attributes:
        first_child: The child before that, and ``first_state`` all objects.
        repair_count: How often the controller has repaired it without a further restart.
    """

    first_child: Object
    first_state: State
    _child: Object  # the one that was hit last

    def __init__(self, fault_free: Run, reference: Reference, fault: Injection) -> None:
        self._fault = fault
        self._is_deletion = fault.kind == DELETE_CHILD
        self._is_early = fault.variant == EARLY
        self._is_held = False  # a finalizer keeps the deleted child
        self.repair_count = 0
        creation = _creation_of(fault, fault_free.trace)
        step = creation.step if self._is_early and creation else fault.after
        super().__init__(fault_free, reference, min(step, fault_free.trace.step - 1), (fault,))

    @property
    def _goes_on(self) -> bool:
        return self.is_reached and self._is_deletion and not self._fault.seconds

    def _disturb(self) -> None:
        self._wait_for_child()
        creation = _creation_of(self._fault, self.trace)
        self.first_state = self.state()
        child = creation and self.first_state.objects_by_uid.get(creation.uid)
        if not child or self.finding is not None:
            return
        self.first_child = child
        self._hit(child)
        if self.repair_count and self._goes_on and self.finding is None and (successor := self._successor()):
            self._hit(successor)

    def _wait_for_child(self) -> None:
        if self._is_early:
            timeout = Nanoseconds(self._usual_wait_ns + MINUTE)
            self.await_condition(lambda _: _creation_of(self._fault, self.trace) is not None, timeout)
        else:
            self._wait()
            self.converge()

    def _hit(self, child: Object) -> None:
        """Delete or edit a child, and give the controller an hour to repair it."""
        self._child = child
        write_count = len(self.trace.writes)
        if not self._write():
            return
        self.converge()
        self.is_undone = self._comes_true(lambda: not self._damage())
        self._is_held = self._is_terminating()
        self.response = self._lost_claim(self.trace.writes[write_count:])
        if self.is_undone:
            self.repair_count += 1
            if self.fault_step == self._fault.after and not (self._is_early and self.fault_step in self._fault_free.trace.timed_steps):
                self._compare()
            return
        self.finding = self._failure()  # before a restart can end it
        if self.finding is None and not self._fault.seconds:
            self._try_restart()
        if self.repair_count and self.response is None:
            self.note_missed_repair(has_reacted=len(self.trace.writes) > write_count)

    def _write(self) -> bool:
        fault = self._fault
        request = Request("delete", fault.resource, meta.namespace_of(self._child), meta.name_of(self._child), user=ACTOR)
        request.options = {"propagationPolicy": "Background"}  # as kubectl does; a Job's Pods would otherwise stay
        if not self._is_deletion:
            request.verb = "patch"
            request.obj = _edit_of(self._child)
            request.options = {"patchType": "merge"}
            if not request.obj:  # it gets its fields only later
                return False
        if fault.seconds:
            self.trace.on_fault(f"crash of {fault.user}")
            self._supervisor.restart(fault.user, fault.seconds * SECOND)
        return self._send(request, f"{request.verb} {display_name(self._child)}")

    def _try_restart(self) -> None:
        """If a restart repairs something, the controller means to, and lacks a watch."""
        user = self._fault.user
        damage = self._damage()
        self.trace.on_fault(f"restart of {user}")
        self.converge(partial(self.injector.restart, user))
        if self._damage() < damage:
            cause = f"it does not watch for that object to be {self._change}"
            summary = f"{user} repairs {display_name(self._child)} only after a restart: {cause}"
            self.response = Finding(MISSING_WATCH, summary, places=[(self._place, "")])

    def note_missed_repair(self, has_reacted: bool = False) -> None:
        """Record that a child which the controller repairs at other times was not repaired. It may have reported that it gives up."""
        summary = f"{self._fault.user} repairs {display_name(self.first_child)}, but not if it is {self._change}"
        if has_reacted:
            self.warnings.append(Finding("gives-up", summary, symptom=self.first_child["kind"]))
        else:
            self.response = Finding("end-state", summary, places=[(self._place, "missing" if self._is_deletion else "edited")])

    @property
    def _change(self) -> str:
        if self._fault.seconds:
            return "deleted while the controller is down"
        if self._is_deletion:
            return "deleted again" if self.repair_count else "deleted"
        return "edited right after its creation" if self._is_early else "edited"

    @property
    def _place(self) -> str:
        return symptoms.object_of(self._reference.name_of(self.first_state, self.first_child))

    def _lost_claim(self, writes: list[Write]) -> Finding | None:
        """Find a claim with data that the controller has deleted in response."""
        if self._is_early or self._fault.resource == oracles.CLAIMS:
            return None
        deletions = (each for each in writes if (each.verb, each.resource) == ("delete", oracles.CLAIMS))
        for each in deletions:
            if each.uid in self.first_state.objects_by_uid and not self.setup.ignore.ignores_object(each.obj):
                summary = f"{each.user} deleted {display_name(each.obj)} with its data; the run without faults keeps it in that step"
                return oracles.finding_about(self.first_state, each.obj, "data-loss", summary)
        return None

    def _siblings(self) -> list[Object]:
        """Return the objects of the child's resource and namespace, itself included."""
        return list(self.cluster.apiserver.peek_all(self._fault.resource, meta.namespace_of(self._child)))

    def _current(self) -> Object | None:
        return next((each for each in self._siblings() if meta.uid_of(each) == meta.uid_of(self._child)), None)

    def _is_terminating(self) -> bool:
        return self._is_deletion and self._current() is not None

    def _successor(self) -> Object | None:
        """Return the object that a controller has created since the child's deletion: that of the same name, or else any."""
        deletion = self.trace.deletions[meta.uid_of(self._child)]
        new_uids = {each.uid for each in self.trace.controller_creations if each.revision > deletion.revision}
        new = [each for each in self._siblings() if meta.uid_of(each) in new_uids and not meta.is_terminating(each)]
        return min(new, key=lambda each: meta.name_of(each) != meta.name_of(self._child), default=None)

    def _damage(self) -> int:
        """Count what has not been repaired: after an edit, the fields that are still edited; after a deletion, 1 until it is recreated."""
        if self._is_deletion:
            return int(self._successor() is None)
        edits = {*flatten(_edit_of(self._child))}
        if usual := self._usual_child():  # the controller may itself scale the child up by one, after an early edit
            edits -= {*flatten(usual)}
        return len(edits.intersection(flatten(self._current())))

    def _usual_child(self) -> Object | None:
        creation = _creation_of(self._fault, self._fault_free.trace)
        state = self._fault_free.step_states.get(self._fault.after)
        return state.objects_by_uid.get(creation.uid) if creation and state and self._is_early else None

    @property
    def is_left_unrepaired(self) -> bool:
        """Whether the controller has left the child as the actor did, with nothing else wrong in its response."""
        return self.is_reached and not self.is_undone and self.response is None

    def wrong_state(self, reference: Reference, state: State) -> Finding | None:
        """After the repair of a deleted child, the objects must be as in the run without faults."""
        if not self._is_deletion:  # a correct controller may have used the edited value
            return None
        child_name = reference.name_of(self.first_state, self.first_child)
        original = self.trace.creations[meta.uid_of(self.first_child)].obj
        wrong = compare(reference.state_an_hour_later, state, Mode.ACTOR, reference, child_name=child_name, first_child=original)
        return self.state_finding("after the repair of a deleted child, the state differs from that of the run without faults", wrong)

    def excuses(self, failure: Finding) -> bool:
        """A controller may reject data that make no sense, and wait for a child that is held, or that does not come up as it was made."""
        if failure.oracle == "hot-loop" or self.health.has_refused_writes:
            return False
        if self._is_deletion:
            return self._is_held
        is_scaled = "replicas" in _edit_of(self._child).get("spec", {})
        return not self.is_undone and (self._is_early or not is_scaled)

    def _excuses_invariants(self, request: Request) -> bool:
        if not self.is_reached:
            return False
        is_in_the_way = self._is_terminating() if self._is_deletion else self._is_early or bool(self._damage())
        return is_in_the_way or super()._excuses_invariants(request)


def _creation_of(fault: Injection, trace: Trace) -> Write | None:
    return next((write for each, write in _children(trace) if child_key(each) == child_key(fault)), None)


def child_key(fault: Injection) -> str:
    """Return a name for the child that a fault hits."""
    return f"{fault.user}/{fault.resource}/{fault.child}"


def repaired_uids(trace: Trace, checked: set[str]) -> set[str]:
    """Return the uids of the children whose ``child_key`` is in ``checked``."""
    return {creation.uid for fault, creation in _children(trace) if child_key(fault) in checked}


def _children(trace: Trace) -> Iterator[tuple[Injection, Write]]:
    """Yield for each child a fault that hits it, still without a kind and a step, and the write that created it.

    The fault identifies the child by its position among the controller's creations, since the child's name may be random.
    """
    counts: Counter[tuple[str, str]] = Counter()
    for each in trace.controller_creations:
        if meta.controller_of(each.obj):
            yield Injection("", each.user, resource=each.resource, child=counts[each.user, each.resource]), each
            counts[each.user, each.resource] += 1


def _edit_of(obj: Object) -> Object:
    """Return a merge patch of the fields that controllers usually keep as they want them; empty if the object has none."""
    spec = obj["spec"] if isinstance(obj.get("spec"), dict) else {}
    if obj["kind"] in ("ConfigMap", "Secret") and obj.get("data") and not obj.get("immutable"):
        return {"data": dict.fromkeys(obj["data"], EDITED)}
    if obj["kind"] == "Service" and spec.get("selector"):
        return {"spec": {"selector": dict.fromkeys(spec["selector"], EDITED)}}
    return {"spec": {"replicas": spec["replicas"] + 1}} if isinstance(spec.get("replicas"), int) else {}
