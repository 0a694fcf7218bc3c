"""Apply the user's manifests for ``preflight``, ``drain`` and ``outage``. What cannot be simulated is left out, and named."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from kubesim.api.conditions import is_true
from kubesim.api.meta import name_of, namespace_of, phase_of, uid_of, with_field
from kubesim.api.problems import SCRIPT_NOT_FOLLOWED, Problem
from kubesim.api.reading.documents import value_at
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.install.installing import apply_objects, dropped_keys
from kubesim.whatif.caveats import list_warnings
from kubesim.whatif.comparison import Comparison, Readiness
from kubesim.whatif.demand import in_placement_order, minimums_after, scale_to_minimums, schedulable_demand, undefined_kinds, workload_key
from kubesim.whatif.findings import shortfalls
from kubesim.whatif.hook_checks import HookOutcome, hook_findings, install_and_try_hooks, rehearse_hooks
from kubesim.whatif.inputs import NO_NODES
from kubesim.whatif.isolation import SETTLE_TIMEOUT, run_until_idle
from kubesim.whatif.pods import node_of
from kubesim.whatif.preflights import remedies
from kubesim.whatif.preflights.advice import APPLY, Advice, advise
from kubesim.whatif.preflights.roomy import roomy_nodes
from kubesim.whatif.preflights.shared_claims import shared_claim_remedy
from kubesim.whatif.preflights.steering import Steering
from kubesim.whatif.shapes import CLASSES, SELDOM_GIVEN, add_prerequisites
from kubesim.whatif.upgrades import await_rollouts
from kubesim.workload.hooks import is_hook, is_workload, runs_on, stages_of
from kubesim.workload.manifests import Item, Manifest

HOOK = "a hook, which is not run; if its Pods stay, they count for the budgets that select them"
PODLESS_HOOK = "a hook, which is not created"
CHECKED_HOOK = "a hook, which is only checked to fit when it runs; if its Pods stay, they count for the budgets that select them"
CRON_JOB = "a CronJob, which is not run; if its Pods stay, they count for the budgets that select them"


class Installation:
    """The manifests, reduced to what can be simulated.

    Attributes:
        not_played: The objects that were left out, each with the reason.
        webhooks: The webhook configurations among them.
        packed: The workloads that have no Pod on a node yet, and so get the worst placement that they allow.
        jobs: The Jobs and CronJobs as they were given, hooks included, by their keys.
        minimums: That of each autoscaled workload, of the manifests or the cluster.
        dropped: The keys of the objects that an upgraded chart no longer has.
    """

    def __init__(self, cluster: Cluster, manifest: Manifest) -> None:
        self._cluster = cluster
        undefined_kinds(cluster, manifest)  # refuses a misspelt kind, also of an object that is left out below
        # The servers of webhooks cannot run, so their configurations are not applied.
        self.webhooks = [item.object for item in manifest.items if item.object["kind"].endswith("WebhookConfiguration")]
        manifest = replace(manifest, items=tuple(item for item in manifest.items if item.object not in self.webhooks))
        self.packed: set[str] = set()
        objects = [item.object for item in manifest.items]
        self.jobs = {workload_key(obj): obj for obj in objects if obj["apiVersion"] == "batch/v1"}
        self.dropped = dropped_keys(manifest)
        self._stages = stages_of(manifest, cluster.apiserver.peek, keeps_lone_hooks=False)
        self._checked_hooks = (*self._stages.before, *self._stages.after)
        lasting = {id(item) for item in self._stages.main.items}
        hooks = [item.object for item in manifest.items if id(item) not in lasting]
        self.not_played = {workload_key(hook): HOOK if is_workload(hook) else PODLESS_HOOK for hook in hooks}
        self.not_played |= {workload_key(item.object): CHECKED_HOOK for item in self._checked_hooks}
        main = in_placement_order(replace(manifest, items=self._stages.main.items))
        demand = schedulable_demand(cluster, main, will_be_applied=True, keeps_jobs=True)
        self._manifest = replace(demand.manifest, items=tuple(map(_without_runs, demand.manifest.items)))
        self.minimums = minimums_after(cluster, manifest)
        for substitute, name in demand.substitutes.items():
            if name in self.minimums:
                self.minimums[substitute] = self.minimums.pop(name)
        self.not_played |= {name: CRON_JOB for name, job in self.jobs.items() if job["kind"] == "CronJob"}
        self.not_played |= {name: "it is suspended" for name, job in self.jobs.items() if value_at(job, "spec.suspend") is True}
        self.not_played |= demand.uncounted
        self.not_played |= dict.fromkeys(map(workload_key, demand.undefined), "its CustomResourceDefinition is not given")
        of_hooks = list_warnings({"the runs of hooks are left out": list(dict.fromkeys(map(name_of, hooks)))})
        self.warnings = demand.warnings + of_hooks
        self.repeated_warnings = {NO_NODES, *demand.uncounted_warnings, *of_hooks}  # a report states these elsewhere

    def add_nodes(self) -> bool:
        """Add the Nodes of the manifests. If the cluster then has none, make some up, and return True."""
        with_hooks = replace(self._manifest, items=(*self._manifest.items, *self._checked_hooks))
        if not with_hooks.items:
            return False
        made_up = [] if any(self._cluster.objects("nodes")) else roomy_nodes(with_hooks)
        self.warnings += [NO_NODES] if made_up else []
        given = tuple(item for item in self._manifest.items if item.object["kind"] == "Node")
        self._cluster.apply(made_up, replace(self._manifest, items=given))
        return bool(made_up)

    def pack(self, comparison: Comparison, order: Sequence[str]) -> None:
        """Give the workloads that have no node yet the worst placement that they allow. ``order`` has the nodes that will be upgraded."""
        self._undo_chance_placements(comparison)
        given = {workload_key(item.object) for item in self._manifest.items}
        placed = {name for name, workload in comparison.workloads.items() if any(map(node_of, workload.alive.values()))}
        self.packed = given.union(comparison.workloads) - placed
        Steering(self._cluster, comparison, order, self.packed)

    def apply(self, comparison: Comparison) -> list[Advice]:
        """Let work in progress finish, and apply the manifests. Return the hooks and workloads that do not get their Pods."""
        run_until_idle(self._cluster, SETTLE_TIMEOUT)
        self._delete_earlier_hooks()
        stages = self._stages._replace(main=self._manifest)
        if not self._manifest.items and not self.dropped:  # the cluster's own work in progress is not to be judged
            return _hook_advice(rehearse_hooks(self._cluster, stages))
        known_warnings = set(self._cluster.warnings)
        comparison.start_over()
        hooks = install_and_try_hooks(self._cluster, stages, self._apply_objects, partial(self._settle, comparison))
        self._warn_of_scripts(known_warnings)
        return [*_hook_advice(hooks), *self._shortfall_advice(comparison)]

    def _shortfall_advice(self, comparison: Comparison) -> list[Advice]:
        readiness = {name: each for name, each in comparison.result().items() if name not in self.dropped}
        findings = []
        for finding in shortfalls(readiness):
            name = finding.subject
            if any(is_true(owner, "Failed") for owner in comparison.workloads[name].owners.values()):
                remedy = remedies.for_failed_job(name)
            elif for_claims := shared_claim_remedy(self._cluster, name, readiness[name]):
                remedy = for_claims
            else:
                remedy = remedies.for_missing_pods(name, readiness[name], {}, finding.kind == "rollout", self.minimums.get(name))
            findings.append(advise(finding, remedy, APPLY))
        return findings

    def _delete_earlier_hooks(self) -> None:
        """Delete what the hooks of the last release have left, as Helm does before it runs them again."""
        for job in list(self._cluster.objects("jobs.batch")):
            given = self.jobs.get(workload_key(job))
            if given and is_hook(given) and runs_on(given, "upgrade"):
                self._cluster.delete("Job", name_of(job), namespace_of(job))
                run_until_idle(self._cluster, SETTLE_TIMEOUT)

    def _undo_chance_placements(self, comparison: Comparison) -> None:
        """Delete the Pods of each workload that was dumped without any. They were placed while the dump was loaded, and do not run yet."""
        snapshot = self._cluster.config.snapshot
        if snapshot is None:
            return
        dumped = set(map(uid_of, snapshot.all("pods")))
        for workload in comparison.workloads.values():
            pods = list(workload.alive.values())
            if dumped.isdisjoint(workload.alive) and workload.is_service and all(phase_of(pod) == "Pending" for pod in pods):
                for pod in filter(node_of, pods):
                    self._cluster.delete("Pod", name_of(pod), namespace_of(pod), gracePeriodSeconds=0)

    def _apply_objects(self, manifest: Manifest) -> None:
        add_prerequisites(self._cluster, manifest, (*SELDOM_GIVEN, *CLASSES))
        apply_objects(self._cluster, manifest)

    def _settle(self, comparison: Comparison) -> None:
        scale_to_minimums(self._cluster)
        await_rollouts(self._cluster, comparison, comparison.workloads)

    def _warn_of_scripts(self, known_warnings: set[Problem]) -> None:
        # No dump shows that the scripts of these Pods succeed.
        scripts = [each for each in self._cluster.warnings if each.code == SCRIPT_NOT_FOLLOWED and each not in known_warnings]
        containers = ", ".join(sorted({each.subject for each in scripts}))
        if containers:
            self.warnings.append(
                f"the scripts of these containers are not followed to their end, so a failure would not show: {containers}"
            )


def _hook_advice(outcomes: Sequence[HookOutcome]) -> list[Advice]:
    failed = {each.workload: each for each in outcomes if each.reason}
    advice = []
    for finding in hook_findings(outcomes):
        readiness = Readiness(wanted=1, before=0, least=0, after=0, missing=1, down_seconds=0, minority_seconds=0)
        hook = failed[finding.subject]
        readiness.set_reason(hook.why._replace(text=hook.reason))
        readiness.causes = list(hook.causes)
        advice.append(advise(finding, remedies.for_missing_pods(finding.subject, readiness, {}), APPLY))
    return advice


def _without_runs(item: Item) -> Item:
    """Suspend a CronJob, like those of the cluster. ``job_pods.py`` accounts for its Pods."""
    obj = item.object
    is_cron_job = (obj["apiVersion"], obj["kind"]) == ("batch/v1", "CronJob") and isinstance(obj.get("spec"), dict)
    return item.with_object(with_field(obj, ("spec", "suspend"), True)) if is_cron_job and not obj["spec"].get("suspend") else item
