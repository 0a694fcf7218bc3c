"""``whatif.preflight``: rehearse an upgrade and the rollouts after it, and list what goes wrong, each time with the field to change.

On a copy of the cluster, it applies the user's manifests, replaces the nodes one batch after another, and restarts each workload
(``rehearsal.py``). With a target version, all of that is simulated twice, on the present and on the target version, to tell which problems
are new. If autoscalers may scale workloads down, it is also simulated at their minimums.
Findings that need the same change are merged into one.

``preflight`` places Pods by rule, not by chance. ``whatif/preflights/steering.py:Steering`` packs the replicas of a new workload onto as
few nodes as their rules allow, which is the worst case for a drain. When an upgrade replaces node A with node B, the Pods of A go to B.
So each drain or rollout ends with the placement with which it began, and no verdict depends on the seed or on an earlier step. That lets
``whatif/preflights/screen.py:Screen`` skip the drains and rollouts that are sure to succeed. A property test checks that simulating all
of them gives the same findings.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from kubesim._base.spelling import spell_option
from kubesim.api.meta import name_of
from kubesim.api.release import Release, configure_release
from kubesim.api.selectors import SelectorSource
from kubesim.cluster.cluster import Cluster, Source
from kubesim.cluster.config import Duration, duration_ns
from kubesim.cluster.selecting import select_nodes
from kubesim.forking.child_process import report
from kubesim.report import Section
from kubesim.report.units import format_count
from kubesim.snapshot.images import FailingImages
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object
from kubesim.whatif.answer import Answer
from kubesim.whatif.caveats import DisruptionCaveats, list_warnings
from kubesim.whatif.comparison import Comparison
from kubesim.whatif.demand import SCALABLE_KINDS, workload_key
from kubesim.whatif.findings import Finding
from kubesim.whatif.images import failing_images, inherit_failures
from kubesim.whatif.inputs import read_inputs
from kubesim.whatif.isolation import Progress, run_on_copy
from kubesim.whatif.outsiders import Outsiders
from kubesim.whatif.pods import kind_of
from kubesim.whatif.policies import DumpedPolicies
from kubesim.whatif.preflights import remedies
from kubesim.whatif.preflights.advice import (
    ACCEPT_SINGLES,
    SINGLE_REPLICA_KINDS,
    UPGRADE,
    Advice,
    advise,
    is_accepted_by,
    is_minor,
    merged,
    note_values,
)
from kubesim.whatif.preflights.installation import Installation
from kubesim.whatif.preflights.job_pods import delete_expiring_jobs, job_pods
from kubesim.whatif.preflights.minimums import above_minimum, only_at_minimum, scale_down
from kubesim.whatif.preflights.rehearsal import Premises, Rehearsal
from kubesim.whatif.preflights.roomy import nodes_for_rollouts
from kubesim.whatif.preflights.shared_claims import shared_claim_warnings
from kubesim.whatif.preflights.steering import fix_latencies
from kubesim.whatif.preflights.target_version import refused_objects, restarted, split_removed

SLOWED_BY_QUOTA = "a ResourceQuota slows these rollouts, since it refuses new Pods until old ones are gone, and the controller backs off"
SINGLE_REPLICAS = f"Single replicas that are unavailable until they are replaced; {ACCEPT_SINGLES} covers them"


@dataclass(kw_only=True)
class Preflight(Answer):
    """What an upgrade and the rollouts after it would break.

    Attributes:
        findings: Each with the object and field to change, the worst first. Single replicas follow the other problems, and accepted
            findings come last.
        nodes: The nodes that were upgraded.
        rollouts: How many workloads were rolled out.
        not_played: The objects that were left out, and the workloads whose rollout was not simulated, each with the reason.
        target_version: The version of the upgraded cluster, if one was given.
        nodes_needed: If no nodes were given: the workloads whose rollout needs more nodes than they have replicas, each with that number.
    """

    findings: list[Advice] = field(default_factory=list)  # type: ignore[assignment]
    nodes: list[str]
    rollouts: int
    not_played: dict[str, str] = field(default_factory=dict)
    target_version: str = ""
    nodes_needed: dict[str, int] = field(default_factory=dict)

    repeated_warnings = frozenset[str]()  # those of ``warnings`` that a report states elsewhere. It is no field, and so not in the JSON

    def _forbidden_finding(self, finding: Finding) -> Finding:
        return advise(finding, remedies.Remedy(finding.subject, "the dump", "make it with an account that may list them"), UPGRADE)

    def __str__(self) -> str:
        problems, singles, accepted = self._by_verdict()
        target = f" to {self.target_version}" if self.target_version else ""
        steps = f"Upgrading {format_count(len(self.nodes), 'node')}{target} and rolling out {format_count(self.rollouts, 'workload')}"
        harmful = [each for each in self.findings if each.harmful]
        failing_singles = sum(each.harmful for each in singles)
        counts = [format_count(len(harmful), "problem") if harmful else "no problem"]
        if failing_singles:
            counts[0] += f" ({format_count(failing_singles, 'single replica')})"
        if brief := len(singles) - failing_singles:
            counts.append(f"{format_count(brief, 'single replica')} unavailable for under a minute")
        if minor := sum(not each.harmful for each in problems):
            counts.append(f"{format_count(minor, 'rollout')} with the only replica stopped first")
        if accepted:
            counts.append(f"{len(accepted):,} accepted")
        if self.not_played:
            counts.append(f"{len(self.not_played):,} left out")
        worst = f" The worst: {harmful[0].headline()}" if harmful else ""
        needs = list_briefly([f"{count:,} for {name}" for name, count in self.nodes_needed.items()])
        spare = f" Rollouts need more nodes than replicas: {needs}." if needs else ""
        return f"{steps}: {', '.join(counts)}.{worst}{spare}{self._unchecked_sentence()}"

    def _further_warnings(self) -> list[str]:
        """Leave out the warnings that repeat the sentence ``assumes``, or the table of what is left out."""
        return [each for each in self.warnings if each not in self.repeated_warnings]

    def _by_verdict(self) -> tuple[list[Advice], list[Advice], list[Advice]]:
        """Return the problems that are listed one by one, the single replicas, and the findings that the user has accepted."""
        accepted = [each for each in self.findings if each.accepted]
        singles = [each for each in self.findings if each.kind in SINGLE_REPLICA_KINDS and not each.accepted]
        problems = [each for each in self.findings if each.kind not in SINGLE_REPLICA_KINDS and not each.accepted]
        return problems, singles, accepted

    def sections(self) -> Sequence[Section]:
        """Return a table for each problem, and those of the single replicas, the accepted findings and what was not simulated."""
        problems, singles, accepted = self._by_verdict()
        sections = []
        for number, each in enumerate(problems, 1):
            rows = each.rows()
            if not each.harmful:
                rows.append(("Fails", f"only with {spell_option('--strict')}, since it takes under a minute"))
            sections.append(Section(f"{number}. {each.id}", ("Step", each.step), rows))
        unavailable = []
        for each in singles:
            now = f" ({each.field} is now {each.shown_value()})" if each.shown_value() else ""
            unavailable.append((each.subject, "yes" if each.harmful else "no", f"{each.message}; {each.hint}{now}"))
        sections.append(Section(SINGLE_REPLICAS, ("Workload", "Fails", "What"), unavailable))
        sections.append(Section("Accepted", ("Finding", "What"), [(each.id, each.what_happens()) for each in accepted]))
        sections.append(Section("Left out", ("Object", "Why"), list(self.not_played.items())))
        return sections


def preflight(
    cluster: Cluster | Source,
    *sources: Source,
    target_version: str | None = None,
    rolling: int = 1,
    selector: SelectorSource = "",
    timeout: Duration = "10m",
    accept: Collection[str] = (),
    trust: Collection[str] = (),
    strict: bool = False,
    recursive: bool = False,
    namespace: str | None = None,
    progress: Progress | bool | None = None,
) -> Preflight:
    """Simulate a rolling upgrade of the nodes on a copy of the cluster, and then a rollout of each workload.

    A workload that the cluster runs is checked where it runs, and a new one by the worst placement that it allows. An autoscaled workload
    is also checked at its minimum.

    Args:
        cluster: The cluster to examine, which is not modified; or the first manifest. Without a cluster or nodes, large ones are made up.
        sources: Manifests to apply first, as for ``Cluster.apply``.
        target_version: The version to upgrade to, such as "1.37". The answer adds what it refuses, and marks what fails only there.
        rolling: The number of surge nodes, or 0 for an upgrade in place.
        selector: Upgrade only the nodes with these labels.
        timeout: A node that takes more virtual time than this is reported as slow.
        accept: The ids of known findings, which are then not harmful. ``*`` matches any text; ``single:*`` covers the single replicas.
        trust: As for ``drain``.
        strict: Count a single replica that is briefly unavailable, and whatever is unchecked, as harmful too.
        recursive: Also read the subfolders of a folder of manifests.
        namespace: That of the manifests' objects that name none, and of a chart's release.
        progress: Called with a line of text from time to time.

    Raises:
        ValueError: The manifests or an option are invalid.
    """
    if rolling < 0:
        raise ValueError(f"rolling is {rolling}; expected a number of extra nodes, or 0 for an upgrade in place")
    inputs = read_inputs(cluster, sources, recursive, namespace, default_nodes=0)  # ``Installation`` makes up nodes
    inputs.refuse_dump()
    cluster = inputs.cluster
    target = _target_release(cluster, target_version)
    manifest, removed_api_findings = split_removed(cluster, inputs.manifest)
    timeout_ns = duration_ns("timeout", timeout)
    cron_jobs = {workload_key(each): each for each in cluster.objects("cronjobs.batch")}  # before the copy suspends them

    def experiment(show: Progress) -> Preflight:
        fix_latencies(cluster)
        policies = DumpedPolicies(cluster, manifest, trust)
        installation = Installation(cluster, manifest)
        has_made_up_nodes = installation.add_nodes()
        comparison = Comparison(cluster)
        installation.pack(comparison, _selected_nodes(cluster, selector))
        apply_findings = installation.apply(comparison)
        nodes_needed = nodes_for_rollouts(cluster, comparison) if has_made_up_nodes else {}
        names = _selected_nodes(cluster, selector)  # a node autoscaler may have added some
        caveats = DisruptionCaveats(cluster, names)
        job_objects = [job for name, job in (cron_jobs | installation.jobs).items() if name not in installation.dropped]
        jobs = job_pods(cluster, job_objects, timeout_ns)
        delete_expiring_jobs(cluster, timeout_ns)
        claim_warnings = shared_claim_warnings(cluster, job_objects)
        premises = Premises(installation.packed, jobs, installation.minimums)
        steps = _Steps(names, rolling, timeout_ns, trust, installation.webhooks, policies, premises, failing_images(cluster))
        answer = _run_on_both(cluster, target, steps, show) if target else steps.run(cluster, show)
        answer.warnings += claim_warnings + installation.warnings
        answer.repeated_warnings |= installation.repeated_warnings
        answer.not_played |= installation.not_played
        answer.findings = merged([*removed_api_findings, *apply_findings, *answer.findings])
        _note_nodes_needed(answer, nodes_needed)
        note_values(answer.findings, cluster, {workload_key(item.object): item.object for item in inputs.manifest.items})
        has_pending_pods = any("nodes are available" in each.message for each in answer.findings)  # the scheduler's wording
        caveats.add_to(answer, has_pending_pods)
        _mark_harmful(answer, [accept] if isinstance(accept, str) else accept, strict)
        answer.kubernetes_version = answer.target_version or answer.kubernetes_version
        return answer

    return inputs.ask(experiment, progress, autoscales=True, settles=False)


class _Steps(NamedTuple):
    """The upgrade and the rollouts to simulate. ``webhooks`` are the webhook configurations of the user's manifests."""

    nodes: list[str]
    surge: int
    timeout_ns: int
    trust: Collection[str]
    webhooks: list[Object]
    policies: DumpedPolicies
    premises: Premises
    images: FailingImages

    def run(self, cluster: Cluster, show: Progress) -> Preflight:
        """Upgrade the nodes, and roll out the workloads. This changes the cluster."""
        fix_latencies(cluster)  # a cluster that was restarted has new kubelets
        inherit_failures(cluster, self.images)
        minimums = above_minimum(cluster, self.premises.minimums)

        def run_at_minimums(copy: Cluster) -> Preflight:
            scale_down(copy, minimums, self.premises.packed)
            return self._rehearse(copy, lambda text: report(f"at the autoscalers' minimums: {text}"), rollouts=minimums)

        at_minimums = cluster.branch(run_at_minimums, progress=show) if minimums else None
        answer = self._rehearse(cluster, show)
        if at_minimums:
            answer.findings += only_at_minimum(at_minimums.findings, answer.findings, minimums)
            answer.unchecked = at_minimums.unchecked | answer.unchecked
        for name, minimum in self.premises.minimums.items():
            if kind_of(name) not in SCALABLE_KINDS:
                answer.not_played[minimum.autoscaler] = f"no simulated controller scales {name} to its minimum"
        return answer

    def _rehearse(self, cluster: Cluster, show: Progress, rollouts: Collection[str] | None = None) -> Preflight:
        # This notes the webhooks, policies and operators that could change the result.
        outsiders = Outsiders(cluster, self.policies, self.trust, self.webhooks)
        rehearsal = Rehearsal(cluster, outsiders, self.nodes, self.premises, self.timeout_ns, show)
        rehearsal.upgrade(self.surge)
        rehearsal.roll_out(only=rollouts)
        answer = Preflight(findings=rehearsal.findings, nodes=self.nodes, rollouts=rehearsal.rollout_count, unchecked=outsiders.unchecked)
        not_rolled_out = list_warnings({"not rolled out": rehearsal.not_rolled_out})
        answer.warnings = outsiders.warnings + rehearsal.budgets.warnings + not_rolled_out
        answer.repeated_warnings = frozenset(not_rolled_out)
        answer.warnings += list_warnings({SLOWED_BY_QUOTA: rehearsal.slowed_by_quota})
        answer.not_played = {name: f"not rolled out: {why}" for name, why in rehearsal.not_rolled_out.items()}
        return answer


def _selected_nodes(cluster: Cluster, selector: SelectorSource) -> list[str]:
    return select_nodes(cluster.apiserver, [], selector) if selector else sorted(map(name_of, cluster.objects("nodes")))


def _target_release(cluster: Cluster, version: str | None) -> Release | None:
    return None if version is None else configure_release(version, None, cluster.config.release, "target_version")


def _run_on_both(cluster: Cluster, release: Release, steps: _Steps, show: Progress) -> Preflight:
    """Simulate the steps on the present and on the target version, and return the answer for the target version.

    Findings that the present version does not have are marked as new. The cluster is restarted for both versions, so that a difference
    cannot come from the restart.
    """
    current = restarted(cluster, cluster.config.release)
    target = restarted(cluster, release)
    known = run_on_copy(current, partial(steps.run, current), show, autoscales=True)
    answer = run_on_copy(target, partial(steps.run, target), show, autoscales=True)
    known_problems = {(each.kind, each.subject) for each in known.findings}
    for finding in answer.findings:
        finding.is_new = (finding.kind, finding.subject) not in known_problems
    answer.findings += refused_objects(current, target)
    answer.target_version = release.version
    if release.replaces:  # the version that the user asked for, if kubesim does not have it
        answer.unchecked[f"version {release.replaces}"] = f"it is not simulated, and runs as {release.version}"
    return answer


def _note_nodes_needed(answer: Preflight, needed: dict[str, int]) -> None:
    """Warn of the rollouts that have ended only because the made-up nodes outnumber their replicas."""
    stuck = {each.subject for each in answer.findings if each.kind == "rollout"}
    answer.nodes_needed = {name: count for name, count in needed.items() if name not in stuck and name not in answer.not_played}
    for name, count in answer.nodes_needed.items():
        cause = "its new Pod cannot run beside an old one, and no old Pod may stop first"
        advice = f"set spec.strategy.rollingUpdate.maxUnavailable to 1, or check with {spell_option('--nodes')}"
        answer.warnings.insert(
            0, f"the rollout of {name} needs at least {count:,} nodes, and never ends on {count - 1:,}: {cause}; {advice}"
        )


def _mark_harmful(answer: Preflight, patterns: Collection[str], strict: bool) -> None:
    """Decide which findings are harmful, and put those first. ``patterns`` match the ids of the findings that the user accepts."""
    if strict:
        reported = {each.subject for each in answer.findings if each.kind == "unchecked"}
        for name, effect in answer.unchecked.items():
            if name in reported:
                continue
            remedy = remedies.Remedy(name, "--trust", "give its name if you know that it admits the requests")
            answer.findings.append(advise(Finding("unchecked", name, effect), remedy, UPGRADE))
    for pattern in patterns:
        matches = [each for each in answer.findings if is_accepted_by(each, pattern)]
        if not matches:
            answer.warnings.insert(0, f"no finding matches the accepted {pattern}")
        for finding in matches:
            finding.accepted = True
    for finding in answer.findings:
        finding.harmful = not finding.accepted and (strict or not is_minor(finding))
    answer.findings.sort(key=lambda finding: (finding.accepted, is_minor(finding), finding.kind in SINGLE_REPLICA_KINDS))
