"""Say which object and field to change for each finding of ``whatif.preflight``.

There is one function ``for_*`` for each kind of finding. A Pod that fits no node has a diagnosis, which names the field and the hint.
Admission and the kubelet leave only a message, which is looked up in ``MESSAGES``.

A workload is named ``namespace/Kind/name``. Its ``Readiness`` has the ``reason`` why Pods are missing, how many of them are ``pending``
without a node, and how many were ready ``before`` the experiment. A *budget* is a PodDisruptionBudget.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from kubesim._base.spelling import spell_option
from kubesim.api.conditions import is_true
from kubesim.api.meta import name_of
from kubesim.api.quantity import scaled_value
from kubesim.observe.waits.claims import NODE_NAME_HINT
from kubesim.scheduler.pending import (
    AT_ANY_SIZE,
    RESOURCES,
    UNAVAILABLE_MEANWHILE,
    PendingCause,
    blocking_first,
    describe,
    strategy_hint,
)
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object
from kubesim.whatif.comparison import Readiness
from kubesim.whatif.demand import SCALABLE_KINDS, Minimum, workload_key
from kubesim.whatif.pods import (
    ABSENT_SCHEDULER,
    CORDON,
    FAILING_IMAGE,
    NAMED_NODE,
    NO_CONTROLLER,
    OLD_POD_STAYS,
    kind_of,
    node_of,
    tolerates_cordon,
)
from kubesim.whatif.preflights.job_pods import needs_scale

INTERCHANGEABLE = ("Deployment", "ReplicaSet", "ReplicationController", "Rollout")  # the kinds whose Pods have no identity
WITHOUT_JOBS = "{key: job-name, operator: DoesNotExist}"  # the expression with which a selector leaves out the Pods of Jobs
MULTI_ATTACH = "Multi-Attach"  # in the Event of a Pod whose volume another node has
TEMPLATE_PATHS = {"Pod": "", "CronJob": "spec.jobTemplate.spec.template."}  # of the kinds that do not have it in "spec.template."


class Remedy(NamedTuple):
    """What to change. ``object`` is ``namespace/Kind/name``, or ``Kind/name`` outside the namespaces."""

    object: str
    field: str
    hint: str


class Traits(NamedTuple):
    """What rules out the usual remedies for a workload.

    Attributes:
        shares_volume: All its Pods name one volume that only a single node can use.
        runs_alone: It has one Pod, with an identity or the strategy Recreate. A second may split or corrupt its data.
        minimum: That of its autoscaler, which would undo a change of ``replicas``.
        jobs: The Jobs and CronJobs whose Pods its selector matches too.
        replicas: How many Pods its spec asks for, which may be more than are ready.
    """

    shares_volume: bool
    runs_alone: bool
    minimum: Minimum | None = None
    jobs: Sequence[str] = ()
    replicas: int = 1


class Selection(NamedTuple):
    """What a budget selects: a number of ``replicas`` that should be ready, and the Pods of some ``jobs``."""

    replicas: int
    jobs: Sequence[str]


NO_JOBS = Selection(0, ())  # without Jobs, a budget's status has the number of replicas


def _in_template(field: str, hint: str) -> Remedy:
    """Return a remedy in the Pod spec of the affected workload."""
    return Remedy("{workload}", f"spec.template.spec.{field}", hint)


# Maps a regular expression to a remedy. The first one that is found in the reason why Pods are missing wins. In a remedy, {name} stands for
# the expression's group, and {workload} and {namespace} for those of the Pods.
MESSAGES = {
    r"no PriorityClass with name (\S+)": _in_template("priorityClassName", "remove it, or create the PriorityClass {name}"),
    r'RuntimeClass "(.+?)" not found': _in_template("runtimeClassName", "remove it, or create the RuntimeClass {name}"),
    r'serviceaccount "(.+?)" not found': _in_template("serviceAccountName", "change it, or create the ServiceAccount {name}"),
    r'(?:configmap "|in ConfigMap \S+/)([^"\s]+)': Remedy("{namespace}/ConfigMap/{name}", "data", "restore it, or change the reference"),
    r'(?:secret "|in Secret \S+/)([^"\s]+)': Remedy("{namespace}/Secret/{name}", "data", "restore it, or change the reference"),
    r"non-existent (?:config|secret) key: (\S+)": _in_template("volumes", "remove the item {name}, or restore that key"),
    r"exceeded quota: ([^,]+)": Remedy(
        "{namespace}/ResourceQuota/{name}",
        "spec.hard",
        "raise it, so that one more Pod of each of these workloads fits; a rollout with maxSurge: 0 needs no extra Pod",
    ),
    r"failed quota|usage per|limit to request|equal to \w+ limit": _in_template("containers[].resources", "meet the namespace's limits"),
    r"restarting failed container (\S+)": _in_template("containers[]", "see why {name} crashes, or roll back"),
    r"violates PodSecurity": _in_template("containers[].securityContext", "meet the level that the namespace enforces"),
    MULTI_ATTACH: _in_template("volumes", "give each Pod a volume of its own, or use ReadWriteMany"),
    r"backoff limit": Remedy(
        "{workload}", "spec.podFailurePolicy", "in a new Job with restartPolicy Never, ignore Pods with the condition DisruptionTarget"
    ),
}
# The remedies for the reasons that have a code. Here {name} stands for the reason's subject.
CODES = {
    ABSENT_SCHEDULER: _in_template("schedulerName", "change it, or add the profile {name} to " + spell_option("--scheduler-config")),
    FAILING_IMAGE: _in_template("containers[].image", "correct {name} or its pull secret, or roll back"),
    NAMED_NODE: _in_template("nodeName", NODE_NAME_HINT),
    NO_CONTROLLER: Remedy("{workload}", "metadata.ownerReferences", "run it from a Deployment, a StatefulSet or a Job"),
}
STRATEGY_FIELDS = {"Deployment": "spec.strategy.rollingUpdate", "DaemonSet": "spec.updateStrategy.rollingUpdate"}


def for_missing_pods(
    workload: str, readiness: Readiness, webhooks: Mapping[str, str], in_rollout: bool = False, minimum: Minimum | None = None
) -> Remedy:
    """Return the remedy for a workload that lacks ready Pods. ``webhooks`` has the configuration of each webhook."""
    kind = kind_of(workload)
    called = re.search(r'failed calling webhook "(.+?)"', readiness.reason)
    if called:
        return for_failing_webhook(webhooks.get(called[1], called[1]))
    cause = blocking_first(readiness.causes)[0] if readiness.causes else None
    if for_surge := _for_surge(workload, readiness, in_rollout, minimum):
        return for_surge
    if kind == "DaemonSet" and _could_preempt(readiness):
        return Remedy(workload, "spec.template.spec.priorityClassName", "set system-node-critical, so that other Pods make room")
    if cause:
        remedy = Remedy(cause.workload or workload, f"spec.template.{cause.field}", cause.hint)
        kind = kind_of(remedy.object)
    else:
        remedy = _for_message(workload, readiness)
        if kind == "StatefulSet" and remedy.object == workload and not readiness.is_refused:
            remedy = remedy._replace(hint=f"{remedy.hint}; then delete any Pod that is not ready, which would hold up the rollout")
    return remedy._replace(field=remedy.field.replace("spec.template.", TEMPLATE_PATHS.get(kind, "spec.template.")))


def _could_preempt(readiness: Readiness) -> bool:
    """Whether a higher priority would get a DaemonSet's Pod its room. Without a diagnosis, only the scheduler's message is known."""
    if not readiness.causes:
        return "Insufficient" in readiness.reason
    return all(each.hint_kind == "priority" for each in readiness.causes if each.blocks)


def _for_surge(workload: str, readiness: Readiness, in_rollout: bool, minimum: Minimum | None) -> Remedy | None:
    """Return the remedy for a rollout whose new Pod waits for the room or the volume of an old one, or None for any other."""
    kind = kind_of(workload)
    if kind not in STRATEGY_FIELDS or not readiness.keeps_old_pods:
        return None
    is_single = readiness.before == 1 and readiness.wanted <= 2  # with the extra Pod of its rollout
    # With several replicas on one volume, the other old Pods would still hold it.
    if MULTI_ATTACH in readiness.reason and is_single and kind == "Deployment":
        hint = f"remove it and set the type Recreate, so that the old Pod releases the volume first; {UNAVAILABLE_MEANWHILE}"
        return Remedy(workload, STRATEGY_FIELDS[kind], hint)
    is_undiagnosed = in_rollout and readiness.pending and not readiness.causes  # as when the Pod waits for a ResourceClaim's device
    if is_undiagnosed or any(each.hint_kind == "strategy" for each in readiness.causes):
        # The hint is worded again, since ``minimum`` also covers the autoscalers that are not simulated, such as KEDA's.
        return Remedy(workload, STRATEGY_FIELDS[kind], strategy_hint(is_single, _may_be_single(workload, minimum)))
    return None


def _may_be_single(workload: str, minimum: Minimum | None) -> bool:
    return kind_of(workload) == "Deployment" and minimum is not None and minimum.replicas == 1


def for_shared_claims(workload: str, claims: Sequence[str], others: Sequence[str]) -> Remedy:
    """Return the remedy for claims that only one node can use, but which several replicas or the workloads ``others`` need too."""
    template = TEMPLATE_PATHS.get(kind_of(workload), "spec.template.")
    hint = f"give each Pod a volume of its own, or use ReadWriteMany for {list_briefly(claims)}"
    if others:
        hint += f", shared with {list_briefly(others)}"
    return Remedy(workload, f"{template}spec.volumes", f"{hint}; an existing claim cannot change its mode, so copy its data to a new one")


def for_lost_node(workload: str, readiness: Readiness, node: str, diagnose: Callable[[], Sequence[PendingCause]]) -> Remedy | None:
    """Return the remedy for a workload in the outage of a node, where no budget helps. With None, that of a drain applies.

    ``diagnose`` says why a copy of the lost Pod would fit no node.
    """
    old_pod_stays = readiness.why.code == OLD_POD_STAYS
    if old_pod_stays or MULTI_ATTACH in readiness.reason:
        hint = "once the node is lost, add node.kubernetes.io/out-of-service or delete the Node, so that its Pods and volumes are released"
        causes = diagnose() if old_pod_stays else ()
        # Any other contention may be with the lost Pod itself, which would be gone by then.
        lasting = [each for each in blocking_first(causes) if each.blocks and (each.kind == RESOURCES or not each.is_contention)]
        if lasting:
            subject = f"even then, no present node takes the new Pod of {workload}: it"
            hint += f"; {describe(lasting[:1], subject).removesuffix('.')}"
        return Remedy(f"Node/{node}", "spec.taints", hint)
    if not readiness.missing and readiness.before > 1:
        return Remedy(workload, "spec.template.spec.topologySpreadConstraints", "spread its replicas over more nodes and zones")
    return None


def for_failed_job(workload: str) -> Remedy:
    """Return the remedy for a Job that fails although nothing has disturbed it."""
    return Remedy(workload, "spec.template.spec.containers[]", "see why its Pods fail, or take longer than activeDeadlineSeconds")


def _filled_in(remedy: Remedy, workload: str, name: str) -> Remedy:
    namespace = workload.partition("/")[0]
    return Remedy(*(part.format(workload=workload, namespace=namespace, name=name) for part in remedy))


def _for_message(workload: str, readiness: Readiness) -> Remedy:
    """Return the remedy for the code of the reason why Pods are missing, or for the first pattern in ``MESSAGES`` that matches it."""
    if readiness.why.code in CODES:
        return _filled_in(CODES[readiness.why.code], workload, readiness.why.subject)
    for pattern, remedy in MESSAGES.items():
        if found := re.search(pattern, readiness.reason):
            name = found[found.lastindex or 0]  # without a group this is the whole match, which the remedy does not use
            return _filled_in(remedy, workload, name)
    if readiness.pending:  # for example, because of a device, a gang or a custom plugin
        return Remedy(workload, "spec.template", "ask for less of what the scheduler's message names, or add a node that has it")
    return Remedy(workload, "spec.template", "delete one of its Pods, and see why the next does not get ready")


def for_failing_webhook(configuration: str) -> Remedy:
    """Return the remedy for a webhook that fails requests while it has no ready Pod."""
    return Remedy(configuration, "webhooks[].failurePolicy", "keep it up with two replicas and a budget, or set Ignore if it is optional")


def for_refused_eviction(workload: str, pod: Object, budgets: list[Object], traits: Traits, selection: Selection = NO_JOBS) -> Remedy:
    """Return the remedy for a Pod that its budgets do not let go. ``selection`` is that of the last budget."""
    if not budgets:
        return Remedy(workload, "metadata", "try kubectl drain on its node, and see what refuses")
    budget = budgets[-1]
    name = workload_key(budget)
    status = budget.get("status", {})
    if len(budgets) > 1:
        return Remedy(name, "spec.selector", f"narrow it; a Pod that {name_of(budgets[0])} selects too can never be evicted")
    if selection.jobs and selection.replicas and needs_scale(budget):
        return _for_selected_jobs(budget, selection, traits)
    if not status.get("expectedPods") or (selection.jobs and needs_scale(budget)):
        return Remedy(name, _limit_field(budget), "use a whole number as minAvailable, since no controller says how many Pods to expect")
    expected = selection.replicas if selection.jobs else status["expectedPods"]  # the status also counts finished Pods
    if status.get("desiredHealthy", 0) >= expected:
        return Remedy(name, _limit_field(budget), _how_to_loosen(budget, selection, traits))
    if not is_true(pod, "Ready"):
        return Remedy(name, "spec.unhealthyPodEvictionPolicy", "set AlwaysAllow, so that Pods that are not ready can go")
    return Remedy(name, _limit_field(budget), "get its other Pods ready first, or allow more to be unavailable")


def _for_selected_jobs(budget: Object, selection: Selection, traits: Traits) -> Remedy:
    """Return the remedy for a budget that fails on the Pods of Jobs. Other labels on the Jobs would not help while their old Pods stay."""
    fewest = min(selection.replicas, traits.minimum.replicas) if traits.minimum else selection.replicas
    hint = f"add {WITHOUT_JOBS} to its matchExpressions"
    if _demands_all(budget, fewest):
        hint += " and allow one Pod to be unavailable"
    if fewest > 1:
        hint += f", or give minAvailable: {fewest - 1} as its only limit"
    return Remedy(workload_key(budget), "spec.selector", hint)


def _demands_all(budget: Object, replicas: int) -> bool:
    spec = budget["spec"]
    if "maxUnavailable" in spec:
        return scaled_value(spec["maxUnavailable"], replicas) == 0
    return scaled_value(spec["minAvailable"], replicas) >= replicas


def _how_to_loosen(budget: Object, selection: Selection, traits: Traits) -> str:
    """Return the hint for a budget that demands all its Pods."""
    hint = "allow one Pod to be unavailable"
    if traits.minimum:
        hint += f" at the autoscaler's minimum of {traits.minimum.replicas}"
    required = budget["spec"].get("minAvailable")  # with a percentage or maxUnavailable, a further replica may not help
    if isinstance(required, int) and not traits.shares_volume and not traits.runs_alone:
        if traits.minimum:
            hint += f", or raise {traits.minimum.field} of {traits.minimum.autoscaler} to {required + 1}"
        else:
            hint += f", or run {required + 1} replicas"
    return hint + _if_jobs_match(selection.jobs)


def _if_jobs_match(jobs: Sequence[str]) -> str:
    """Return the end of a hint that may lead to a budget which needs the scale of these Jobs."""
    if not jobs:
        return ""
    return f"; with maxUnavailable or a percentage, the selector needs {WITHOUT_JOBS}, or the Pods of {list_briefly(jobs)} block drains"


def _limit_field(budget: Object) -> str:
    return "spec.maxUnavailable" if "maxUnavailable" in budget["spec"] else "spec.minAvailable"


def for_terminating(pod: Object) -> Remedy:
    """Return the remedy for a Pod whose deletion does not end."""
    if pod["metadata"].get("finalizers"):
        return Remedy(workload_key(pod), "metadata.finalizers", "remove them, unless a controller that runs will")
    return Remedy(f"Node/{node_of(pod)}", "status.conditions", "repair or delete the node, whose kubelet does not confirm deletions")


def for_returned(workload: str, pod: Object) -> Remedy:
    """Return the remedy for a Pod that came back to a cordoned node."""
    if tolerates_cordon(pod):
        return Remedy(workload, "spec.template.spec.tolerations", f"do not tolerate {CORDON}")
    return for_named_node(workload)


def for_named_node(workload: str) -> Remedy:
    """Return the remedy for a workload whose template names a node, which an upgrade drains or removes."""
    return Remedy(workload, "spec.template.spec.nodeName", "remove it, and let the scheduler choose")


def for_slow_drain(workload: str, budgets: list[Object], is_slow_to_stop: bool) -> Remedy:
    """Return the remedy for a Pod that left its node after the timeout."""
    if is_slow_to_stop or not budgets:
        return Remedy(workload, "spec.template.spec.terminationGracePeriodSeconds", "lower it, or raise the timeout of the upgrade")
    hint = "let more Pods go at once if the rest can serve; or spread them over more nodes, or raise the timeout of the upgrade"
    return Remedy(workload_key(budgets[0]), _limit_field(budgets[0]), hint)


def for_interruption(workload: str, readiness: Readiness, budgets: list[Object], traits: Traits, in_rollout: bool) -> Remedy:
    """Return the remedy for a workload that is down, or without its majority, for a while."""
    if traits.shares_volume:
        return Remedy(workload, "spec.template.spec.volumes", "accept this, or keep its data where several nodes reach it")
    if traits.runs_alone:
        return Remedy(workload, "spec.template", "accept this, or set up the application's own replication")
    if readiness.before == 1 and traits.replicas > 1:
        return Remedy(workload, "spec.template", f"get its other Pods ready first, since only 1 of {traits.replicas:,} was ready")
    if readiness.before == 1:
        return _for_single_replica(workload, budgets, traits)
    if in_rollout:
        field = "spec.strategy" if kind_of(workload) == "Deployment" else "spec.updateStrategy"
        limits = AT_ANY_SIZE if _may_be_single(workload, traits.minimum) else "maxUnavailable: 1"
        return Remedy(workload, field, f"use RollingUpdate with {limits}, if two versions may run at once")
    if budgets:
        hint = "allow only one Pod to be unavailable" + ("" if needs_scale(budgets[0]) else _if_jobs_match(traits.jobs))
        return Remedy(workload_key(budgets[0]), _limit_field(budgets[0]), hint)
    namespace, kind, name = workload.split("/", 2)
    budget = f"{namespace}/PodDisruptionBudget/{name}"
    if kind in SCALABLE_KINDS:
        return Remedy(budget, "spec.maxUnavailable", "create this budget for its Pods, with the value 1" + _if_jobs_match(traits.jobs))
    # With maxUnavailable, a budget refuses every eviction unless the Pods' controller has a scale subresource.
    return Remedy(budget, "spec.minAvailable", f"create this budget for its Pods, with the value {readiness.before - 1}")


def _for_single_replica(workload: str, budgets: list[Object], traits: Traits) -> Remedy:
    # A second budget would block every eviction.
    protection = f"and let the budget {name_of(budgets[0])} keep one" if budgets else "with a budget"
    hint = f"run two {protection}, if the application allows it"
    if traits.minimum:  # the table of single replicas shows only the hint
        hint += f"; set that in {traits.minimum.field} of {traits.minimum.autoscaler}"
    if not any(map(needs_scale, budgets)):
        hint += _if_jobs_match(traits.jobs)
    if traits.minimum:
        return Remedy(traits.minimum.autoscaler, traits.minimum.field, hint)
    return Remedy(workload, "spec.replicas", hint)


def for_stop_first(workload: str, traits: Traits) -> Remedy:
    """Return the remedy for a Deployment whose rollout stops its only Pod, although the new one could start beside it."""
    limits = AT_ANY_SIZE if traits.minimum else "maxSurge: 1 and maxUnavailable: 0"
    hint = f"use RollingUpdate with {limits}, so that the new Pod is ready first; accept this if two may not run at once"
    return Remedy(workload, "spec.strategy", hint)
