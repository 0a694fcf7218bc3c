"""The comparison behind every what-if verdict: does each workload have as many ready Pods as it should, before, during and after a change?

A workload should have what its controllers ask for, including the extra Pods of a rollout. A Pod is ready if the API says so and its node
is up. What a workload lacked before the change is not counted against the change.

``Comparison`` reads all Pods and controllers once, and then follows the apiserver's writes, so its cost is proportional to their number. It
keeps a ``TrackedWorkload`` for each workload, from which ``result`` computes a ``Readiness``.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import pairwise

from kubesim._core.observe.tally import is_removal
from kubesim.api.conditions import is_true
from kubesim.api.meta import controller_of, is_terminating, key_of, uid_of
from kubesim.api.reading.documents import value_at
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.reports.inspection import pending_causes
from kubesim.cluster.reports.pod_sources import rollout_of
from kubesim.kernel.time import SECOND
from kubesim.observe.listener import WriteListener
from kubesim.observe.replicas import WORKLOADS
from kubesim.observe.waits.claims import BYPASSES_SCHEDULER, is_held_by_node_name
from kubesim.observe.waits.obstacles import ObstacleFinder, describe_obstacles
from kubesim.observe.waits.pods import device_cause
from kubesim.scheduler.pending import PendingCause
from kubesim.scheduler.state import is_terminal
from kubesim.types import Object
from kubesim.whatif.pods import (
    NAMED_NODE,
    NO_CONTROLLER,
    OLD_POD_STAYS,
    Reason,
    is_active,
    is_replaceable,
    kind_of,
    last_warnings,
    node_of,
    owner_uid,
    why_not_ready,
    with_event,
    workload_of,
)

OWNERS = (*WORKLOADS, "jobs.batch")


@dataclass(kw_only=True)
class Readiness:
    """The ready Pods of one workload.

    Attributes:
        wanted: How many it should have at the end.
        before: How many it had at the start.
        least: The fewest that it had at any time.
        after: How many it has at the end.
        missing: How many it lacks at the end, beyond those that it lacked at the start.
        pending: How many of those are Pods without a node.
        down_seconds: The longest time without a ready Pod. If ``after`` is 0, it did not recover, and this counts only to the run's end.
        minority_seconds: The longest time with at most half of the Pods that it had, likewise up to the run's end.
        is_refused: Whether admission refuses its new Pods.
        is_rolling_out: Whether it has a rollout that has not ended.
        reason: Why Pods are missing.
        causes: If Pods fit no node: what they ask for, what the nodes offer, and which field differs.
        outgrows_old_pods: Whether the new Pod of its rollout would fit no node even in place of an old one.
    """

    wanted: int
    before: int
    least: int
    after: int
    missing: int
    pending: int = 0
    down_seconds: float
    minority_seconds: float
    is_refused: bool = False
    is_rolling_out: bool = False
    reason: str = ""
    causes: list[PendingCause] = field(default_factory=list)
    outgrows_old_pods: bool = False

    diagnosis = ""  # the sentences on all obstacles of its pending Pods. It is no field, since the findings have it in the JSON
    keeps_old_pods = False  # whether its rollout stops no old Pod until the missing one is ready. It is not in the JSON either
    why = Reason("")  # ``reason`` with its code, and no field either

    def set_reason(self, reason: Reason) -> None:
        """Note why Pods are missing."""
        self.reason = reason.text
        self.why = reason


@dataclass
class TrackedWorkload:
    """A workload's Pods and controllers, each by uid.

    Attributes:
        initial: The Pods that were alive at the start, except those that have completed since.
        alive: The Pods that have neither ended nor been deleted, and are not on a node that is down.
        leaving: The other Pods that still exist and have not ended.
        ready: The alive Pods that are ready.
        owners: Its controllers, such as a Deployment and its ReplicaSets.
        history: (time in nanoseconds, number of ready Pods), at the start and after each change of that number.
        initially_absent: How many of the wanted Pods had no node at the start.
        initially_unready: The Pods that had a node at the start, but were not ready.
        extra: How many more Pods it should get than its controllers ask for, such as the copies that ``capacity`` creates.
    """

    initial: dict[str, Object] = field(default_factory=dict)
    alive: dict[str, Object] = field(default_factory=dict)
    leaving: dict[str, Object] = field(default_factory=dict)
    ready: dict[str, Object] = field(default_factory=dict)
    owners: dict[str, Object] = field(default_factory=dict)
    history: list[tuple[int, int]] = field(default_factory=list)
    initially_absent: int = 0
    initially_unready: set[str] = field(default_factory=set)
    extra: int = 0

    @property
    def is_service(self) -> bool:
        """Whether it should always have a ready Pod, whether or not a Service selects it.

        A Job or a bare Pod need not, and a DaemonSet's Pods go with their nodes.
        """
        is_daemon = any(owner["kind"] == "DaemonSet" for owner in self.owners.values())
        return not is_daemon and all(map(is_replaceable, self.initial.values()))

    @property
    def is_whole(self) -> bool:
        """Whether it has all the Pods that it should have, each of them ready, and no others."""
        return not self.leaving and len(self.ready) == self.wanted()

    @property
    def named_nodes(self) -> set[str]:
        """The nodes that its templates name. Those of old ReplicaSets do not count."""
        current = (owner for owner in self.owners.values() if owner["spec"].get("replicas") != 0)
        return {value_at(owner, "spec.template.spec.nodeName") for owner in current} - {None, ""}

    def wanted(self) -> int:
        """Return how many ready Pods the workload should have now."""
        by_kind: defaultdict[str, int] = defaultdict(int)  # a Deployment and its ReplicaSets ask for the same Pods
        for owner in self.owners.values():
            by_kind[owner["kind"]] += _asked_for(owner, len(self.alive))
        declared = max(by_kind.values(), default=len(self.initial))  # without a simulated controller, it should keep what it had
        return max(declared + self.extra, len(self.alive))  # a rollout may have more Pods than were declared

    def gone(self) -> list[Object]:
        """Return the initial Pods that no longer run, as they were at the start."""
        return sorted((pod for uid, pod in self.initial.items() if uid not in self.alive), key=key_of)

    def new(self) -> list[Object]:
        """Return the Pods that were created since the start, and are alive."""
        return sorted((pod for uid, pod in self.alive.items() if uid not in self.initial), key=key_of)

    def seconds_below(self, count: int, now_ns: int) -> float:
        """Return the longest time with fewer than ``count`` ready Pods, or 0 if it had fewer from the start."""
        _, ready_at_start = self.history[0]
        if ready_at_start < count:
            return 0
        longest_ns = 0
        below_ns = 0  # the length of the current stretch with too few
        for (start_ns, ready), (end_ns, _) in pairwise([*self.history, (now_ns, 0)]):
            below_ns = below_ns + end_ns - start_ns if ready < count else 0
            longest_ns = max(longest_ns, below_ns)
        return round(longest_ns / SECOND, 3)


def _asked_for(owner: Object, alive_count: int) -> int:
    """Return how many Pods a controller wants. ``alive_count`` is the number of alive Pods of its workload."""
    spec = owner["spec"]
    status = owner.get("status", {})
    if owner["kind"] == "DaemonSet":
        # Its desired number includes the nodes that are down. So count its alive Pods, and those that it has yet to create.
        not_created = status.get("desiredNumberScheduled", 0) - status.get("currentNumberScheduled", 0)
        return int(alive_count + not_created)
    if owner["kind"] != "Job":
        return int(spec.get("replicas", 1))
    if spec.get("suspend") or is_true(owner, "Complete"):
        return 0
    parallelism = spec.get("parallelism", 1)
    remaining = spec.get("completions", parallelism) - status.get("succeeded", 0)
    return int(min(parallelism, remaining))


class Comparison:
    """Follows the workloads of a cluster from the time of construction. They are named ``namespace/Kind/name``.

    Each write updates the present state of a workload. ``start_over`` copies that state into the fields that describe the *start*
    (``initial``, ``initially_*`` and the first entry of ``history``), and ``result`` compares the two.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._down_nodes = {name for name, agent in cluster.parts.kubelets.nodes.items() if not agent.alive}
        self._names: dict[str, str] = {}  # the workload of each controller and of each Pod without one, by uid
        self._pods_by_node: defaultdict[str, dict[str, Object]] = defaultdict(dict)
        self._changed: set[str] = set()  # the workloads whose Pods or specs have changed since the start
        self.left_ns: dict[str, int] = {}  # by uid, when a Pod has disappeared
        self.pending: dict[str, Object] = {}  # by uid, the alive Pods without a node
        self.workloads: defaultdict[str, TrackedWorkload] = defaultdict(lambda: TrackedWorkload(history=[(cluster.kernel.now_ns, 0)]))
        for resource in OWNERS:
            for owner in cluster.objects(resource):
                self.workloads[workload_of(cluster, owner)].owners[uid_of(owner)] = owner
        for pod in cluster.objects("pods"):
            self._observe(pod, exists=True)
        self.start_over()
        cluster.apiserver.audit.append(WriteListener(self._on_write, "pods", *OWNERS))

    def start_over(self, changed_only: bool = False) -> None:
        """Take the present state as the starting point, with which later states are compared.

        With ``changed_only``, only the workloads that have changed since the last start are reset, which is faster.
        """
        names = self._changed if changed_only else self.workloads
        self._changed = set()
        for name in names:
            workload = self.workloads[name]
            bound = {uid for uid, pod in workload.alive.items() if node_of(pod)}
            workload.initial = dict(workload.alive)
            workload.history = [(self._cluster.kernel.now_ns, len(workload.ready))]
            workload.initially_absent = workload.wanted() - len(bound)
            workload.initially_unready = bound - workload.ready.keys()

    def expect(self, name: str, extra: int = 0) -> None:
        """Require that a workload also gets the Pods that had no node at the start, and ``extra`` more."""
        self._changed.add(name)
        self.workloads[name].initially_absent = 0
        self.workloads[name].extra += extra

    def mark_nodes_down(self, nodes: Iterable[str]) -> None:
        """Record that nodes have stopped. Their Pods count as gone at once, before the API reflects the failure."""
        for name in nodes:
            self._down_nodes.add(name)
            for pod in self.bound_to([name]):
                self._observe(pod, exists=True)

    def bound_to(self, nodes: Iterable[str]) -> list[Object]:
        """Return all Pods that are on the nodes now, ordered by their keys."""
        return sorted((pod for name in nodes for pod in self._pods_by_node[name].values()), key=key_of)

    def name_of(self, pod: Object) -> str:
        """Return the workload of a Pod."""
        return self._workload_name(owner_uid(pod), pod)

    def _workload_name(self, uid: str, obj: Object) -> str:
        if uid not in self._names:
            self._names[uid] = workload_of(self._cluster, obj)
        return self._names[uid]

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Follow a write of a Pod or of a controller. The apiserver calls this after each one."""
        if request.resource == "pods":
            self._observe(obj, exists=not is_removal(request, obj, revision))
            return
        uid = uid_of(obj)
        name = self._workload_name(uid, obj)
        # A deleted controller asks for no Pods. A Job is kept, so that its failure is still known after its time to live.
        is_gone = obj["kind"] != "Job" and is_removal(request, obj, revision)
        _store_or_remove(self.workloads[name].owners, obj, not is_gone)
        if request.subresource != "status":
            self._changed.add(name)

    def _observe(self, pod: Object, exists: bool) -> None:
        """Update the Pod's workload after a write of that Pod. ``exists`` is False if the write has removed it."""
        uid = uid_of(pod)
        node = node_of(pod)
        name = self.name_of(pod)
        workload = self.workloads[name]
        is_alive = exists and is_active(pod) and node not in self._down_nodes
        if is_alive != (uid in workload.alive):
            self._changed.add(name)
        if pod["status"].get("phase") == "Succeeded" and not is_terminating(pod):  # a completed Pod is not a loss
            workload.initial.pop(uid, None)
        if not exists:
            self.left_ns[uid] = self._cluster.kernel.now_ns
        _store_or_remove(self.pending, pod, is_alive and not node)
        _store_or_remove(self._pods_by_node[node], pod, exists and bool(node))
        _store_or_remove(workload.alive, pod, is_alive)
        _store_or_remove(workload.leaving, pod, exists and not is_alive and not is_terminal(pod))
        is_ready = is_alive and is_true(pod, "Ready")
        if is_ready != (uid in workload.ready):
            _store_or_remove(workload.ready, pod, is_ready)
            workload.history.append((self._cluster.kernel.now_ns, len(workload.ready)))

    def result(self, *names: str) -> dict[str, Readiness]:
        """Compare the named workloads, or else all whose Pods or specs have changed. Static Pods go with their node, and are left out."""
        warnings = cache(partial(last_warnings, self._cluster))  # Events are read only if Pods are missing
        result = {}
        for name in names or sorted(self._changed):
            if kind_of(name) == "Node":
                continue
            workload = self.workloads[name]
            result[name] = _compare(workload, self._cluster.kernel.now_ns)
            if result[name].missing:
                _explain(self._cluster, result[name], workload, warnings())
        return result


def _store_or_remove(objects: dict[str, Object], obj: Object, belongs: bool) -> None:
    """Store an object under its uid if it ``belongs`` to ``objects``, and otherwise remove it."""
    if belongs:
        objects[uid_of(obj)] = obj
    else:
        objects.pop(uid_of(obj), None)


def _compare(workload: TrackedWorkload, now_ns: int) -> Readiness:
    """Sum up the history of a workload. The reasons for missing Pods are left to ``_explain``."""
    wanted = workload.wanted()
    counts = [ready for _, ready in workload.history]
    # The change is not to blame for the Pods that had no node at the start, or that have been unready ever since.
    still_unready = (workload.initially_unready & workload.alive.keys()) - workload.ready.keys()
    return Readiness(
        wanted=wanted,
        before=counts[0],
        least=min(counts),
        after=counts[-1],
        missing=max(wanted - counts[-1] - workload.initially_absent - len(still_unready), 0),
        down_seconds=workload.seconds_below(1, now_ns),
        minority_seconds=workload.seconds_below(counts[0] // 2 + 1, now_ns),  # below a majority of the initial number
    )


def _fits_in_place_of_old_pod(cluster: Cluster, workload: TrackedWorkload, pod: Object) -> bool:
    engine = cluster.parts.scheduler.engine
    parsed = engine.parse(pod)
    old_uid_by_node = {node_of(old): uid for uid, old in workload.alive.items() if owner_uid(old) != owner_uid(pod)}
    return any(engine.filters.fits_in_place_of(parsed, uid, node) for node, uid in old_uid_by_node.items())


def _has_lost_node(cluster: Cluster, gone: list[Object]) -> bool:
    """Whether one of these former Pods was on a node that is now cordoned, down or deleted."""
    nodes = (cluster.apiserver.peek("nodes", "", node_of(pod)) for pod in gone if node_of(pod))
    return any(node is None or node["spec"].get("unschedulable") or not is_true(node, "Ready") for node in nodes)


def _explain(cluster: Cluster, readiness: Readiness, workload: TrackedWorkload, warnings: dict[str, Object]) -> None:
    """Fill in why Pods are missing. ``warnings`` has the last warning Event about each object, by its uid."""
    # Leave out the Pods that were unready at the start, since they do not count as missing.
    not_ready = [pod for uid, pod in workload.alive.items() if uid not in workload.ready and uid not in workload.initially_unready]
    pending = [pod for pod in not_ready if not node_of(pod)]
    events = [warnings[uid] for uid in workload.owners if uid in warnings]
    refusals = [event for event in events if event.get("reason") == "FailedCreate"]
    active_sets = [owner for owner in workload.owners.values() if owner["kind"] == "ReplicaSet" and owner["spec"]["replicas"]]
    readiness.pending = min(len(pending), readiness.missing)
    readiness.is_refused = bool(refusals) and len(workload.alive) < readiness.wanted
    # A Deployment has more than one ReplicaSet with replicas only during a rollout.
    readiness.is_rolling_out = len(active_sets) > 1
    gone = workload.gone()
    # If a Pod exists and is not ready, it gives the reason. Otherwise the question is why no replacement was created.
    if not_ready:
        pod = (pending or not_ready)[-1]
        readiness.set_reason(why_not_ready(pod, warnings))
        readiness.keeps_old_pods = rollout_of(cluster.apiserver, pod) is not None
        if pending:
            diagnose = partial(pending_causes, cluster.parts, is_displaced=_has_lost_node(cluster, gone))
            obstacles = ObstacleFinder(diagnose).of(pending[::-1])  # so that the first is that of ``pod``
            readiness.causes = list(obstacles[0].causes)
            readiness.diagnosis = f"{describe_obstacles(obstacles)} {device_cause(pod, cluster.objects)}".strip()
        elif is_held_by_node_name(pod, cluster.objects):
            readiness.set_reason(Reason(f"a new Pod {BYPASSES_SCHEDULER}", NAMED_NODE))
        if readiness.causes and readiness.is_rolling_out:
            readiness.outgrows_old_pods = not _fits_in_place_of_old_pod(cluster, workload, pod)
    elif gone and controller_of(gone[0]) is None:
        readiness.set_reason(Reason("lost for good: it has no controller", NO_CONTROLLER))
    elif not refusals and any(uid_of(pod) in workload.leaving for pod in gone):
        readiness.set_reason(Reason("the old Pod stays on its node, and is not replaced until it is gone", OLD_POD_STAYS))
    else:
        last_event = next(reversed(refusals or events), None)
        readiness.set_reason(with_event("the controller has created no Pod", last_event))
