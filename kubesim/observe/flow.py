"""``Cluster.follow``: trace how one Deployment becomes running Pods, from the writes that the apiserver's audit hook reports.

Each step of the trace is a write to the Deployment or an object that it owns, or a reconcile that led to such a write. Events about these
objects add what happened outside the API, such as the scheduler's choice and container starts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

from kubesim.api.meta import controller_of, owner_references_of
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
# A kubelet's Events about its container runtime. Their steps have the route "CRI" (Container Runtime Interface).
RUNTIME_REASONS = frozenset(("Pulling", "Pulled", "Created", "Started", "Killing", "BackOff", "Failed"))
RECONCILE_TEXT = "sees it on its watch and reconciles"
REDUNDANT_EVENT_PREFIXES = tuple(f"event {reason}:" for reason in ("ScalingReplicaSet", "SuccessfulCreate", "Scheduled", "Created"))
NODE_USER_PREFIX = "system:node:"
Peek = Callable[[str, str, str], Object | None]  # reads an object by (resource, namespace, name)


class Step(NamedTuple):
    """One step of the trace. ``revision`` is the resourceVersion that was written or, for a reconcile, read."""

    time_ns: int  # since the Deployment was sent
    component: str  # for a write, followed by its route: "kube-scheduler → apiserver → etcd"
    text: str
    object: str  # "Kind namespace/name"
    revision: int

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
        # The last reconcile of each controller that is not yet in ``steps``, as (time, text, object).
        self._reconciles: dict[str, tuple[int, str, Object]] = {}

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
            self._reconciles[controller] = (time_ns, RECONCILE_TEXT, obj)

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
        self._add_write_step(time_ns, request.user, f"{text}: {detail}" if detail else text, obj, revision)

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
        if event.get("reason") in RUNTIME_REASONS:
            reporter += " → CRI"
        self._add_write_step(time_ns, reporter, f"event {event.get('reason')}: {message}", traced_object, revision)

    def _has_traced_endpoint(self, endpoint_slice: Object) -> bool:
        return any((each.get("targetRef") or {}).get("uid") in self._traced for each in endpoint_slice.get("endpoints") or ())

    def _add_write_step(self, time_ns: int, component: str, text: str, obj: Object, revision: int) -> None:
        """Add a step for the write of an object or an Event, preceded by the reconcile that led to it, if any."""
        reconcile = self._reconciles.pop(component, None)
        if reconcile is not None:
            reconcile_ns, reconcile_text, reconciled_object = reconcile
            self._append(reconcile_ns, component, reconcile_text, reconciled_object, int(reconciled_object["metadata"]["resourceVersion"]))
        if component.startswith(NODE_USER_PREFIX):
            component = f"kubelet {component.removeprefix(NODE_USER_PREFIX)}"
        hops = "apiserver → etcd" if self._via is None else self._via()
        origin = component if text.startswith("event ") else f"{component} → {hops}"  # an Event is shown without the route of its write
        self._append(time_ns, origin, text, obj, revision)

    def _append(self, time_ns: int, component: str, text: str, obj: Object, revision: int) -> None:
        if len(self.steps) >= STEPS_MAX:
            self.steps_omitted += 1
            return
        name = f"{obj['kind']} {obj['metadata']['namespace']}/{obj['metadata']['name']}"
        self.steps.append(Step(time_ns - self._start_ns, component, text, name, revision))


def flow_section(steps: Sequence[Step]) -> Section:
    """Return the main steps as a table. The route that most writes take is stated once, below it."""
    from kubesim.report import Section

    all_routes = (step.component.partition(" → ")[2] for step in steps)
    routes = Counter(route for route in all_routes if route not in ("", "CRI"))
    usual_route = routes.most_common(1)[0][0] if routes else ""
    rows = []
    for step in main_steps(steps):
        component, _, route = step.component.partition(" → ")
        kind, _, name = step.object.partition(" ")
        text = f"runtime: {step.text.partition(': ')[2]}" if route == "CRI" else step.text
        text += "" if route in ("", "CRI", usual_route) else f" (via {route})"
        label = f"Pod {name.rpartition('-')[2]}" if kind == "Pod" else kind
        rows.append((f"{step.time_ns / SECOND:.3f}", component, label, text))
    note = f"Writes go component → {usual_route}. Shown are {len(rows)} of {len(steps)} steps; --json has all."
    heading = f"The path of {steps[0].object}, in virtual seconds" if steps else ""
    return Section(heading, ("time", "component", "object", "step"), rows, note)


def main_steps(steps: Sequence[Step]) -> Iterator[Step]:
    """Leave out Events that repeat a write, a controller's later reconciles, and its status updates that change no readiness."""
    reconciled: set[str] = set()
    for step in sorted(steps, key=lambda step: step.time_ns):
        # A status update of the Deployment or a ReplicaSet that changes only counters other than ``readyReplicas``.
        only_counters = step.text.startswith("update status") and not step.object.startswith("Pod ") and "readyReplicas" not in step.text
        is_minor = only_counters and "Failure" not in step.text and "Progressing=False" not in step.text
        is_later_reconcile = step.text == RECONCILE_TEXT and step.component in reconciled
        if not (is_minor or step.text.startswith(REDUNDANT_EVENT_PREFIXES) or is_later_reconcile):
            yield step
        if step.text == RECONCILE_TEXT:
            reconciled.add(step.component)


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
