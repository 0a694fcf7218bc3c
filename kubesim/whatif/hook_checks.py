"""Check that the hooks of a Helm chart or an Argo CD application have room to run.

A *hook* is a workload, such as a Job that migrates a database, that runs once in the *stage* before or after the other objects are
applied. It needs room only then. So the hooks of a stage are tried in order on a copy of the cluster: create one, wait for its Pods to
get nodes, and delete it again. Whether its command would succeed is not checked.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from kubesim.api.meta import uid_of
from kubesim.api.problems import ManifestError
from kubesim.api.reading.documents import value_at
from kubesim.cluster.applying import stored_hooks
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.install import installing
from kubesim.cluster.reports.inspection import pending_causes
from kubesim.scheduler.pending import PendingCause, describe
from kubesim.types import Object
from kubesim.whatif.comparison import Comparison
from kubesim.whatif.demand import schedulable_demand, workload_key
from kubesim.whatif.findings import Finding
from kubesim.whatif.isolation import run_until_idle
from kubesim.whatif.pods import Reason, last_warnings, why_not_ready, with_event
from kubesim.whatif.shapes import CLASSES, SELDOM_GIVEN, add_prerequisites
from kubesim.whatif.upgrades import await_rollouts
from kubesim.workload.hooks import Stages, is_hook, is_workload
from kubesim.workload.manifests import Item, Manifest

WAIT_SECONDS_MAX = 900  # enough for a node autoscaler to bring a node
MADE_UP = (*SELDOM_GIVEN, *CLASSES)  # only room is in question, so missing Secrets, ConfigMaps, ServiceAccounts and classes are made up
NOT_RUN_KINDS = ("CronJob", "MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
# These numbers of Pods are equal once a rollout has created its last Pod, and removed the old ones.
POD_COUNTS = {
    "DaemonSet": ("status.desiredNumberScheduled", "status.updatedNumberScheduled"),
    "Deployment": ("spec.replicas", "status.replicas", "status.updatedReplicas"),
    "StatefulSet": ("spec.replicas", "status.replicas", "status.updatedReplicas"),
}


class HookOutcome(NamedTuple):
    """The result of trying one hook."""

    workload: str  # the hook, as "namespace/Kind/name"
    placed: list[Object]  # its Pods that a kubelet has accepted
    pending: list[Object]  # its other Pods, if it does not fit
    reason: str  # why it cannot run, or "" if it can
    causes: Sequence[PendingCause] = ()  # the diagnosis of the first pending Pod
    why: Reason = Reason("")  # ``reason`` with its code, if the hook was created


def install_and_try_hooks(
    cluster: Cluster, stages: Stages, apply: Callable[[Manifest], object], settle: Callable[[], object]
) -> list[HookOutcome]:
    """Take Helm's steps, and return the outcome of each hook. The arguments are those of ``installing.take_steps``."""
    outcomes: list[HookOutcome] = []

    def run_hooks(hooks: Sequence[Item], upcoming: Stages | None) -> None:
        outcomes.extend(try_hooks(cluster, hooks, upcoming))

    installing.take_steps(cluster, stages, run_hooks=run_hooks, apply=apply, settle=settle)
    return outcomes


def rehearse_hooks(cluster: Cluster, stages: Stages) -> list[HookOutcome]:
    """Install a release on a copy of the cluster, only to return the outcome of each hook."""
    stages = stages._replace(main=_runnable(cluster, stages.main))
    if not stages.after:
        return try_hooks(cluster, stages.before, stages)

    def install(copy: Cluster) -> list[HookOutcome]:
        settle = partial(_settle, copy, Comparison(copy), stages.main)
        return install_and_try_hooks(copy, stages, partial(_apply_accepted, copy), settle)

    return cluster.branch(install)


def _settle(cluster: Cluster, comparison: Comparison, release: Manifest) -> None:
    """Give the Jobs as long as Helm would, and each rollout as long as it advances. The hooks must fit beside all the new Pods."""
    run_until_idle(cluster, f"{installing.HOOK_SECONDS_MAX}s")
    unfinished = [workload_key(item.object) for item in release.items if _is_rolling_out(cluster, item.object)]
    if unfinished:
        await_rollouts(cluster, comparison, unfinished)


def _is_rolling_out(cluster: Cluster, obj: Object) -> bool:
    """Whether the stored copy of a workload has old Pods, or lacks some."""
    stored = stored_hooks.stored_copy(cluster, obj) if obj["kind"] in POD_COUNTS and is_workload(obj) else None
    if stored is None:
        return False
    counts = {value_at(stored, path) or 0 for path in POD_COUNTS[obj["kind"]]}
    return len(counts) > 1


def try_hooks(cluster: Cluster, hooks: Sequence[Item], upcoming: Stages | None = None) -> list[HookOutcome]:
    """Run the hooks of one stage on a copy of the cluster, and return the outcome of each.

    For the stage before an installation, ``upcoming`` has the objects that are yet to be applied. The early ones, such as Nodes, Secrets
    and the quota of an earlier file, are applied to the copy first.
    """
    if not hooks:
        return []
    manifest = Manifest(hooks[0].source, tuple(hooks))
    # ``branch`` calls the function with a copy of the cluster, and returns its result.
    return cluster.branch(partial(_try_in_turn, manifest, upcoming))


def _try_in_turn(hooks: Manifest, upcoming: Stages | None, cluster: Cluster) -> list[HookOutcome]:
    """Apply the early objects to the copy of the cluster, and then try each hook."""
    # This rewrites Jobs so that their Pods never finish. Otherwise parallel Pods could seem to fit by running one after another.
    hooks = schedulable_demand(cluster, hooks, will_be_applied=True).manifest
    if upcoming:
        _apply_early(cluster, upcoming)
    add_prerequisites(cluster, hooks, MADE_UP)
    return [_try_hook(cluster, item) for item in hooks.items]


def _apply_early(cluster: Cluster, stages: Stages) -> None:
    """Apply the early objects that can change where a hook fits."""
    source = stages.main.source
    preceding = _runnable(cluster, Manifest(source, stages.preceding))
    items = [item for item in stages.main.items if installing.is_early(item.object)]
    items += (item for item in preceding.items if not installing.is_early(item.object))
    # Custom resources cannot, and their definitions are slow to install.
    _apply_accepted(cluster, Manifest(source, tuple(item for item in items if _is_built_in(cluster, item.object))))
    if preceding.items:
        cluster.run_for(installing.HEAD_START)


def _runnable(cluster: Cluster, manifest: Manifest) -> Manifest:
    """Rewrite a manifest so that its Pods are created and its Jobs finish. No question runs CronJobs or the servers of webhooks."""
    rewritten = schedulable_demand(cluster, manifest, will_be_applied=True, keeps_jobs=True).manifest
    return replace(rewritten, items=tuple(item for item in rewritten.items if item.object["kind"] not in NOT_RUN_KINDS))


def _apply_accepted(cluster: Cluster, manifest: Manifest) -> None:
    """Apply a manifest, except for the workloads that are refused. The question itself reports those, and they take no hook's room."""
    add_prerequisites(cluster, manifest, MADE_UP)
    installing.apply_objects(cluster, replace(manifest, items=tuple(item for item in manifest.items if not is_workload(item.object))))
    for item in manifest.items:
        if is_workload(item.object):
            with suppress(ManifestError):
                installing.apply_objects(cluster, Manifest(item.source, (item,)))


def _is_built_in(cluster: Cluster, obj: Object) -> bool:
    resource = cluster.apiserver.registry.of(obj)
    return resource is not None and not resource.kind.is_custom and obj["kind"] != "CustomResourceDefinition"


def _try_hook(cluster: Cluster, item: Item) -> HookOutcome:
    name = workload_key(item.object)
    try:
        hook = installing.create_hook(cluster, item)
    except ManifestError as error:
        return HookOutcome(name, placed=[], pending=[], reason=f"this hook is refused: {error.problems[0].message}")
    if hook is None:  # it was exported from a cluster in which it had finished, and does not run again
        return HookOutcome(name, placed=[], pending=[], reason="")
    fits = installing.wait_for(cluster, partial(installing.has_room, cluster, hook), WAIT_SECONDS_MAX)
    pods = stored_hooks.pods_of(cluster, hook)
    placed = list(filter(installing.is_admitted, pods))
    pending = [] if fits else [pod for pod in pods if not installing.is_admitted(pod)]
    reason = Reason("") if fits else _why_not(cluster, hook, pending)
    causes = pending_causes(cluster.parts, pending[0]) if pending else []
    # A Job or Pod ends before the next hook starts. Helm does not wait for other kinds, so they keep their room for the whole stage.
    if is_hook(hook):
        stored_hooks.delete_hook(cluster, hook)
    return HookOutcome(name, placed, pending, reason.text, causes, reason)


def _why_not(cluster: Cluster, hook: Object, pending: list[Object]) -> Reason:
    """Say why a hook has not started, from the Warning Events. The text is empty if nothing is wrong."""
    warnings = last_warnings(cluster)
    if pending:
        return why_not_ready(pending[0], warnings).after("this hook has no room when it runs")
    # No Pod is pending. Either creating one was refused, as by a quota, which leaves an Event, or the Job wants none.
    refusal = warnings.get(uid_of(hook))
    return with_event("this hook gets no Pod", refusal) if refusal else Reason("")


def hook_findings(outcomes: Iterable[HookOutcome]) -> list[Finding]:
    """Return a finding for each hook that cannot run."""
    failed = {each.workload: each for each in outcomes if each.reason}  # a hook may fail in both stages, but is reported once
    findings = []
    for name, hook in failed.items():
        kind = "pending" if hook.pending else "unready"
        findings.append(Finding(kind, name, hook.reason, diagnosis=describe(hook.causes, "The Pod"), quote=hook.why.quote))
    return findings


def uncounted_warnings(hooks: Iterable[Item]) -> list[str]:
    """Return a warning for each hook, to tell the user that the answer reserves no room for it."""
    reason = "it is a hook, which has to fit only once, when it runs; whether it succeeds is not checked"
    return [f"{workload_key(item.object)} is not counted: {reason}" for item in hooks]
