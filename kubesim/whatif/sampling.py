"""Find the workloads that ``whatif.preflight`` need not follow through the whole upgrade.

Whether a replacement is admitted and starts depends on its workload, and not on its node. So it is enough to evict one *sample* of each
workload: its Pods in the batch of nodes that has most of them. All samples are evicted at once, on a further copy of the cluster.

A sample stands only for a *plain* workload, whose Pods are alike, ready and independent of other workloads. That is *cleared* if its sample
is back before the next batch would be drained, and nothing is found but a single replica that is away for one start.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import numpy as np

from kubesim.api import quantity
from kubesim.api.documents import value_at
from kubesim.api.meta import key_of, labels_of, namespace_of
from kubesim.api.resizes import effective_pod_spec
from kubesim.api.resources import pod_requests
from kubesim.apiserver.quota import usage_of
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import empty_nodes
from kubesim.controllers.volume import claims_of_pod
from kubesim.scheduler import PodInfo
from kubesim.types import Object
from kubesim.whatif.advice import SINGLE_REPLICA_KINDS, UPGRADE, Advice
from kubesim.whatif.adviser import Adviser
from kubesim.whatif.comparison import Comparison, TrackedWorkload
from kubesim.whatif.isolation import run_until_idle
from kubesim.whatif.outsiders import Outsiders
from kubesim.whatif.pods import PLACEMENT_FIELDS, has_scheduler, is_movable, node_of, owner_uid, seconds_pending, tolerates_cordon
from kubesim.whatif.steering import Steering
from kubesim.whatif.upgrades import NODE_TIME_NS, STALL_TIMEOUT_NS

Samples = dict[str, list[Object]]  # by workload


class Outcome(NamedTuple):
    """What the copy of the cluster sends back: the cleared workloads with their findings, and the notes of its ``Outsiders``."""

    cleared: set[str]
    findings: list[Advice]
    unchecked: dict[str, str]
    with_new_pods: set[str]


class Sampler(NamedTuple):
    """Evicts the samples, with the parts of a rehearsal that has not begun."""

    cluster: Cluster
    comparison: Comparison
    outsiders: Outsiders
    adviser: Adviser
    steering: Steering

    def clear_workloads(self, batches: Iterable[Sequence[str]], timeout_ns: int) -> set[str]:
        """Return the cleared workloads. Their findings go to the adviser, and their conditions to the outsiders."""
        samples = self._within_quotas(self._samples(batches))
        outcome = self.cluster.branch(lambda copy: self._evict(samples, timeout_ns))
        for finding in outcome.findings:
            self.adviser.add(finding)
        self.outsiders.unchecked |= outcome.unchecked
        self.outsiders.with_new_pods |= outcome.with_new_pods
        return outcome.cleared

    def _samples(self, batches: Iterable[Sequence[str]]) -> Samples:
        largest: Samples = {}
        for batch in batches:
            groups = defaultdict(list)
            for pod in filter(is_movable, self.comparison.bound_to(batch)):
                groups[self.comparison.name_of(pod)].append(pod)
            largest |= {name: pods for name, pods in groups.items() if len(pods) > len(largest.get(name, ()))}
        return {name: pods for name, pods in largest.items() if self._is_plain(self.comparison.workloads[name])}

    def _is_plain(self, workload: TrackedWorkload) -> bool:
        pods = workload.alive.values()
        if not (workload.is_service and workload.is_whole) or self.outsiders.serves_webhook(pods):
            return False
        revisions = {(owner_uid(pod), labels_of(pod).get("controller-revision-hash")) for pod in pods}
        names_node = any(value_at(owner, "spec.template.spec.nodeName") for owner in workload.owners.values())
        shares_budget = any(value_at(budget, "status.expectedPods") != len(pods) for budget in self.adviser.budgets_of(pods))
        return len(revisions) == 1 and not names_node and not shares_budget and all(map(self._is_plain_pod, pods))

    def _is_plain_pod(self, pod: Object) -> bool:
        spec = pod["spec"]
        if pod["metadata"].get("finalizers") or tolerates_cordon(pod) or not has_scheduler(self.cluster, pod):
            return False
        generates_claims = "resourceClaims" in spec or any("ephemeral" in volume for volume in spec.get("volumes", ()))
        needs_others = "schedulingGroup" in spec or value_at(spec, "affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution")
        return not (generates_claims or needs_others or self.steering.is_claim_shared(pod))

    def _within_quotas(self, samples: Samples) -> Samples:
        """Drop the samples of the namespaces in which they would compete for a quota."""
        by_namespace: defaultdict[str, list[Object]] = defaultdict(list)
        for pods in samples.values():
            by_namespace[namespace_of(pods[0])] += pods
        roomy = {namespace for namespace, pods in by_namespace.items() if fits_quotas(self.cluster, namespace, pods)}
        return {name: pods for name, pods in samples.items() if namespace_of(pods[0]) in roomy}

    def _evict(self, samples: Samples, timeout_ns: int) -> Outcome:
        pods = [pod for sample in samples.values() for pod in sample]
        nodes = sorted(set(map(node_of, pods)))
        self._move_volumes(pods)
        drained = empty_nodes(self.cluster, nodes, min(timeout_ns, NODE_TIME_NS), together=True, bound=pods)
        run_until_idle(self.cluster, STALL_TIMEOUT_NS)
        self.adviser.note_unavailable(UPGRADE, self.comparison.result())
        late = {*drained.blocked, *drained.terminating}
        doubtful = {self.comparison.name_of(pod) for pod in pods if key_of(pod) in late}
        doubtful |= {each.subject for each in self.adviser.findings if each.kind not in SINGLE_REPLICA_KINDS}
        cleared = {name for name in samples.keys() - doubtful if _is_replaced_alike(self.comparison.workloads[name], samples[name])}
        findings = [each for each in self.adviser.findings if each.subject in cleared]
        return Outcome(cleared, findings, self.outsiders.unchecked, self.outsiders.with_new_pods)

    def _move_volumes(self, pods: list[Object]) -> None:
        """Send the replacement of each Pod with a volume to another node, as a drain does. The scheduler places the others."""
        engine = self.cluster.parts.scheduler.engine
        old_rows = {claims_of_pod(pod): engine.row_of(node_of(pod)) for pod in pods if claims_of_pod(pod)}

        def next_node(info: PodInfo) -> str | None:
            old_row = old_rows.get(claims_of_pod(info.obj))
            if old_row is None:
                return None
            rows = np.flatnonzero(engine.filters.feasible_N(info))
            if not len(rows):
                return None
            following = np.searchsorted(rows, old_row, side="right") % len(rows)
            return engine.node_name_at(int(rows[following]))

        self.cluster.parts.scheduler.use_chosen_nodes(next_node)


def _is_replaced_alike(workload: TrackedWorkload, sample: list[Object]) -> bool:
    """Whether exactly the sample was replaced, in time, and by Pods that need what the old ones need."""
    new = workload.new()
    if len(new) != len(sample) or not workload.is_whole:
        return False
    if len(workload.initial) == 1:  # its time is reported, so it must be that of a move to a fresh node
        has_kept_volume = bool(claims_of_pod(new[0])) and node_of(new[0]) == node_of(sample[0])
        is_in_time = seconds_pending(new[0]) <= 1 and not has_kept_volume
    else:
        started_ns, _ = workload.history[0]
        recovered_ns, _ = workload.history[-1]
        is_in_time = recovered_ns - started_ns < NODE_TIME_NS
    needs = _needs(new[0])
    has_tolerations = all(each in new[0]["spec"].get("tolerations", ()) for each in sample[0]["spec"].get("tolerations", ()))
    return is_in_time and has_tolerations and all(_needs(pod) == needs for pod in workload.initial.values())


def _needs(pod: Object) -> list[object]:
    return [pod_requests(effective_pod_spec(pod)), *map(pod["spec"].get, PLACEMENT_FIELDS)]


def fits_quotas(cluster: Cluster, namespace: str, pods: Iterable[Object]) -> bool:
    """Whether every ResourceQuota of a namespace has room for a copy of each Pod, whatever its scopes."""
    quotas = list(cluster.apiserver.peek_all("resourcequotas", namespace))
    if not quotas:
        return True
    needed: Counter[str] = Counter()
    for pod in pods:
        for resource, amount in usage_of("pods", pod, cluster.kernel.now_ns).items():
            needed[resource] += quantity.milli_value(amount)
    for quota in quotas:
        used = value_at(quota, "status.used") or {}
        for resource, limit in (value_at(quota, "spec.hard") or {}).items():
            if needed[resource] + quantity.milli_value(used.get(resource, "0")) > quantity.milli_value(limit):
                return False
    return True
