"""``Cluster.follow``: trace how one Deployment becomes running Pods, from the writes that the apiserver's audit hook reports.

Each step of the trace is a write to the Deployment or an object that it owns, or a reconcile that led to such a write. Events about these
objects add what happened outside the API, such as the scheduler's choice and container starts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

from kubesim.api.meta import controller_of, key_of, owner_references_of
from kubesim.apiserver.requests import Request
from kubesim.kernel.time import SECOND
from kubesim.observe.changes import changes, describe_endpoint_conditions
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.report import Section

PODS_MAX = 2  # Pods traced; the others are only counted
STEPS_MAX = 500
EVENT_RESOURCES = ("events", "events.events.k8s.io")
TRACED_RESOURCES = ("deployments.apps", "replicasets.apps", "pods")
CRI = "CRI"  # the Container Runtime Interface: the route of a kubelet's Events with these reasons
RUNTIME_REASONS = frozenset(("Pulling", "Pulled", "Created", "Started", "Killing", "BackOff", "Failed"))
RECONCILE_TEXT = "sees it on its watch and reconciles"
REDUNDANT_REASONS = ("ScalingReplicaSet", "SuccessfulCreate", "Scheduled", "Created")  # such an Event repeats a write
NODE_USER_PREFIX = "system:node:"
Peek = Callable[[str, str, str], Object | None]  # reads an object by (resource, namespace, name)


class Step(NamedTuple):
    """One step of the trace. ``revision`` is the resourceVersion that was written or, for a reconcile, read."""

    time_ns: int  # since the Deployment was sent
    actor: str
    text: str
    kind: str
    key: str  # "namespace/name"
    revision: int
    route: str = ""  # that of a write, as "apiserver → etcd"
    event_message: str = ""
    is_reconcile: bool = False
    is_minor: bool = False  # whether a table leaves it out

    @property
    def component(self) -> str:
        """The actor, followed by the route: ``kube-scheduler → apiserver → etcd``."""
        return f"{self.actor} → {self.route}" if self.route else self.actor

    @property
    def object(self) -> str:
        """The object, as ``Kind namespace/name``."""
        return f"{self.kind} {self.key}"

    @property
    def time(self) -> str:
        """The time since the Deployment was created, formatted as ``+1.250000 s``."""
        return f"+{self.time_ns // SECOND}.{self.time_ns % SECOND // 1000:06d} s"

    def as_dict(self) -> Object:
        """Return the step as a JSON-serialisable dict."""
        return {
            "seconds": self.time_ns / SECOND,
            "component": self.component,
            "step": self.text,
            "object": self.object,
            "resourceVersion": str(self.revision),
        }


class Flow:
    """The trace of the next Deployment to be created.

    ``peek`` reads an object from the apiserver. ``via``, if given, returns the route of the current write as text. The default route is
    "apiserver → etcd". ``root`` names another resource to start from.
    """

    def __init__(self, peek: Peek, via: Callable[[], str] | None = None, root: str = "deployments.apps") -> None:
        self._root = root
        self._peek = peek
        self._via = via
        self.namespace = ""
        self.name = ""
        self.steps: list[Step] = []
        self.pods_omitted = 0
        self.steps_omitted = 0
        self._start_ns = 0
        self._traced: dict[str, Object] = {}  # uid -> last state
        self._omitted_pod_uids: set[str] = set()
        self._traced_pod_count = 0
        # The last reconcile of each controller that is not yet in ``steps``.
        self._reconciles: dict[str, tuple[int, Object]] = {}

    def on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Audit hook: add a step if the write concerns a traced object."""
        resource = request.resource
        if resource in TRACED_RESOURCES or resource == self._root:
            self._object_written(time_ns, request, obj, revision)
        elif resource in EVENT_RESOURCES:
            self._event_written(time_ns, obj, revision)
        elif resource == "endpointslices.discovery.k8s.io" and self._has_traced_endpoint(obj):
            text = f"{request.verb}: {_describe_endpoints(obj)}"
            self._add_write_step(time_ns, request.user, text, obj, revision)

    def on_reconcile(self, time_ns: int, controller: str, resource: str, key: str) -> None:
        """Note a reconcile of a traced object. It becomes a step only if the controller then writes."""
        namespace, _, name = key.rpartition("/")
        obj = self._peek(resource, namespace, name)
        if obj is not None and obj["metadata"]["uid"] in self._traced:
            self._reconciles[controller] = (time_ns, obj)

    def section(self) -> Section:
        """Return the main steps as a table of a report."""
        section = flow_section(self.steps)
        return replace(section, text=" ".join([section.text, *self.omitted()]))

    def omitted(self) -> list[str]:
        """Return lines that say how many Pods and steps were left out of the trace."""
        counts = {"Pods the same way": self.pods_omitted, "steps": self.steps_omitted}
        return [f"… and {count:,} more {what}" for what, count in counts.items() if count]

    def __repr__(self) -> str:
        return f"<Flow: {len(self.steps)} steps of Deployment {self.namespace}/{self.name}>" if self.name else "<Flow: no Deployment yet>"

    def _repr_html_(self) -> str:
        from kubesim.report import Report

        return Report("kubesim", repr(self)[1:-1], sections=[self.section()])._repr_html_()

    def _object_written(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        metadata = obj["metadata"]
        uid = metadata["uid"]
        if not self.name and request.resource == self._root and request.verb == "create":
            self.namespace, self.name, self._start_ns = metadata["namespace"], metadata["name"], time_ns
        elif uid not in self._traced and not self._start_tracing(request, obj):
            return
        old = self._traced.get(uid)
        self._traced[uid] = obj
        text = request.verb
        if request.subresource:
            text = f"{text} {request.subresource}"
        detail = _describe_new_object(obj) if old is None else changes(old, obj)
        if request.verb == "delete":
            gone = self._peek(request.resource, metadata["namespace"], metadata["name"]) is None
            detail = "gone" if gone else (detail or "marked for deletion")
        is_owner_status = (request.verb, request.subresource) == ("update", "status") and obj["kind"] != "Pod"
        is_minor = is_owner_status and not _changes_readiness(old or obj, obj)
        self._add_write_step(time_ns, request.user, f"{text}: {detail}" if detail else text, obj, revision, is_minor)

    def _start_tracing(self, request: Request, obj: Object) -> bool:
        """Whether to start tracing an object: its owner is traced and, for a Pod, PODS_MAX is not reached."""
        references = owner_references_of(obj)
        if not any(each["uid"] in self._traced for each in references):
            return False
        if request.resource == "pods":
            uid = obj["metadata"]["uid"]
            if uid not in self._omitted_pod_uids and self._traced_pod_count >= PODS_MAX:
                self._omitted_pod_uids.add(uid)
                self.pods_omitted += 1
            if uid in self._omitted_pod_uids:
                return False
            self._traced_pod_count += 1
        return True

    def _event_written(self, time_ns: int, event: Object, revision: int) -> None:
        regarding = event.get("involvedObject") or event.get("regarding") or {}
        traced_object = self._traced.get(regarding.get("uid", ""))
        if traced_object is None:
            return
        source = event.get("source") or {}
        component = event.get("reportingComponent") or source.get("component") or "unknown"
        message = event.get("message") or event.get("note") or ""
        host = source.get("host") or (event.get("reportingInstance") if component == "kubelet" else "")
        reporter = f"{component} {host}" if host else component
        reason = event.get("reason")
        route = CRI if reason in RUNTIME_REASONS else ""  # an Event is shown without the route of its write
        if not route:
            self._add_reconcile_step(reporter)
        step = self._step(time_ns, reporter, f"event {reason}: {message}", traced_object, revision)
        self._append(step._replace(route=route, event_message=message, is_minor=reason in REDUNDANT_REASONS))

    def _has_traced_endpoint(self, endpoint_slice: Object) -> bool:
        return any((each.get("targetRef") or {}).get("uid") in self._traced for each in endpoint_slice.get("endpoints") or ())

    def _add_write_step(self, time_ns: int, user: str, text: str, obj: Object, revision: int, is_minor: bool = False) -> None:
        self._add_reconcile_step(user)
        route = "apiserver → etcd" if self._via is None else self._via()
        self._append(self._step(time_ns, user, text, obj, revision)._replace(route=route, is_minor=is_minor))

    def _add_reconcile_step(self, controller: str) -> None:
        """Add the reconcile that has led to a controller's write, if there is one."""
        if controller in self._reconciles:
            time_ns, obj = self._reconciles.pop(controller)
            step = self._step(time_ns, controller, RECONCILE_TEXT, obj, int(obj["metadata"]["resourceVersion"]))
            self._append(step._replace(is_reconcile=True))

    def _step(self, time_ns: int, user: str, text: str, obj: Object, revision: int) -> Step:
        actor = f"kubelet {user.removeprefix(NODE_USER_PREFIX)}" if user.startswith(NODE_USER_PREFIX) else user
        return Step(time_ns - self._start_ns, actor, text, obj["kind"], key_of(obj), revision)

    def _append(self, step: Step) -> None:
        if len(self.steps) < STEPS_MAX:
            self.steps.append(step)
        else:
            self.steps_omitted += 1


def flow_section(steps: Sequence[Step]) -> Section:
    """Return the main steps as a table. The route that most writes take is stated once, below it."""
    from kubesim.report import Section

    routes = Counter(step.route for step in steps if step.route not in ("", CRI))
    usual_route = routes.most_common(1)[0][0] if routes else ""
    rows = []
    for step in main_steps(steps):
        text = f"runtime: {step.event_message}" if step.route == CRI else step.text
        text += "" if step.route in ("", CRI, usual_route) else f" (via {step.route})"
        label = f"Pod {step.key.rpartition('-')[2]}" if step.kind == "Pod" else step.kind
        rows.append((f"{step.time_ns / SECOND:.3f}", step.actor, label, text))
    note = f"Writes go component → {usual_route}. Shown are {len(rows)} of {len(steps)} steps; --json has all."
    heading = f"The path of {steps[0].object}, in virtual seconds" if steps else ""
    return Section(heading, ("time", "component", "object", "step"), rows, note)


def main_steps(steps: Sequence[Step]) -> Iterator[Step]:
    """Leave out Events that repeat a write, a controller's later reconciles, and its status updates that change no readiness."""
    reconciled: set[str] = set()
    for step in sorted(steps, key=lambda step: step.time_ns):
        is_later_reconcile = step.is_reconcile and step.actor in reconciled
        if not (step.is_minor or is_later_reconcile):
            yield step
        if step.is_reconcile:
            reconciled.add(step.actor)


def _changes_readiness(old: Object, new: Object) -> bool:
    """Whether a workload's status has another number of ready Pods, a new condition about a failure, or has stopped progressing."""
    before, after = (each.get("status") or {} for each in (old, new))
    known, current = ({(each["type"], each["status"]) for each in status.get("conditions") or ()} for status in (before, after))
    has_trouble = any("Failure" in name or (name, status) == ("Progressing", "False") for name, status in current - known)
    return has_trouble or before.get("readyReplicas") != after.get("readyReplicas")


def _describe_new_object(obj: Object) -> str:
    """Describe a new object: its replicas, images and owner."""
    spec = obj["spec"]
    owner = controller_of(obj)
    template: Any = (spec.get("template") or {}).get("spec") or spec
    images = ", ".join(container["image"] for container in template["containers"])
    text = f"{spec['replicas']} replicas of {images}" if "replicas" in spec else images
    return f"{text}, owned by {owner['kind']} {owner['name']}" if owner else text


def _describe_endpoints(endpoint_slice: Object) -> str:
    shown = [f"{each['addresses'][0]} ({describe_endpoint_conditions(each)})" for each in endpoint_slice.get("endpoints") or ()]
    return ", ".join(shown[:4]) + (f" and {len(shown) - 4} more" if len(shown) > 4 else "")
