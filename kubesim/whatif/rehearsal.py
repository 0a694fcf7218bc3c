"""Play the two *steps* of ``whatif.preflight`` on a simulated cluster: a rolling upgrade of the nodes, and then a rollout of each workload.

A ``Comparison`` counts each workload's ready Pods during a step. Whatever goes wrong becomes a ``Finding``, and ``remedies.py`` names the
field that would avoid it. The two together are an ``Advice``.

A *batch* is the nodes that are drained together. ``Outsiders`` are the webhooks and controllers of the real cluster that are not simulated,
but could affect the result. A *budget* is a PodDisruptionBudget.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from kubesim.api.documents import value_at
from kubesim.api.errors import ApiError
from kubesim.api.meta import name_of, namespace_of
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import budgets_of
from kubesim.kernel.time import SECOND
from kubesim.types import Object
from kubesim.whatif import remedies
from kubesim.whatif.comparison import Comparison, Readiness
from kubesim.whatif.demand import workload_key
from kubesim.whatif.findings import Finding, downtime, severity, shortfalls
from kubesim.whatif.isolation import Progress, run_until_idle
from kubesim.whatif.outsiders import Outsiders
from kubesim.whatif.pods import kind_of, node_of
from kubesim.whatif.remedies import Remedy
from kubesim.whatif.upgrades import STALL_TIMEOUT_NS, Batch, Upgrade, upgrade_batches

APPLY = "apply"  # the step of the findings that arise before the rehearsal, when the manifests are applied
UPGRADE = "upgrade"
ROLLOUT = "rollout"
BRIEF_SECONDS = 60  # a single replica that is away for less than this is only a minor finding
QUORUM_SIZE_MIN = 3  # a smaller workload is not taken for a quorum
RESTARTED = "kubesim.dev/restarted"  # the annotation whose change starts a rollout
ROLLED_OUT = ("deployments.apps", "statefulsets.apps", "daemonsets.apps")


@dataclass(kw_only=True)
class Advice(Finding):
    """A finding of ``preflight``, with what to change.

    Attributes:
        id: ``kind:object``, by which it can be accepted.
        object: The object to change: ``namespace/Kind/name``, or ``Kind/name`` outside the namespaces.
        field: Its field.
        hint: How to change that.
        others: Further workloads that the same change would help.
        accepted: Whether the user has accepted it.
        is_new: Whether it occurs with the target version only.
    """

    others: list[str] = field(default_factory=list)
    id: str
    object: str
    field: str
    hint: str
    accepted: bool = False
    is_new: bool = False


def advise(finding: Finding, remedy: Remedy, step: str) -> Advice:
    """Return a finding with its remedy."""
    return Advice(**vars(finding) | {"step": step}, id=f"{finding.kind}:{remedy.object}", **remedy._asdict())


class Rehearsal:
    """Plays the steps on a cluster, and keeps the worst finding of each workload in each step.

    Attributes:
        rollout_count: How many rollouts were played.
        skipped: The workloads that have no rollout: those that are paused, update on deletion, lack Pods already, or cannot be patched.
    """

    def __init__(self, cluster: Cluster, outsiders: Outsiders, show: Progress) -> None:
        self._cluster = cluster
        self._outsiders = outsiders
        self._show = show
        self._comparison = Comparison(cluster)
        self._worst: dict[tuple[str, str], Advice] = {}  # by step and workload
        self.rollout_count = 0
        self.skipped: list[str] = []

    @property
    def findings(self) -> list[Advice]:
        """The findings so far."""
        return list(self._worst.values())

    def _add(self, step: str, finding: Finding, remedy: Remedy) -> None:
        """Keep a finding, unless its workload already has one in this step that is at least as bad."""
        known = self._worst.get((step, finding.subject))
        if known is None or severity(finding) < severity(known):
            self._worst[step, finding.subject] = advise(finding, remedy, step)

    def upgrade(self, names: list[str], surge: int, timeout_ns: int) -> None:
        """Upgrade the nodes. A blocked Pod is noted and then deleted, as providers do after a while, so that the later nodes are tried."""
        # Each batch is yielded after its drain. Its nodes are removed or uncordoned only when this loop asks for the next one.
        for batch in upgrade_batches(self._cluster, self._comparison, names, Upgrade(surge), self._show):
            self._note_obstacles(batch)
            self._note_slow_nodes(batch, timeout_ns)
            for key in batch.drained.blocked:
                with suppress(ApiError):
                    self._cluster.delete("Pod", name_of(batch.pods[key]), namespace_of(batch.pods[key]))
        run_until_idle(self._cluster, STALL_TIMEOUT_NS)
        self._note_unavailable(UPGRADE, self._comparison.result())

    def _note_obstacles(self, batch: Batch) -> None:
        """Add a finding for each Pod that kept a node from being emptied: it was not evicted, stayed terminating, or came back."""
        workload_of = self._comparison.name_of
        for key, budgets in batch.drained.blocked.items():
            self._note_blocked(key, batch.pods[key], budgets)
        for key in batch.drained.terminating:
            pod = batch.pods[key]
            message = f"{key} stays terminating, so the drain of {node_of(pod)} never ends"
            self._add(UPGRADE, Finding("terminating", workload_of(pod), message), remedies.for_terminating(pod))
        for pod in batch.returned:
            finding = Finding("returned", workload_of(pod), f"a new Pod comes back to {node_of(pod)} while that is drained")
            self._add(UPGRADE, finding, remedies.for_returned(finding.subject, pod))

    def _note_blocked(self, key: str, pod: Object, budgets: list[str]) -> None:
        """Add the finding for a Pod that was not evicted. Its cause: a webhook that is down, a missing replacement, or a strict budget."""
        workload = self._comparison.name_of(pod)
        readiness = self._comparison.result(workload)[workload]
        webhook = self._outsiders.blocking(key)
        blockers = webhook.name if webhook else f"the budget {' with '.join(budgets)}"
        message = f"{blockers} blocks the drain of {node_of(pod)}"
        if webhook:
            remedy = remedies.for_failing_webhook(self._outsiders.configurations[webhook.hook["name"]])
        elif readiness.missing:  # the budget rightly waits for a replacement
            message += f", since {readiness.reason}"
            remedy = remedies.for_missing_pods(workload, readiness, self._outsiders.configurations)
        else:
            self._outsiders.note_blocked(pod, budgets)
            remedy = remedies.for_refused_eviction(workload, pod, budgets_of(self._cluster, pod))
        self._add(UPGRADE, Finding("blocked", workload, message), remedy)

    def _note_slow_nodes(self, batch: Batch, timeout_ns: int) -> None:
        """Add a finding for each node whose drain took too long. The last Pod to leave the node gets the blame."""
        for node, seconds in batch.slow_nodes(timeout_ns).items():
            pod = self._comparison.last_to_leave[node]
            finding = Finding("slow", self._comparison.name_of(pod), f"the drain of {node} takes {downtime(seconds)}", seconds)
            is_slow_to_stop = pod["spec"]["terminationGracePeriodSeconds"] * SECOND >= timeout_ns
            self._add(UPGRADE, finding, remedies.for_slow_drain(finding.subject, budgets_of(self._cluster, pod), is_slow_to_stop))

    def roll_out(self) -> None:
        """Restart each workload in turn, as ``kubectl rollout restart`` does. A rollout that is stuck is undone before the next."""
        workloads = [obj for resource in ROLLED_OUT for obj in self._cluster.objects(resource) if obj["spec"].get("replicas") != 0]
        self._comparison.start_over()
        for number, obj in enumerate(workloads, 1):
            name = workload_key(obj)
            self._show(f"rollout {number:,} of {len(workloads):,}: {name}")
            is_manual = obj["spec"].get("paused") or value_at(obj, "spec.updateStrategy.type") == "OnDelete"
            lacks_pods = self._comparison.workloads[name].initially_absent  # how many of its wanted Pods have no node
            if is_manual or lacks_pods or not self._restart(obj, annotation="true"):
                self.skipped.append(name)
                continue
            self.rollout_count += 1
            readiness = self._comparison.result()
            self._note_unavailable(ROLLOUT, readiness)
            if readiness[name].missing:
                self._restart(obj, annotation=None)  # undo the stuck rollout
            self._comparison.start_over(changed_only=True)  # so that the next rollout is not blamed for the effects of this one

    def _restart(self, workload: Object, annotation: str | None) -> bool:
        """Set or remove the annotation of the template, and wait. Return False if the request fails, as it does if a webhook is down."""
        body = {"spec": {"template": {"metadata": {"annotations": {RESTARTED: annotation}}}}}
        try:
            self._cluster.patch(workload["kind"], name_of(workload), body, namespace_of(workload), "merge")
        except ApiError:
            return False
        run_until_idle(self._cluster, STALL_TIMEOUT_NS)
        return True

    def _note_unavailable(self, step: str, readiness: dict[str, Readiness]) -> None:
        """Add the workloads that lack Pods at the end of a step, and those that were down during it."""
        in_rollout = step == ROLLOUT
        for finding in shortfalls(readiness):
            name = finding.subject
            if in_rollout and readiness[name].after >= readiness[name].before:
                # The old Pods still serve, so nothing is lost but the rollout.
                finding.kind = "rollout"
            remedy = remedies.for_missing_pods(name, readiness[name], self._outsiders.configurations, in_rollout)
            self._add(step, finding, remedy)
        for name, each in readiness.items():
            workload = self._comparison.workloads[name]
            if each.missing or not workload.is_service:
                continue
            for finding in _interruptions(name, each):
                # Any one of the workload's Pods serves to find its budgets.
                budgets = budgets_of(self._cluster, next(iter(workload.initial.values())))
                self._add(step, finding, remedies.for_interruption(name, each, budgets, in_rollout))


def _interruptions(name: str, readiness: Readiness) -> Iterator[Finding]:
    """Yield a finding if a workload was down for a while before it recovered.

    A workload of three or more Pods that are not interchangeable, such as a StatefulSet, is assumed to need a majority of them.
    """
    is_quorum = kind_of(name) not in ("Deployment", "ReplicaSet") and readiness.before >= QUORUM_SIZE_MIN
    if is_quorum and readiness.minority_seconds:
        message = f"without a majority for {downtime(readiness.minority_seconds)}, down to {readiness.least} of {readiness.before} Pods"
        yield Finding("quorum", name, message, readiness.minority_seconds)
    elif readiness.down_seconds:
        is_brief = readiness.before == 1 and readiness.down_seconds < BRIEF_SECONDS
        yield Finding("brief" if is_brief else "down", name, f"no ready Pod for {downtime(readiness.down_seconds)}", readiness.down_seconds)
