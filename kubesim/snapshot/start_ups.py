"""Learn from the statuses of dumped Pods how long a workload takes to start, and let its new Pods start as slowly.

A start-up has two parts. The *delay* lasts from the binding until the last container runs, and covers pulls, volumes and init containers.
The *probing* lasts from then until the Pod is ready, and covers probes and readiness gates. A ``PodBehaviour`` tells the simulated kubelet
how long each container of a Pod takes to start, to become ready and to end.

The learned time is the median over a workload's newest Pods. A time of over 30 minutes is taken for an incident and ignored, unless the
Pod's probes are set to wait so long.
"""

from collections import defaultdict
from collections.abc import Iterable
from statistics import median_high
from typing import NamedTuple

from kubesim._core.observe.serving import workload_of
from kubesim.api.conditions import get_condition, is_true
from kubesim.api.meta import controller_of, name_of, namespace_of
from kubesim.api.reading.documents import value_at
from kubesim.kernel.time import MILLISECOND, MINUTE, SECOND, parse_time
from kubesim.kubelet.facts import READINESS, STARTUP, ParsedProbe
from kubesim.kubelet.models.contract import ContainerBehaviour, PodBehaviour
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.owners import creation_time
from kubesim.types import Object

# A longer delay or probing is taken for an incident, such as a probe that failed for a while, and is ignored.
PART_NS_MAX = 30 * MINUTE
# About what the simulated kubelet takes anyway to start a sandbox and a container. It is subtracted from a measured delay.
MODELLED_NS = 500 * MILLISECOND
SAMPLES_MAX = 9  # the newest Pods of a workload that are read
Workload = tuple[str, str, str]  # namespace, kind, name


class StartUp(NamedTuple):
    """The time from a Pod's binding until its containers run, and from then until it is ready."""

    delay_ns: int
    probing_ns: int

    def scripted(self, pod: Object, behaviour: PodBehaviour) -> PodBehaviour:
        """Return a copy of ``behaviour`` with which ``pod`` takes these times to start. A start that is set already stays.

        Each container becomes ready at its last probe within ``probing_ns``. The rest of the total time becomes the start delay of the
        first container.
        """
        if any(map(_has_scripted_start, (behaviour.default, *behaviour.by_container.values()))):
            return behaviour
        behaviour = behaviour.copy()
        containers = pod["spec"]["containers"]
        for container in containers:
            own_behaviour(behaviour, container).ready_after_ns = _last_probe_ns(container, self.probing_ns)
        for container in pod["spec"].get("initContainers", ()):
            own = own_behaviour(behaviour, container)
            if container.get("restartPolicy") != "Always":  # not a sidecar
                own.run_for_ns = 0  # the delay includes the init containers
        # Simulated probes run at fixed times, so what remains after the last of them goes into the delay.
        probed_ns = max(behaviour.of(container["name"]).ready_after_ns for container in containers)
        behaviour.of(containers[0]["name"]).start_delay_ns = max(self.delay_ns + self.probing_ns - probed_ns, 0)
        return behaviour


class ObservedStartUp(NamedTuple):
    """Like ``StartUp``, but a part is None if the dump does not show it."""

    delay_ns: int | None = None
    probing_ns: int | None = None


def own_behaviour(behaviour: PodBehaviour, container: Object) -> ContainerBehaviour:
    """Give a container an entry of its own in ``behaviour`` and return it, so that it can be changed without affecting the others."""
    name = container["name"]
    behaviour.by_container[name] = behaviour.of(name).copy()
    return behaviour.by_container[name]


def _has_scripted_start(behaviour: ContainerBehaviour) -> bool:
    """Whether an annotation or a recording has set a container's start. ``explicit_settings`` shows an annotation even if it is 0."""
    delays_ns = (behaviour.ready_after_ns, behaviour.start_delay_ns, behaviour.listens_after_ns)
    return delays_ns != (0, 0, 0) or "ready-after" in behaviour.explicit_settings


def _probes(container: Object) -> list[ParsedProbe]:
    """The probes that decide when a container is ready, in the order in which they run."""
    fields = ((STARTUP, "startupProbe"), (READINESS, "readinessProbe"))
    return [ParsedProbe(kind, container[field], container) for kind, field in fields if field in container]


def _last_probe_ns(container: Object, limit_ns: int) -> int:
    """Return the time from a container's start to its last probe within ``limit_ns``, or 0 if it has no probe.

    The result is never before the probes' initial delays, and never so late that a startup probe would have killed the container. For
    example, a probe with an initial delay of 5 s and a period of 10 s runs at 5, 15 and 25 s, so a limit of 22 s gives 15 s.
    """
    probes = _probes(container)
    if not probes:
        return 0
    first = probes[0]
    periods = max(limit_ns - first.initial_delay_ns, 0) // first.period_ns
    if first.kind == STARTUP:
        periods = min(periods, first.failure_threshold - 1)
    return max(first.initial_delay_ns + periods * first.period_ns, probes[-1].initial_delay_ns)


def workload_key(pod: Object) -> Workload:
    """Name a Pod's workload from the Pod alone, also if it has a custom controller or none."""
    owner = controller_of(pod) or {"kind": "Pod", "name": name_of(pod)}
    return workload_of(pod) or (namespace_of(pod), owner["kind"], owner["name"])


def has_probes(pod: Object) -> bool:
    """Whether a Pod can be running and not ready."""
    containers = (*pod["spec"]["containers"], *pod["spec"].get("initContainers", ()))
    return "readinessGates" in pod["spec"] or any(map(_probes, containers))


class DumpedStartUps:
    """The start-ups of a dump's workloads. The kubelets call it with each Pod and its behaviour."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._pods: defaultdict[Workload, list[Object]] = defaultdict(list)
        for pod in snapshot.all("pods"):
            self._pods[workload_key(pod)].append(pod)
        self._medians: dict[Workload, ObservedStartUp] = {}

    def __call__(self, pod: Object, behaviour: PodBehaviour) -> PodBehaviour:
        """Return the behaviour with the start-up of the Pod's workload."""
        if is_true(pod, "Ready"):  # a dumped Pod that runs already
            return behaviour
        delay_ns, probing_ns = (part or 0 for part in self._usual_start_up(pod))
        is_slow = delay_ns + probing_ns > SECOND  # a status has whole seconds, so a shorter time may be only rounding
        return StartUp(delay_ns - MODELLED_NS, probing_ns).scripted(pod, behaviour) if is_slow else behaviour

    def is_unknown(self, pod: Object) -> bool:
        """Whether a Pod has probes, and no dumped Pod of its workload shows how long they take to succeed."""
        return self._usual_start_up(pod).probing_ns is None and has_probes(pod)

    def _usual_start_up(self, pod: Object) -> ObservedStartUp:
        """Return the median of each part over the newest Pods of the workload that show it."""
        key = workload_key(pod)
        if key not in self._medians:
            newest_first = sorted(self._pods.get(key, ()), key=creation_time, reverse=True)
            samples = list(map(_measured, newest_first[:SAMPLES_MAX]))
            self._medians[key] = ObservedStartUp(_median(each.delay_ns for each in samples), _median(each.probing_ns for each in samples))
        return self._medians[key]


def _median(spans_ns: Iterable[int | None]) -> int | None:
    known = [each for each in spans_ns if each is not None]
    return median_high(known) if known else None


def _measured(pod: Object) -> ObservedStartUp:
    """Return the two parts of a dumped Pod's start-up. A part is None if a later restart or failure has overwritten its times."""
    statuses = pod["status"].get("containerStatuses", ())
    starts = [value_at(each, "state.running.startedAt") for each in statuses]
    if not starts or not all(starts):
        return ObservedStartUp()
    started_ns = max(map(parse_time, starts))
    has_restarted = any(each.get("restartCount") for each in statuses)
    bound_ns = _true_since_ns(pod, "PodScheduled")
    delay_ns = None if bound_ns is None or has_restarted else _unless_incident(started_ns - bound_ns, PART_NS_MAX)
    return ObservedStartUp(delay_ns, _probing_ns(pod, started_ns))


def _probing_ns(pod: Object, started_ns: int) -> int | None:
    """Return the time from the start of a dumped Pod's last container until the Pod was ready, or None if the dump does not show it."""
    # A node that was briefly not ready resets the condition Ready of its Pods, but not ContainersReady.
    conditions = ("Ready",) if "readinessGates" in pod["spec"] else ("Ready", "ContainersReady")
    ready_ns = min(filter(None, (_true_since_ns(pod, each) for each in conditions)), default=None)
    if ready_ns is None or not has_probes(pod):
        return None
    # A long probing is no incident if the probes are set up to wait that long.
    probes = (probe for container in pod["spec"]["containers"] for probe in _probes(container))
    allowed_ns = max((each.initial_delay_ns + each.period_ns * each.failure_threshold for each in probes), default=0)
    return _unless_incident(ready_ns - started_ns, max(PART_NS_MAX, allowed_ns))


def _true_since_ns(pod: Object, type_: str) -> int | None:
    condition = get_condition(pod, type_) or {}
    time = condition.get("lastTransitionTime")
    return parse_time(time) if time and condition["status"] == "True" else None


def _unless_incident(span_ns: int, limit_ns: int) -> int | None:
    return None if span_ns > limit_ns else max(span_ns, 0)
