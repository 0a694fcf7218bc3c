"""What ``Cluster`` derives from the whole state of a control plane: its digest, and the objects that wait."""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain

from kubesim._core.kernel.fingerprint import Fingerprint
from kubesim.api.meta import uid_of
from kubesim.apiserver.metadata import stored_object
from kubesim.cluster.config import ClusterConfig
from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.kernel.time import format_duration
from kubesim.kubelet.pod_state import RUNNING
from kubesim.observe.waits import Lister, Wait
from kubesim.scheduler import Explanation, SchedulerConfig, SchedulingEngine, watched_resources
from kubesim.scheduler.pending import PendingCause
from kubesim.scheduler.state import is_terminal
from kubesim.types import Object


def digest_of(plane: ControlPlane) -> str:
    """Return a hash of the history and the current state."""
    state = Fingerprint()
    state.update(plane.kernel.trace.digest().encode())
    # Hash all keys before and after the range of Events. Events are numerous, and ``kernel.trace``, the history, covers them.
    start, stop = plane.apiserver.registry.resource("events").range(namespace="")
    before_events, after_events = (b"\0", start), (stop, b"\0")  # as in etcd, a zero byte leaves that end of a range open
    for pair in chain(*(plane.store.range(*bounds).kvs for bounds in (before_events, after_events))):
        state.add(pair.key)
        state.add(stored_object(pair) if _lacks_resource_version(pair.value) else pair.value)
    return state.hexdigest()


def _lacks_resource_version(value: object) -> bool:
    """Whether a value is an object that nobody has read since its commit. The first read sets the field, and must not change the digest."""
    metadata = value.get("metadata") if isinstance(value, dict) else None
    return isinstance(metadata, dict) and metadata.get("resourceVersion") == ""


def what_holds(pod: Object, plane: ControlPlane, objects: Lister, controllers: Sequence[str]) -> str:
    """Return what ``find_waits`` knows of one Pod, beyond the scheduler's message; "" if that is nothing."""
    from kubesim.observe.waits import pod_cause

    cause = pod_cause(pod, objects, controllers, plane.kubelets.config.volume_plugins, plane.kubelets.waiting())
    awaits_scheduler = plane.is_scheduler_down and not pod["spec"].get("nodeName") and not is_terminal(pod)
    return "; and for ".join(filter(None, ["the scheduler, which is down", cause])) if awaits_scheduler else cause


def pending_causes(plane: ControlPlane, pod: Object, is_displaced: bool = False) -> list[PendingCause]:
    """Return why a Pod fits no node. The list is empty if it has a node or fits one, or if its scheduler is down or not simulated.

    ``is_displaced`` means that it replaces a Pod whose node was drained or lost.
    """
    from kubesim.cluster.reports.pod_sources import sources_of  # most runs have no pending Pod

    try:
        engine = plane.scheduler.engine
    except RuntimeError:  # no scheduler has been elected yet
        return []
    spec = pod["spec"]
    if spec.get("nodeName") or plane.is_scheduler_down or spec["schedulerName"] not in engine.profile_set:
        return []
    try:
        parsed = engine.parse(pod)
    except ValueError:  # the scheduler cannot read the Pod either, and its message says why
        return []
    return engine.filters.pending_causes(parsed, sources_of(plane.apiserver, pod), is_displaced)


def explanation_of(plane: ControlPlane, pod: Object) -> Explanation:
    """Return a Pod's kept decision, or a new explanation with a diagnosis that knows its template, LimitRanges and RuntimeClass."""
    from kubesim.cluster.reports.pod_sources import names_its_node, sources_of

    decisions = plane.scheduler.decisions
    if decisions is not None and (kept := decisions.of(pod)):
        return kept
    engine = plane.scheduler.engine
    # A scheduler that is down has missed changes. A new engine has them, but lacks the state of a user's code.
    is_outdated = plane.is_scheduler_down and (engine.profile_set.has_custom_plugins or plane.config.score is not None)
    if plane.is_scheduler_down and not is_outdated:
        engine = fresh_engine(plane)
    explanation = engine.explanation(pod)
    notes = ["The scheduler is down."] if plane.is_scheduler_down else []
    is_pinned = uid_of(pod) in plane.kubelets.never_scheduled or names_its_node(plane.apiserver, pod)
    if is_pinned:
        notes.append(f"The Pod was created with spec.nodeName {pod['spec']['nodeName']}, so it was never scheduled.")
    elif explanation.bound_to:
        explanation.as_of = "now"
        if decisions is not None and not is_outdated:
            notes.append("The Pod's decision was not kept, so it is explained as if it arrived now.")
    explanation.note = " ".join(notes)
    if is_pinned or is_outdated:
        explanation._omit_results()
    elif explanation.causes() and not pod["spec"].get("nodeName"):
        explanation._causes = engine.filters.pending_causes(engine.parse(pod), sources_of(plane.apiserver, pod)) or explanation._causes
    return explanation


def fresh_engine(plane: ControlPlane, seed: int = 0) -> SchedulingEngine:
    """Return an engine with the scheduler's configuration, and with the stored nodes, bound Pods and nominations."""
    objects = plane.apiserver.peek_all
    config = plane.scheduler.engine.config
    engine = SchedulingEngine(config, seed=seed, copies_input=False)
    for resource, short_name in watched_resources(config.release).items():
        for obj in objects(resource):
            engine.set_object(short_name, obj)
    for node in objects("nodes"):
        engine.add_node(node)
    for pod in objects("pods"):
        if is_terminal(pod):
            continue
        if pod["spec"].get("nodeName"):
            engine.add_pod(pod)
        elif node_name := pod["status"].get("nominatedNodeName"):
            engine.nominate(pod, node_name)
    return engine


def find_waits(plane: ControlPlane, config: ClusterConfig, objects: Lister, controllers: Sequence[str]) -> list[Wait]:
    """Return those of the ``objects`` that do not run, each with its cause. ``controllers`` names the controllers that run."""
    from kubesim.observe.waits import waits

    kinds = _kinds(plane)
    kubelets = plane.kubelets
    profiles = (config.running_scheduler or SchedulerConfig()).profiles
    schedulers = [profile.scheduler_name for profile in profiles]
    drivers = kubelets.config.volume_plugins
    diagnose = partial(pending_causes, plane)
    return waits(objects, kinds, controllers, drivers, schedulers, kubelets.waiting(), kubelets.rejections.latest, diagnose)


def timeout_causes(plane: ControlPlane, waiting: Sequence[Wait]) -> list[Wait]:
    """Add finalizers, crash loops and endless evictions to the result of ``find_waits``. The likely causes of a timeout come first."""
    from kubesim.observe.waits.endless import crash_loop_waits, finalizer_waits

    objects = plane.apiserver.peek_all
    finalized, further_finalized = finalizer_waits(objects, _kinds(plane))
    crash_loops = crash_loop_waits(objects, plane.kernel.now_ns, dict(_first_crashes(plane)))
    causes = [*finalized, *crash_loops, *_pressure_waits(plane), *waiting, *further_finalized]
    return sorted(causes, key=lambda wait: not wait.object.startswith("CronJob "))  # an active CronJob alone prevents convergence


def _pressure_waits(plane: ControlPlane) -> Iterator[Wait]:
    for agent in plane.kubelets.nodes.values():
        if agent.monitor is not None and agent.monitor.evicts_arrivals:
            conditions = " and ".join(agent.monitor.conditions)
            yield Wait(f"Node {agent.name}", f"the end of its {conditions}: until then it evicts each new Pod that is not critical")


def _first_crashes(plane: ControlPlane) -> Iterator[tuple[str, str]]:
    """Yield the key of each Pod with a container in the first run of a crash loop, and a description of that."""
    workers = (worker for agent in plane.kubelets.nodes.values() for worker in agent.workers.values())
    for worker in workers:
        for container in worker.state.containers:
            name = container.parsed.name
            loop = worker.behaviour.of(name).crashes
            if loop is not None and loop.starts and container.status == RUNNING and not container.restarts:
                description = f'its container "{name}" will exit with code {loop.code} after {format_duration(loop.after_ns)}'
                yield f"{worker.namespace}/{worker.name}", description


def _kinds(plane: ControlPlane) -> dict[str, str]:
    return {name: resource.kind.kind for name, resource in plane.apiserver.registry.by_name.items()}
