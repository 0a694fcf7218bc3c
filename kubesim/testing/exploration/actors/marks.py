"""Find lost updates: another actor *marks* an object between a controller's read and its update or patch, and the marks must survive.

The marks are a label, a finalizer and, on a Node, a taint. They stay until the object is deleted. A write is *blind* if it names no
resourceVersion, so that the apiserver cannot refuse it for being based on an outdated read.
"""

import re
from collections.abc import Hashable, Iterator
from typing import Any, NamedTuple

from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.faults.api import CONCURRENT
from kubesim.faults.interceptor import RequestInfo
from kubesim.kernel.time import SECOND
from kubesim.testing.exploration import oracles, symptoms
from kubesim.testing.exploration.actors.disturbed_run import ACTOR, DisturbedRun
from kubesim.testing.exploration.points import FaultPoint
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace, Write, display_name
from kubesim.testing.search.plan import LASTING, Injection, Plan
from kubesim.testing.search.report import Finding
from kubesim.types import Object

MARK = "kubesim.dev/other-actor"
LABEL, FINALIZER, TAINT = "label", "finalizer", "taint"
PATHS = {LABEL: "metadata.labels", FINALIZER: "metadata.finalizers", TAINT: "spec.taints"}
CLEANUP_NS = 5 * SECOND  # for how long the actor's finalizer holds a deleted object
# The label in a JSON copy of the metadata, such as kopf's last handled configuration, and what is empty without it.
_COPIED_LABEL = [re.compile(f",{each}|{each},?") for each in (f'"{MARK}":"true"', '"labels":{}', '"metadata":{}')]


def mark_plans(state: State) -> Iterator[Plan]:
    """Yield a plan for each update or patch in the run of ``state``, unless an earlier one has changed the same fields of that object."""
    seen = set()
    for point in state.trace.points:
        if point.target is None or state.ignore.ignores_object(point.target):
            continue
        topic = _topic(state, point)
        if topic not in seen:
            seen.add(topic)
            yield (point.fault(CONCURRENT)._replace(variant=LASTING),)


def _topic(state: State, point: FaultPoint) -> Hashable:
    """Return what the requests that probably come from the same code have in common."""
    assert point.target is not None
    write = state.trace.write_of(point)
    before = {*state.ignore.fields(point.target)}
    after = before if write is None else {*state.ignore.fields(write.obj)}
    paths = frozenset(state.normalize(path) for path, _ in before ^ after)
    if write is not None and write.is_bookkeeping:
        paths &= {PATHS[FINALIZER]}
    name = "Node" if point.request.resource == "nodes" else state.name_of(point.target)
    return point.request.user, point.request.verb, name, paths, len(after) < len(before)


class Loss(NamedTuple):
    """A mark that a controller's write has removed."""

    mark: str
    write: Write

    def may_be_ownership(self, trace: Trace) -> bool:
        """Whether the controller has made the object, and has set all its labels or replaced it whole."""
        is_own = any(each.uid == self.write.uid for each in trace.controller_creations)
        return is_own and (self.mark == LABEL or self.write.verb == "update")

    @property
    def is_by_kopf(self) -> bool:
        """Whether kopf has added or removed its own finalizer. Its older releases do so blindly, which no handler can prevent."""
        changed = {*meta.finalizers_of(self.write.previous or self.write.obj)} ^ {*meta.finalizers_of(self.write.obj)}
        return self.write.is_bookkeeping and any("kopf" in each for each in changed)

    def finding(self, state: State, oracle: str, advice: str) -> Finding:
        """Return the loss as a finding or a warning."""
        write = self.write
        name = display_name(write.obj)
        summary = f"{write.user} removes another actor's {self.mark} with its {write.verb} of {name}; {advice}"
        place = symptoms.object_of(state.name_of(write.obj)), PATHS[self.mark]
        return Finding(oracle, summary, symptom=f"{write.obj['kind']}.{PATHS[self.mark]}", places=[place])


class MarkedRun(DisturbedRun):
    """Marks the object of the request at which ``fault`` is placed. Without ``is_race``, it does so when the step begins.

    Attributes:
        losses: The marks that the controllers have removed.
    """

    def __init__(self, fault_free: Run, reference: Reference, fault: Injection, point: FaultPoint, is_race: bool = True) -> None:
        super().__init__(fault_free, reference, point.step)
        self.losses: list[Loss] = []
        self._point = point
        self._is_race = is_race
        self._marked: Object | None = None  # the latest version
        self.cluster.apiserver.audit.append(self._follow_marks)
        if is_race:
            self.injector.adopt((fault,))
            self._supervisor.faults.observers.append(self._on_request)

    @property
    def _goes_on(self) -> bool:
        return self.is_reached and self._is_race

    def _disturb(self) -> None:
        if not self._is_race:
            self._mark(self._point.request)
        self._wait()
        if self._goes_on and self.fault_step in self._fault_free.steady_steps:
            self._compare()

    def _on_request(self, request: RequestInfo, injected_kind: str) -> None:
        if injected_kind == CONCURRENT and not self.is_reached:
            self._mark(request)

    def _mark(self, request: RequestInfo) -> None:
        obj = self._marked = self.trace.object_of(request)
        if obj is None:
            return
        patch: Object = {"metadata": {"labels": {MARK: "true"}}}
        if not meta.is_terminating(obj):  # or else the apiserver refuses a new finalizer
            patch["metadata"]["finalizers"] = [*meta.finalizers_of(obj), MARK]
        if request.resource == "nodes":
            patch["spec"] = {"taints": [*_taints_of(obj), {"key": MARK, "effect": "PreferNoSchedule"}]}
        self.is_reached = True
        self.trace.on_fault(f"another actor adds its {' and '.join(_marks_of({**obj, **patch}))} to {display_name(obj)}")
        self._patch(obj, patch)

    def _patch(self, obj: Object, patch: Object) -> None:
        """Patch at once, without webhooks, since a request of the controller may be waiting."""
        options = {"patchType": "merge", "skipsWebhooks": True}
        resource = self._point.request.resource
        self.cluster.parts.send(Request("patch", resource, meta.namespace_of(obj), meta.name_of(obj), patch, options=options, user=ACTOR))

    def _follow_marks(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        before = self._marked
        if before is None or meta.uid_of(obj) != meta.uid_of(before) or self.finding is not None:
            return
        self._marked = obj
        if request.user in self._supervisor.controllers:
            write = self.trace.recent_writes[-1]
            # A write that removes the last finalizer is reported with the object as it was.
            is_gone = self.cluster.apiserver.peek(request.resource, meta.namespace_of(obj), meta.name_of(obj)) is None
            kept = (LABEL, TAINT) if is_gone else _marks_of(obj)
            self.losses += [Loss(mark, write) for mark in _marks_of(before) if mark not in kept]
        if meta.is_terminating(obj) and not meta.is_terminating(before):
            self.cluster.kernel.after(CLEANUP_NS, self._remove_finalizer)

    def _remove_finalizer(self) -> None:
        if self._marked is not None and FINALIZER in _marks_of(self._marked):
            self._patch(self._marked, {"metadata": {"finalizers": _unmarked(list(meta.finalizers_of(self._marked)))}})

    def lost_update(self) -> Finding | None:
        """After the run, return a finding for the ``losses`` that are bugs, and warn of the others."""
        findings = []
        for loss in self.losses:
            state = self._reference.with_name_patterns(self.state())
            if remedy := self._remedy(loss):
                findings.append(loss.finding(state, "lost-update", remedy))
            else:
                self.warnings.append(loss.finding(state, "overwrites", "that is right only if no one else writes that field"))
        return oracles.combined(findings)

    def _remedy(self, loss: Loss) -> str:
        """Return what the controller has to change, or "" if it may mean to remove the mark."""
        if loss.may_be_ownership(self.trace) or loss.is_by_kopf:
            return ""
        if not loss.write.has_precondition:
            return "send the resourceVersion that was read, or patch only the controller's own entries"
        if loss.mark == TAINT:
            return "keep the taints of others, which Kubernetes sets too"
        if loss.write.step == self.fault_step:
            calm = MarkedRun(self._fault_free, self._reference, self.plan[0], self._point, is_race=False).play_all()
            if calm.is_reached and all(each.mark != loss.mark for each in calm.losses):
                return "it keeps one that was there before its read, so it sends old content with a new resourceVersion"
        return ""

    def state(self) -> State:
        """The objects without the marks, and without the copies that a controller has made of them."""
        objects = dict(super().state().objects)
        if self.is_reached:
            for resource in objects.keys() & {self._point.request.resource, *(each.resource for each in self.trace.controller_writes)}:
                objects[resource] = _unmarked(objects[resource])
        return State(objects, self.trace, self.setup.ignore)


def _taints_of(obj: Object) -> list[Object]:
    is_node = (obj.get("apiVersion"), obj.get("kind")) == ("v1", "Node")
    return list(obj.get("spec", {}).get("taints") or ()) if is_node else []


def _marks_of(obj: Object) -> list[str]:
    keys = {LABEL: meta.labels_of(obj), FINALIZER: meta.finalizers_of(obj), TAINT: [each["key"] for each in _taints_of(obj)]}
    return [mark for mark, present in keys.items() if MARK in present]


def _unmarked(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _unmarked(item) for key, item in value.items() if key != MARK}
    if isinstance(value, list):
        return [_unmarked(item) for item in value if (item.get("key") if isinstance(item, dict) else item) != MARK]
    if isinstance(value, str) and MARK in value:
        for pattern in _COPIED_LABEL:
            value = pattern.sub("", value)
    return value
