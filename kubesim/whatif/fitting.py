"""The what-if analysis ``whatif.capacity``: count how many more Pods fit into a cluster.

It creates Pods one by one on a copy of the cluster, until one is refused, has no room or cannot start. If several workloads are given, it
counts *sets*: one set is all replicas of all these workloads.

The count alone does not tell whether the manifests can be applied, since a rollout needs extra room and frees that of the old Pods. So the
verdict comes from a second copy of the cluster, on which the manifests are applied and the ready Pods are compared.
"""

import re
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from kubesim.api.meta import key_of, name_of, namespace_of
from kubesim.api.problems import ManifestError
from kubesim.cluster.cluster import Cluster, Source
from kubesim.cluster.install.installing import apply_objects, dropped_keys
from kubesim.report import Section
from kubesim.report.units import format_count
from kubesim.scheduler.pending import PendingCause, describe, describe_with_advice
from kubesim.whatif.answer import Answer
from kubesim.whatif.caveats import add_warnings, autoscaler_caveat, competing_pod_keys
from kubesim.whatif.comparison import Comparison
from kubesim.whatif.demand import SCALABLE_KINDS, Demand, in_placement_order, schedulable_demand, workload_key
from kubesim.whatif.filling import Filler
from kubesim.whatif.findings import Finding, counted, marked, shortfalls
from kubesim.whatif.hook_checks import hook_findings, install_and_try_hooks, rehearse_hooks, uncounted_warnings
from kubesim.whatif.inputs import read_inputs
from kubesim.whatif.isolation import SETTLE_TIMEOUT, Progress, run_until_idle
from kubesim.whatif.outsiders import Outsiders
from kubesim.whatif.pods import Reason, is_active, kind_of, node_of, requests_nothing, without_requests_sentence, workload_of
from kubesim.whatif.policies import DumpedPolicies
from kubesim.whatif.shapes import WorkloadTemplate, prepare_templates
from kubesim.whatif.upgrades import STALL_TIMEOUT_NS, await_rollouts
from kubesim.workload.hooks import Stages, stages_of
from kubesim.workload.manifests import Manifest

PODS_MAX = 100_000
SENTENCE_END = re.compile(r"\.(?: |$)")  # not the dot in a name such as "nvidia.com/gpu"
# A number of nodes, and the text up to the next such number. "2 Insufficient cpu, 3 Too many pods" has two matches.
COUNTED_REASON = re.compile(r"(?:^|, )(\d+) (.*?)(?=, \d+ |$)")


@dataclass(kw_only=True)
class Capacity(Answer):
    """How much more fits.

    Attributes:
        fits: How many more fit, in ``unit``.
        unit: "Pod" if one Pod or workload was given. "set" if several were given; then complete copies of all of them are counted.
        required: How many must fit, including the extra Pods of a rollout that has no room. If fewer do, ``harmful`` is true.
        running: The replicas of each workload that already run, and so are not required again.
        message: What the scheduler, admission or the kubelet says about the first Pod that does not fit; empty if the limit was reached.
        runs_out: The reasons in that message, each with its number of nodes.
        causes: What that Pod asks for, what the nodes offer, and which field differs.
        stopped_at: The workload of that Pod.
        nodes: The number of new Pods on each node.
        workloads: The number of new Pods of each workload.
        next_set: The Pods of each workload that got a node in the first set that does not fit.
        preempted: Existing Pods that were preempted to make room.
        fits_without_preemption: How many fitted before the first preemption.
    """

    fits: int = 0
    unit: str
    required: int = 0
    running: dict[str, int] = field(default_factory=dict)
    message: str = ""
    runs_out: dict[str, int] = field(default_factory=dict)
    causes: list[PendingCause] = field(default_factory=list)
    stopped_at: str = ""
    nodes: dict[str, int] = field(default_factory=dict)
    workloads: dict[str, int] = field(default_factory=dict)
    next_set: dict[str, int] = field(default_factory=dict)
    preempted: list[str] = field(default_factory=list)
    fits_without_preemption: int = 0

    requests_note = ""  # the sentence on the Pods that request nothing. It is no field, since the JSON has it in the summary
    _device_cause = ""  # why the next Pod gets no devices. The JSON has it at the end of the message

    def __str__(self) -> str:
        text = f"There is room for {'' if self.message else 'at least '}{format_count(self.fits, f'more {self.unit}')}"
        if self.preempted:
            text += f" by preempting {format_count(len(self.preempted), 'Pod')}, and for {self.fits_without_preemption:,} without"
        if self.fits < self.required:
            text += f"; {self.required:,} required"
        if self.running:
            text += f" besides the {format_count(sum(self.running.values()), 'replica')} already running"
        if effects := counted(self._other_findings()):
            text += f". Applying the manifests is harmful: {', '.join(effects)}"
        return f"{text}.{self.requests_note}{self._unchecked_sentence()}"

    def _other_findings(self) -> list[Finding]:
        """Return the findings that the count does not explain.

        If too few fit, the count already says that Pods are missing, and only a stuck rollout is worth mentioning besides.
        """
        if self.fits >= self.required:
            return self.findings
        return [each for each in self.findings if each.kind == "rollout"]

    def sections(self) -> Sequence[Section]:
        """Return the tables of why the next Pod does not fit, and of where the new Pods were placed."""
        reasons: list[tuple[str, object]] = list(self.runs_out.items())
        if self.message and not reasons:
            reasons = [(self.message, "all")]
        must_change = self.fits < self.required
        diagnosis = describe_with_advice(self.causes) if must_change else describe(self.causes)
        diagnosis += f" {self._device_cause}"
        return [
            Section("What applying them breaks", ("What", "Why"), [(each.subject, each.why()) for each in self._other_findings()]),
            Section(f"Why the next Pod of {self.stopped_at} does not fit", ("Reason", "Nodes"), reasons, diagnosis.strip()),
            Section("What fits", ("Workload", "Pods"), list(self.workloads.items()) if self.unit == "set" else []),
            Section(
                "Pods of the next set that get a node",
                ("Workload", "Pods"),
                list(self.next_set.items()),
                "A set is all replicas of all workloads.",
            ),
            Section("Where", ("Node", "Pods"), list(self.nodes.items())),
            Section("Preempted", ("Pod",), [(pod,) for pod in self.preempted]),
        ]


def capacity(
    cluster: Cluster | Source,
    *sources: Source,
    at_least: int | None = None,
    limit: int = PODS_MAX,
    namespace: str | None = None,
    progress: Progress | bool | None = None,
    trust: Collection[str] = (),
    recursive: bool = False,
) -> Capacity:
    """Count how many more of a Pod, a workload or a set of workloads fit into a copy of the cluster.

    Args:
        cluster: The cluster to examine, which is not modified; or the first manifest, for the default nodes of ``Cluster``.
        sources: Manifests, as for ``Cluster.apply``. Objects other than Pods and replicated workloads are applied once.
        at_least: How many must fit, or else the result is ``harmful``. By default, it is harmful if applying the manifests leaves any
            workload with too few ready Pods.
        limit: Stop after this many Pods.
        namespace: That of the manifests' objects that name none, and of a chart's release.
        progress: Called with a line of text from time to time.
        trust: As for ``drain``.
        recursive: Also read the subfolders of a folder of manifests.

    Raises:
        ValueError: The manifests are invalid, or have no Pod or workload.
    """
    if limit < 1:
        raise ValueError(f"limit is {limit}; expected 1 or more")
    inputs = read_inputs(cluster, sources, recursive, namespace)
    cluster = inputs.cluster
    stages = stages_of(inputs.manifest, cluster.apiserver.peek)
    manifest = in_placement_order(stages.main)

    def experiment(show_progress: Progress) -> Capacity:
        # This notes the webhooks, policies and operators that could change the result.
        outsiders = Outsiders(cluster, DumpedPolicies(cluster, inputs.manifest, trust), trust)
        # The manifest is rewritten so that all its Pods get created and scheduled.
        demand = schedulable_demand(cluster, manifest)
        # Hooks get an installation of their own, because they need the real workloads, with their claims and with Jobs that finish.
        hooks = rehearse_hooks(cluster, stages) if stages.before or stages.after else []
        # Without ``at_least``, the verdict comes from applying the manifests. ``branch`` does that on a second copy of the cluster.
        findings = cluster.branch(partial(_apply_and_compare, manifest, demand, limit)) if at_least is None else []

        templates = _to_count(_install_all_but_workloads(cluster, demand))
        run_until_idle(cluster, SETTLE_TIMEOUT)  # let the work in progress finish first
        competing_keys = competing_pod_keys(cluster)  # the pending, terminating and finished Pods, before the copies are created
        running = _running_replicas(cluster, templates, demand)
        filler = Filler(cluster, show_progress)
        answer = _count(filler, templates, limit)
        answer.requests_note = _requests_note(filler, templates)

        if at_least is None:
            answer.running = running
            answer.required = _required(answer, templates, findings)
        else:
            answer.required = at_least
            findings = _too_few(answer)
        answer.findings = marked([*hook_findings(hooks), *findings], strict=True)
        answer.unchecked = outsiders.unchecked
        answer.warnings = [*demand.warnings, *uncounted_warnings([*stages.before, *stages.after]), *outsiders.warnings]
        _add_caveats(answer, cluster, filler, templates, competing_keys)
        return answer

    return inputs.ask(experiment, progress, " after filling")


def _to_count(templates: list[WorkloadTemplate]) -> list[WorkloadTemplate]:
    """Leave out the workloads without replicas. If none has any, the question can only be about one Pod of each."""
    return [each for each in templates if each.replicas] or [each._replace(replicas=1) for each in templates]


def _count(filler: Filler, templates: Sequence[WorkloadTemplate], limit: int) -> Capacity:
    """Fill the cluster, and return the counts."""
    units = filler.fill(templates, limit)
    copies = [copy for unit in units for copy in unit]
    counts_sets = len(templates) > 1
    set_size = sum(each.replicas for each in templates) if counts_sets else 0
    surplus_copies = filler.copies[len(copies) :]
    copy_count_by_node = Counter(sorted(node_of(copy.pod) for copy in copies))  # sorted, so that ties are in the order of the names
    copy_count_by_workload = Counter(copy.workload for copy in copies)
    next_set = Counter(copy.workload for copy in surplus_copies[:set_size])
    preempted_keys = list(map(key_of, filler.preempted()))
    fits_without_preemption = sum(not unit[-1].follows_preemption for unit in units)
    answer = Capacity(
        fits=len(units),
        unit="set" if counts_sets else "Pod",
        message=filler.message,
        runs_out=_reason_counts(filler.message),
        causes=filler.causes,
        stopped_at=filler.stopped_at,
        nodes=dict(copy_count_by_node.most_common()),
        workloads=dict(copy_count_by_workload),
        next_set=dict(next_set),
        preempted=preempted_keys,
        fits_without_preemption=fits_without_preemption,
    )
    answer._device_cause = filler.device_cause
    return answer


def _requests_note(filler: Filler, templates: Sequence[WorkloadTemplate]) -> str:
    """Say how many of the replicas request nothing. Only their copies show that, since admission may add requests."""
    replicas = {each.workload: each.replicas for each in templates}
    without_requests = Counter({name: replicas[name] for name, pod in filler.last_copies.items() if requests_nothing(pod)})
    return without_requests_sentence(without_requests, sum(replicas.values()))


def _reason_counts(message: str) -> dict[str, int]:
    """Parse the scheduler's message, as in "0/5 nodes are available: 2 Insufficient cpu, 3 Insufficient memory. ..."."""
    _, _, explanation = message.partition("nodes are available: ")
    first_sentence = SENTENCE_END.split(explanation)[0]
    counts = {reason: int(nodes) for nodes, reason in COUNTED_REASON.findall(first_sentence)}
    return dict(Counter(counts).most_common())


def _running_replicas(cluster: Cluster, templates: Sequence[WorkloadTemplate], demand: Demand) -> dict[str, int]:
    """Count the Pods that have a node, for each of the replicated workloads that has some."""
    counts = Counter(workload_of(cluster, pod) for pod in cluster.objects("pods") if is_active(pod) and node_of(pod))
    running = {}
    for template in templates:
        # If the template is a ReplicaSet that stands for a custom workload, the running Pods belong to that workload.
        count = counts[demand.substitutes.get(template.workload, template.workload)]
        if count and kind_of(template.workload) in SCALABLE_KINDS:
            running[template.workload] = count
    return running


def _install_all_but_workloads(cluster: Cluster, demand: Demand) -> list[WorkloadTemplate]:
    """Take Helm's steps without the hooks and the workloads, and return a template for each workload. No time passes."""
    templates: list[WorkloadTemplate] = []

    def apply(manifest: Manifest) -> None:
        templates.extend(prepare_templates(cluster, manifest))

    install_and_try_hooks(cluster, Stages([], demand.manifest, []), apply, settle=lambda: None)
    return templates


def _apply_and_compare(manifest: Manifest, demand: Demand, limit: int, cluster: Cluster) -> list[Finding]:
    """Update the workloads that run already, add the Pods of the others, and return the workloads that then lack ready Pods.

    ``manifest`` is as the user gave it, and ``demand`` is its rewritten form.
    """
    comparison = Comparison(cluster)
    templates = _install_all_but_workloads(cluster, demand)
    running = _running_replicas(cluster, templates, demand)

    # Roll out the workloads that run already.
    applied = schedulable_demand(cluster, manifest, will_be_applied=True).manifest
    updates = tuple(item for item in applied.items if workload_key(item.object) in running)
    try:
        apply_objects(cluster, replace(applied, items=updates))
    except ManifestError as error:
        return [Finding("refused", manifest.source, str(error))]
    await_rollouts(cluster, comparison, running)

    # Create the Pods of the others. No controller asks for these copies, so the comparison must be told to expect them.
    filler = Filler(cluster, lambda text: None)
    for template in templates:
        if template.workload in running:
            comparison.expect(template.workload)
        else:
            comparison.expect(template.workload, extra=template.replicas)
            filler.place([template] * min(template.replicas, limit))
    run_until_idle(cluster, STALL_TIMEOUT_NS)

    dropped = dropped_keys(manifest)
    readiness = {name: each for name, each in comparison.result().items() if name not in dropped}
    if filler.stopped_at:  # a refused copy leaves no Pod that could tell why
        readiness[filler.stopped_at].set_reason(Reason(filler.message))
    return list(shortfalls(readiness))


def _too_few(answer: Capacity) -> list[Finding]:
    """Return a finding if fewer fit than are required."""
    if answer.fits >= answer.required:
        return []
    return [Finding("no-room", answer.stopped_at, f"{answer.fits:,} of {answer.required:,} fit: {answer.message}")]


def _required(answer: Capacity, templates: Sequence[WorkloadTemplate], findings: Sequence[Finding]) -> int:
    """Return how many more Pods or sets the manifests need. ``findings`` is what went wrong when they were applied."""
    workloads = {template.workload for template in templates}
    failed_count = sum(each.count for each in findings if each.subject in workloads)  # each pending Pod, and 1 for any other finding
    new_count = _new_count(answer, templates)
    if not failed_count:  # everything got ready, so the count must not say that too few fit
        return min(new_count, answer.fits)
    if answer.unit == "set":
        return 1
    return max(new_count, failed_count)  # even without new replicas, the extra Pod of a rollout may have stayed pending


def _new_count(answer: Capacity, templates: Sequence[WorkloadTemplate]) -> int:
    """Return how many Pods or sets the manifests add to those that run already."""
    if answer.unit == "set":
        return 0 if answer.running else 1
    return max(templates[0].replicas - sum(answer.running.values()), 0)


def _add_caveats(
    answer: Capacity, cluster: Cluster, filler: Filler, templates: Sequence[WorkloadTemplate], competing_keys: list[str]
) -> None:
    """Add those warnings from the loading of the dump that concern this answer.

    They concern it if they are about the copies, an existing Pod of their workload, the competing Pods or the nodes. For a workload without
    an existing Pod, its namespace is taken instead.
    """
    if answer.harmful:
        answer.warnings += autoscaler_caveat(cluster)  # a node autoscaler that is not simulated might make room
    existing_pod_by_workload = {workload_of(cluster, pod): pod for pod in filler.existing}
    pods = list(filler.last_copies.values())
    keys = [*competing_keys, *map(name_of, cluster.objects("nodes"))]
    for template in templates:
        if pod := existing_pod_by_workload.get(template.workload):
            pods.append(pod)
        else:
            keys.append(namespace_of(template.pod))
    add_warnings(answer, cluster, pods, needed_kinds=("ResourceQuota", "LimitRange"), names=keys)
