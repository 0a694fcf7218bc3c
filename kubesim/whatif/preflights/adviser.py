"""Turn what goes wrong in the steps of ``whatif.preflight`` into findings, each with its remedy from ``remedies.py``."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial

from kubesim.api.meta import key_of, phase_of, uid_of
from kubesim.api.reading.documents import value_at
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.reports.inspection import pending_causes
from kubesim.kernel.time import SECOND
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object
from kubesim.whatif.comparison import Comparison, Readiness
from kubesim.whatif.demand import Minimum
from kubesim.whatif.findings import Finding, downtime, kept_by, severity, shortfalls
from kubesim.whatif.outsiders import Outsiders
from kubesim.whatif.pods import Reason, is_movable, kind_of, node_of, seconds_pending, single_node_claims
from kubesim.whatif.preflights import remedies
from kubesim.whatif.preflights.advice import ACCEPT_SINGLES, BRIEF_SECONDS, OUTAGE, ROLLOUT, STOP_FIRST, UPGRADE, Advice, advise
from kubesim.whatif.preflights.budgets import Budgets
from kubesim.whatif.preflights.job_pods import needs_scale
from kubesim.whatif.preflights.remedies import Remedy, Selection, Traits
from kubesim.whatif.preflights.room import has_room_for
from kubesim.whatif.preflights.shared_claims import shared_claim_remedy
from kubesim.whatif.upgrades import Batch

QUORUM_SIZE_MIN = 3  # a smaller workload is not taken for a quorum


class Adviser:
    """Keeps the worst finding of each workload in each step. ``packed`` are the workloads that were given their worst placement."""

    def __init__(
        self,
        cluster: Cluster,
        comparison: Comparison,
        outsiders: Outsiders,
        budgets: Budgets,
        packed: Collection[str],
        minimums: Mapping[str, Minimum],
    ) -> None:
        self._cluster = cluster
        self._comparison = comparison
        self._outsiders = outsiders
        self._packed = packed
        self._worst: dict[tuple[str, str], Advice] = {}  # by step and workload
        self._minimums = minimums
        self.budgets = budgets

    @property
    def findings(self) -> list[Advice]:
        """The findings so far."""
        return list(self._worst.values())

    def add(self, advice: Advice) -> None:
        """Keep a finding, unless its workload already has one in this step that is at least as bad."""
        if advice.step == OUTAGE and (remedy := self._for_lost_node(advice.subject)):
            advice = replace(advice, id=f"{advice.kind}:{remedy.object}", **remedy._asdict())
        known = self._worst.get((advice.step, advice.subject))
        if known is None or severity(advice) < severity(known):
            self._worst[advice.step, advice.subject] = advice
        elif (known.kind, advice.kind) == ("blocked", "single"):  # the user should know what fails next
            known.hint += f"; a single replica is then unavailable for {downtime(advice.seconds)}, which {ACCEPT_SINGLES} covers"

    def _for_lost_node(self, workload: str) -> Remedy | None:
        lost_pods = self._comparison.workloads[workload].gone()
        if not lost_pods:
            return None
        lost = lost_pods[0]
        replacement = {**lost, "spec": {**lost["spec"], "nodeName": ""}}
        diagnose = partial(pending_causes, self._cluster.parts, replacement, is_displaced=True)
        return remedies.for_lost_node(workload, self._readiness(workload), node_of(lost), diagnose)

    def _readiness(self, workload: str) -> Readiness:
        return self._comparison.result(workload)[workload]

    def note_selected_jobs(self, nodes: Collection[str]) -> None:
        """Add a finding for each workload on these nodes whose budget fails on the Pods of Jobs, or is met only while those run."""
        for budget in self.budgets.with_jobs():
            jobs = list_briefly(self.budgets.jobs_of(budget))
            replicas = self.budgets.replicas_of(budget)
            if jobs and needs_scale(budget):
                cause = f"it also selects the Pods of {jobs}, and a Job has no scale"
            elif jobs and len(replicas) <= budget["spec"].get("minAvailable", 0):
                cause = f"the Pods of {jobs} count as available only while they run"
            else:
                continue
            evicted = [pod for pod in replicas if node_of(pod) in nodes and is_movable(pod) and phase_of(pod) == "Running"]
            pod_by_workload = {self._comparison.name_of(pod): pod for pod in evicted}
            for workload, pod in pod_by_workload.items():
                finding = Finding("blocked", workload, f"the budget {key_of(budget)} refuses every eviction: {cause}")
                self._note(finding, self._for_refused_eviction(workload, pod))

    def note_obstacles(self, batch: Batch) -> None:
        """Add a finding for each Pod that kept a node from being emptied: it was not evicted, stayed terminating, or came back."""
        workload_of = self._comparison.name_of
        for key, budgets in batch.drained.blocked.items():
            self._note_blocked(key, batch.pods[key], budgets)
        for key in batch.drained.terminating:
            pod = batch.pods[key]
            cause = kept_by(batch.drained.finalizers.get(key, ()))
            message = f"{key} stays terminating{cause}, so the drain of {node_of(pod)} never ends"
            self._note(Finding("terminating", workload_of(pod), message), remedies.for_terminating(pod))
        for pod in batch.returned:
            finding = Finding("returned", workload_of(pod), f"a new Pod comes back to {node_of(pod)} while that is drained")
            self._note(finding, remedies.for_returned(finding.subject, pod))

    def _note(self, finding: Finding, remedy: Remedy) -> None:
        self.add(advise(finding, remedy, UPGRADE))

    def _note_blocked(self, key: str, pod: Object, budgets: list[str]) -> None:
        """Add the finding for a Pod that stays. The cause is a webhook that is down, a missing replacement, or a strict budget."""
        workload = self._comparison.name_of(pod)
        readiness = self._readiness(workload)
        webhook = self._outsiders.blocking(key)
        blockers = webhook.name if webhook else f"the budget {' with '.join(budgets)}"
        reason = Reason(f"{blockers} blocks the drain of {node_of(pod)}")
        if webhook:
            remedy = remedies.for_failing_webhook(self._outsiders.configurations[webhook.hook["name"]])
        elif readiness.missing:  # the budget rightly waits for a replacement
            reason = readiness.why.after(reason.text, ", since ")
            remedy = self._for_missing_pods(workload, readiness)
        else:
            self._outsiders.note_blocked(pod, budgets)
            remedy = self._for_refused_eviction(workload, pod)
        self._note(Finding("blocked", workload, reason.text, diagnosis=readiness.diagnosis, quote=reason.quote), remedy)

    def _for_missing_pods(self, workload: str, readiness: Readiness, in_rollout: bool = False) -> Remedy:
        named_nodes = self._comparison.workloads[workload].named_nodes
        if any(self._cluster.apiserver.peek("nodes", "", name) is None for name in named_nodes):
            return remedies.for_named_node(workload)
        if remedy := shared_claim_remedy(self._cluster, workload, readiness):
            return remedy
        return remedies.for_missing_pods(workload, readiness, self._outsiders.configurations, in_rollout, self._minimums.get(workload))

    def _for_refused_eviction(self, workload: str, pod: Object) -> Remedy:
        # The advice is about the last budget. Only one that selects other Pods too can be narrowed, and still protect some.
        budgets = sorted(self.budgets.selecting([pod]), key=self.budgets.breadth_of)
        selection = remedies.NO_JOBS
        if budgets and (jobs := self.budgets.jobs_of(budgets[-1])):
            selection = Selection(len(self.budgets.replicas_of(budgets[-1])), jobs)
        return remedies.for_refused_eviction(workload, pod, budgets, self._traits(workload), selection)

    def note_slow_pods(self, batch: Batch, started_ns: int, timeout_ns: int) -> None:
        """Add a finding for each evicted Pod that left its node later than the timeout after the drain had started."""
        for key in batch.drained.evicted:
            pod = batch.pods[key]
            took_ns = self._comparison.left_ns.get(uid_of(pod), started_ns) - started_ns
            if took_ns <= timeout_ns:
                continue
            seconds = round(took_ns / SECOND, 3)
            finding = Finding("slow", self._comparison.name_of(pod), f"the drain of {node_of(pod)} takes {downtime(seconds)}", seconds)
            finding.message += self._if_colocated(finding.subject)
            is_slow_to_stop = pod["spec"]["terminationGracePeriodSeconds"] * SECOND >= timeout_ns
            self._note(finding, remedies.for_slow_drain(finding.subject, self.budgets.selecting([pod]), is_slow_to_stop))

    def note_unavailable(self, step: str, readiness: dict[str, Readiness]) -> None:
        """Add the workloads that lack Pods at the end of a step, and those that were down during it."""
        in_rollout = step == ROLLOUT
        for finding in shortfalls(readiness):
            name = finding.subject
            if in_rollout and finding.kind != "rollout" and readiness[name].after >= readiness[name].before:
                # The old Pods still serve, so nothing is lost but the rollout.
                finding.kind = "rollout"
                finding.message = f"its rollout is stuck with {finding.message}"
            remedy = self._for_missing_pods(name, readiness[name], in_rollout)
            self.add(advise(finding, remedy, step))
        for name, each in readiness.items():
            if not each.missing and self._comparison.workloads[name].is_service:
                self._note_interruption(step, name, each)

    def _note_interruption(self, step: str, name: str, readiness: Readiness) -> None:
        workload = self._comparison.workloads[name]
        finding = _interruption(name, readiness, workload.new())
        if finding is None:
            return
        if step == ROLLOUT and readiness.before == 1 and self._could_surge(name):
            finding.kind = STOP_FIRST
            finding.message = f"each rollout stops its only Pod first, which leaves {finding.message}"
            self.add(advise(finding, remedies.for_stop_first(name, self._traits(name)), step))
            return
        budgets = self.budgets.selecting(workload.initial.values())
        if step == UPGRADE and (condition := self._if_colocated(name)):
            finding.message += condition
            finding.kind = finding.kind if budgets else "colocated"
        remedy = remedies.for_interruption(name, readiness, budgets, self._traits(name), in_rollout=step == ROLLOUT)
        if not budgets and remedy.object in self.budgets.names:
            remedy = Remedy(remedy.object, "spec.selector", f"correct it, since it matches no Pod of {name}")
        self.add(advise(finding, remedy, step))

    def _could_surge(self, name: str) -> bool:
        """Whether a second Pod of a Deployment could start beside its only one. If not, stopping that first is the right strategy."""
        pods = list(self._comparison.workloads[name].alive.values())
        return kind_of(name) == "Deployment" and len(pods) == 1 and has_room_for(self._cluster, pods[0], 1)

    def _if_colocated(self, name: str) -> str:
        """Return the end of a message for a workload whose replicas were packed onto a node, or else the empty string."""
        pods = list(self._comparison.workloads[name].initial.values())
        most = max(Counter(map(node_of, pods)).values(), default=0)
        if name not in self._packed or most < 2:
            return ""
        text = f" if {most:,} replicas share a node, which no required rule prevents"
        if value_at(pods[0], "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution"):
            text += ": its anti-affinity does not select its own Pods, or the node lacks the topologyKey"
        return text

    def _traits(self, name: str) -> Traits:
        workload = self._comparison.workloads[name]
        is_interchangeable = kind_of(name) in remedies.INTERCHANGEABLE
        has_volume = any(single_node_claims(self._cluster, pod) for pod in workload.initial.values())
        is_recreated = any(value_at(owner, "spec.strategy.type") == "Recreate" for owner in workload.owners.values())
        minimum = self._minimums.get(name)  # a workload with an autoscaler is meant to have several replicas
        runs_alone = len(workload.initial) == 1 and (is_recreated or not is_interchangeable)
        jobs = sorted({job for owner in workload.owners.values() for job in self.budgets.jobs_beside(owner)})
        replicas = max((value_at(owner, "spec.replicas") or 1 for owner in workload.owners.values()), default=1)
        return Traits(is_interchangeable and has_volume, runs_alone and not minimum, minimum, jobs, replicas)


def _interruption(name: str, readiness: Readiness, replacements: Iterable[Object] = ()) -> Finding | None:
    """Return a finding if a workload was down for a while before it recovered.

    A workload of three or more Pods that are not interchangeable, such as a StatefulSet, is assumed to need a majority of them.
    """
    is_quorum = kind_of(name) not in remedies.INTERCHANGEABLE and readiness.before >= QUORUM_SIZE_MIN
    if is_quorum and readiness.minority_seconds:
        message = f"without a majority for {downtime(readiness.minority_seconds)}, down to {readiness.least} of {readiness.before} Pods"
        return Finding("quorum", name, message, readiness.minority_seconds)
    if readiness.down_seconds:
        kind = _kind_for_single_replica(readiness, replacements) if readiness.before == 1 else "down"
        return Finding(kind, name, f"no ready Pod for {downtime(readiness.down_seconds)}", readiness.down_seconds)
    return None


def _kind_for_single_replica(readiness: Readiness, replacements: Iterable[Object]) -> str:
    if readiness.down_seconds < BRIEF_SECONDS:
        return "brief"
    has_waited_for_node = any(seconds_pending(pod) >= BRIEF_SECONDS for pod in replacements)
    return "down" if has_waited_for_node else "single"
