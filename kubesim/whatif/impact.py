"""Measure the effect of a drain or an outage on Pods, workloads and Services, by following the API server's writes.

After the initial scan, the work is proportional to the number of changes. A *shortage* is a period in which a Service has no ready
endpoint, or a PodDisruptionBudget has too few ready Pods.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from kubesim._core.observe.tally import is_removal
from kubesim.api.conditions import is_true
from kubesim.api.meta import controller_of, is_terminating, key_of, namespace_of, uid_of
from kubesim.apiserver.requests import Request
from kubesim.autoscaler.history import LAUNCHED
from kubesim.autoscaler.summary import as_dict, changes_section
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import is_daemon_or_mirror
from kubesim.kernel.time import SECOND, format_duration
from kubesim.observe.listener import WriteListener
from kubesim.report import Section
from kubesim.report.units import format_count
from kubesim.types import Object
from kubesim.whatif import availability
from kubesim.whatif.pods import is_active, node_of, why_pending, without_preemption, workload_of


@dataclass(kw_only=True)
class Impact:
    """The effects of a disruption. Workloads are ``namespace/Kind/name``; Pods of DaemonSets and mirror Pods are not counted.

    Attributes:
        services: Each Service that lost its last ready endpoint, with the seconds without one; None if it did not recover.
        budgets: Each PodDisruptionBudget that had fewer ready Pods than it demands, with the seconds; None if it did not recover.
        pending: The new Pods without a node, by workload.
        degraded: How many fewer ready Pods each workload has at the end, for any reason.
        refused: The workloads whose replacement Pods are rejected by admission control.
        reasons: The cause for each workload in ``pending`` or ``degraded``.
        moved: The Pods that were replaced on a node: ``workload``, ``pod``, ``from``, ``replacement`` and ``to``.
        lost: Pods without a controller, which nothing creates again.
        lost_data: Deleted Pods that had an emptyDir volume.
        node_changes: What a node autoscaler did: ``seconds``, ``action``, ``node``, ``pool``, ``price``, ``reason`` and more.
    """

    services: dict[str, float | None] = field(default_factory=dict)
    budgets: dict[str, float | None] = field(default_factory=dict)
    pending: dict[str, int] = field(default_factory=dict)
    degraded: dict[str, int] = field(default_factory=dict)
    refused: list[str] = field(default_factory=list)
    reasons: dict[str, str] = field(default_factory=dict)
    moved: list[dict[str, str]] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)
    lost_data: list[str] = field(default_factory=list)
    node_changes: list[Object] = field(default_factory=list)

    def scaling_sentence(self) -> str:
        """Return a sentence with a leading space about the nodes that the autoscaler added, or "" if it added none."""
        count = sum(each["action"] == LAUNCHED for each in self.node_changes)
        return f" The autoscaler adds {format_count(count, 'node')}." if count else ""

    def harm_sections(self) -> Sequence[Section]:
        """Return the report tables that list what went wrong."""
        workloads = [(name, self.pending.get(name, 0), self.degraded.get(name, 0), why) for name, why in self.reasons.items()]
        return [
            Section("Services without a ready endpoint", ("Service", "For"), [(k, downtime(v)) for k, v in self.services.items()]),
            Section("Below their PodDisruptionBudget", ("Budget", "For"), [(k, downtime(v)) for k, v in self.budgets.items()]),
            Section("Workloads that do not recover", ("Workload", "Pending", "Fewer ready", "Why"), workloads),
            Section("Lost for good: Pods without a controller", ("Pod",), [(pod,) for pod in self.lost]),
            changes_section(self.node_changes),
        ]


def downtime(seconds: float | None) -> str:
    """Format a duration for a table. None means that there was no recovery."""
    return "never recovers" if seconds is None else format_duration(max(round(seconds), 1) * SECOND)


class ImpactTracker:
    """Tracks how a cluster's Pods and Services change after the time of construction."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._start_ns = cluster, cluster.kernel.now_ns
        self.services = availability.track_services(cluster)  # measures the shortages of Services
        self._budgets = availability.track_disruption_budgets(cluster)  # measures the shortages of PodDisruptionBudgets
        self._down_nodes = {name for name, agent in cluster.parts.kubelets.nodes.items() if not agent.alive}
        self._initial_pods = {uid_of(pod): pod for pod in cluster.objects("pods") if is_active(pod)}
        self._pods_by_node: defaultdict[str, dict[str, Object]] = defaultdict(dict)  # all current Pods, by node and uid
        for pod in cluster.objects("pods"):
            self._pods_by_node[node_of(pod)][uid_of(pod)] = pod
        self._ready_uids: set[str] = set()
        self._changed_pods: dict[str, Object | None] = {}  # the latest state of each changed Pod by uid; None if it was deleted
        self._warnings: dict[tuple[str, str], str] = {}  # the last warning Event by namespace and name
        self._failed_creators: set[str] = set()  # the uids of controllers that failed to create a Pod
        for uid, pod in self._initial_pods.items():
            self._update_ready(uid, pod)
        self._initially_ready_uids = set(self._ready_uids)
        cluster.apiserver.audit.append(WriteListener(self._on_write, "pods"))

    def mark_nodes_down(self, nodes: Iterable[str]) -> None:
        """Record that nodes have stopped. Their Pods count as gone at once, before the API reflects the failure."""
        for name in nodes:
            if name not in self._down_nodes:
                self._down_nodes.add(name)
                for uid, pod in self._pods_by_node[name].items():
                    self._update_ready(uid, self._changed_pods.setdefault(uid, pod))

    def bound_to(self, nodes: Iterable[str]) -> list[Object]:
        """Return all Pods that are on the nodes now, ordered by their keys."""
        return sorted((pod for name in nodes for pod in self._pods_by_node[name].values()), key=key_of)

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        uid = uid_of(obj)
        if obj["status"].get("phase") == "Succeeded" and not is_terminating(obj):  # a completed Pod is not a loss
            self._initial_pods.pop(uid, None)
        self._changed_pods[uid] = None if is_removal(request, obj, revision) else obj
        self._update_ready(uid, self._changed_pods[uid])
        if self._changed_pods[uid] is None:
            self._pods_by_node[node_of(obj)].pop(uid, None)
        elif node_of(obj):
            self._pods_by_node[node_of(obj)][uid] = obj

    def _is_alive(self, pod: Object) -> bool:
        return is_active(pod) and node_of(pod) not in self._down_nodes

    def _update_ready(self, uid: str, pod: Object | None) -> None:
        is_ready = pod is not None and self._is_alive(pod) and is_true(pod, "Ready")
        if is_ready:
            self._ready_uids.add(uid)
        else:
            self._ready_uids.discard(uid)

    def gone(self) -> list[Object]:
        """Return the initial Pods that no longer run, each as it was when the tracking began."""
        changed = ((self._initial_pods[uid], pod) for uid, pod in self._changed_pods.items() if uid in self._initial_pods)
        return [old for old, pod in changed if pod is None or not self._is_alive(pod)]

    def impact(self) -> Impact:
        """Return the effects so far. The longest interruptions are listed first."""
        impact = Impact(services=self.services.shortages(), budgets=self._budgets.shortages())
        node_changes = self._cluster.autoscaler.history.changes if self._cluster.autoscaler else ()
        impact.node_changes = [as_dict(change, self._start_ns) for change in node_changes if change.time_ns >= self._start_ns]
        self._read_events()
        gone: defaultdict[str, list[Object]] = defaultdict(list)  # by workload: the initial Pods that no longer run
        new: defaultdict[str, list[Object]] = defaultdict(list)  # by workload: the Pods that were created since
        for uid, pod in self._changed_pods.items():
            old = self._initial_pods.get(uid)
            is_alive = pod is not None and self._is_alive(pod)
            if old is not None and not is_alive and not is_daemon_or_mirror(old):
                gone[workload_of(self._cluster, old)].append(old)
            elif old is None and pod is not None and is_alive and not is_daemon_or_mirror(pod):
                new[workload_of(self._cluster, pod)].append(pod)
        for workload in sorted(gone.keys() | new.keys()):
            self._add_workload(impact, workload, sorted(gone[workload], key=key_of), sorted(new[workload], key=key_of))
        return impact

    def _read_events(self) -> None:
        events = (each for each in self._cluster.objects("events") if each.get("type") == "Warning")
        for event in sorted(events, key=lambda each: int(each["metadata"]["resourceVersion"])):
            involved = event.get("involvedObject", {})
            self._warnings[namespace_of(event), involved.get("name", "")] = event.get("message", "")
            if event.get("reason") == "FailedCreate":
                self._failed_creators.add(involved.get("uid", ""))

    def _add_workload(self, impact: Impact, workload: str, gone: list[Object], new: list[Object]) -> None:
        """Add one workload's effects to ``impact``, given its Pods that no longer run (``gone``) and its ``new`` Pods."""
        impact.lost_data += [key_of(pod) for pod in gone if any("emptyDir" in volume for volume in pod["spec"].get("volumes", ()))]
        if gone and controller_of(gone[0]) is None:
            impact.lost.append(key_of(gone[0]))
            return
        placed = [pod for pod in new if node_of(pod)]
        waiting = [pod for pod in new if not node_of(pod)]
        placed_keys = set(map(key_of, placed))
        # Pair each old Pod with a replacement. Those whose name is in use again, as in a StatefulSet, are paired first.
        for old, pod in zip(sorted(gone, key=lambda old: key_of(old) not in placed_keys), placed):
            move = {"pod": key_of(old), "from": node_of(old), "replacement": key_of(pod), "to": node_of(pod)}
            impact.moved.append({"workload": workload, **move})
        ready_lost = sum(uid_of(pod) in self._initially_ready_uids for pod in gone)
        missing = ready_lost - sum(uid_of(pod) in self._ready_uids for pod in new)
        if missing > 0 and not self._has_completed(gone[0]):
            impact.degraded[workload] = missing
            is_refused = len(new) < len(gone) and (controller_of(gone[0]) or {})["uid"] in self._failed_creators
            impact.reasons[workload] = self._why_degraded(gone, placed, is_refused)
            if is_refused:
                impact.refused.append(workload)
        if waiting:
            impact.pending[workload] = len(waiting)
            impact.reasons[workload] = without_preemption(why_pending(waiting[0]))  # the scheduler's message, minus its part on preemption

    def _has_completed(self, pod: Object) -> bool:
        """Whether the Pod belongs to a Job that is complete."""
        owner = controller_of(pod) or {}
        job = self._cluster.apiserver.peek("jobs.batch", namespace_of(pod), owner["name"]) if owner["kind"] == "Job" else None
        return job is not None and is_true(job, "Complete")

    def _why_degraded(self, gone: list[Object], placed: list[Object], is_refused: bool) -> str:
        unready = [pod for pod in placed if uid_of(pod) not in self._ready_uids]
        if not unready and not is_refused and any(self._changed_pods[uid_of(pod)] is not None for pod in gone):
            return "the old Pod stays on its node, and is not replaced until it is gone"
        involved = unready[0]["metadata"] if unready else controller_of(gone[0]) or {}
        message = self._warnings.get((namespace_of(gone[0]), involved["name"]))
        what = "the replacement does not become ready" if unready else "the controller has created no replacement"
        return f"{what}: {message}" if message else what
