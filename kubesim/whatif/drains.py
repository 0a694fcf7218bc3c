"""``whatif.drain``: simulate draining nodes, all at once or as a rolling upgrade, and report what blocks the drain or is disrupted."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import overload

from kubesim.api.meta import key_of, labels_of, name_of
from kubesim.api.node_template import NodeTemplate
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.config import Duration, duration_ns
from kubesim.cluster.draining import Drained, empty_nodes
from kubesim.cluster.selecting import select_nodes
from kubesim.kernel.time import HOUR, SECOND, format_duration
from kubesim.report import Section
from kubesim.report.units import format_count
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object
from kubesim.whatif.answer import Answer
from kubesim.whatif.caveats import add_warnings, autoscaler_caveat, competing_pod_keys
from kubesim.whatif.impact import Impact, ImpactTracker, downtime
from kubesim.whatif.isolation import Progress, run_on_copy, run_until_idle
from kubesim.whatif.new_nodes import join, replacement_templates
from kubesim.whatif.pods import pods_on
from kubesim.whatif.self_check import placement_warnings

STALL_TIMEOUT_NS = 2 * HOUR  # how long to wait without progress in a cluster that never becomes idle


@dataclass(kw_only=True)
class Drain(Impact, Answer):
    """The result of a drain.

    It inherits its effects from ``Impact``: Pods that were ``moved``, are ``pending``, or are ``lost`` because they have no controller,
    and workloads that are ``degraded`` (have fewer ready Pods) or whose replacement Pods admission has ``refused``.

    Attributes:
        nodes: The nodes to drain.
        blocked_by: The PodDisruptionBudgets that still refuse an eviction, as ``namespace/name``.
        blocked: The Pods that could not be evicted, each with its budgets.
        terminating: Pods that stay terminating, so that kubectl would keep waiting.
        slow: The nodes that were emptied, but took longer than the timeout, with their seconds.
        steps: One entry for each batch of a rolling upgrade: ``nodes``, ``replacements``, ``evicted``, ``seconds`` and ``completed``.
        strict: Whether lost Pods, interruptions and delays also count as ``harmful``.
    """

    nodes: list[str]
    blocked_by: list[str]
    blocked: dict[str, list[str]]
    terminating: list[str]
    slow: dict[str, float] = field(default_factory=dict)
    steps: list[Object] = field(default_factory=list)
    strict: bool = False

    @property
    def harmful(self) -> bool:
        """Whether an eviction is refused, a replacement Pod is pending or rejected, or a Service never recovers.

        With ``strict``, any lost Pod, interruption or delay is harmful too.
        """
        # ``services`` has the downtime of each interrupted Service, or None for one that never recovers.
        is_lossy = self.lost or self.degraded or self.services or self.terminating or self.slow
        return bool(self.blocked or self.pending or self.refused or None in self.services.values() or (self.strict and is_lossy))

    def __str__(self) -> str:
        what = f"{'Replacing' if self.steps else 'Draining'} {format_count(len(self.nodes), 'node')}"
        end = f"is blocked by {', '.join(self.blocked_by or self.blocked)}" if self.blocked else "is not blocked"
        unrecovered_count = list(self.services.values()).count(None)
        effects = [
            (sum(self.pending.values()), "Pod", "left pending"),
            (len(self.lost), "Pod", "lost for good"),
            (len(self.terminating), "Pod", "stuck terminating"),
            (len(self.degraded.keys() - self.pending.keys()), "workload", "not recovered"),
            (unrecovered_count, "Service", "lost for good"),
            (len(self.services) - unrecovered_count, "Service", "interrupted"),
            (len(self.slow), "node", "slower than the timeout"),
        ]
        parts = [
            f"{format_count(len(self.moved), 'Pod')} moved",
            *(f"{format_count(count, noun)} {how}" for count, noun, how in effects if count),
        ]
        return f"{what} {end}: {', '.join(parts)}.{self.scaling_sentence()}"

    def sections(self) -> Sequence[Section]:
        """Return the tables of refused evictions, disruptions and moved Pods."""
        steps = [(", ".join(s["nodes"]), s["evicted"], s["seconds"], "replaced" if s["completed"] else "blocked") for s in self.steps]
        return [
            Section("Refused evictions", ("Pod", "PodDisruptionBudget"), [(pod, ", ".join(by)) for pod, by in self.blocked.items()]),
            *self.harm_sections(),
            Section("Lost for good: emptyDir data", ("Pod",), [(pod,) for pod in self.lost_data]),
            Section("Stuck terminating", ("Pod",), [(pod,) for pod in self.terminating]),
            Section("Slower than the timeout", ("Node", "Takes"), [(name, downtime(seconds)) for name, seconds in self.slow.items()]),
            Section("Batches", ("Nodes", "Evicted", "Seconds", "Result"), steps),
            Section("Moved", ("Pod", "From", "To"), [(move["pod"], move["from"], move["to"]) for move in self.moved]),
        ]


@dataclass(kw_only=True)
class Drains(Answer):
    """The results of draining nodes one at a time, each on its own copy.

    Attributes:
        harmful_nodes: The nodes whose drain is harmful.
        scenarios: The ``Drain`` of each node, the harmful ones first.
    """

    harmful_nodes: list[str]
    scenarios: list[Drain]

    @property
    def harmful(self) -> bool:
        """Whether any drain is harmful."""
        return bool(self.harmful_nodes)

    def __str__(self) -> str:
        harmless_count = len(self.scenarios) - len(self.harmful_nodes)
        blocked_count = sum(bool(each.blocked) for each in self.scenarios)
        other_count = len(self.harmful_nodes) - blocked_count
        harm_summary = f"; {blocked_count:,} blocked, and {other_count:,} harmful in another way" if self.harmful else ""
        return f"{harmless_count:,} of {format_count(len(self.scenarios), 'node')} can be drained{harm_summary}."

    def sections(self) -> Sequence[Section]:
        """The tables of what makes each node's drain harmful."""
        rows = [(each.nodes[0], *row) for each in self.scenarios for row in _problem_rows(each)]
        return [Section("What blocks or breaks", ("Node", "What", "Why"), rows)]


def _problem_rows(result: Drain) -> list[tuple[str, str]]:
    return [
        *((pod, f"eviction refused by {', '.join(budgets)}") for pod, budgets in result.blocked.items()),
        *result.reasons.items(),
        *((name, f"Service without a ready endpoint: {downtime(seconds)}") for name, seconds in result.services.items()),
        *((pod, "lost for good: it has no controller") for pod in result.lost),
        *((pod, "stuck terminating") for pod in result.terminating),
        *(("the drain", f"takes {downtime(seconds)}") for seconds in result.slow.values()),
    ]


@overload
def drain(
    cluster: Cluster, *nodes: str, selector: str = "", rolling: int | None = None, timeout: Duration = "10m", strict: bool = False,
    progress: Progress | None = None, each: None = None,
) -> Drain: ...  # fmt: skip
@overload
def drain(
    cluster: Cluster, *nodes: str, selector: str = "", rolling: int | None = None, timeout: Duration = "10m", strict: bool = False,
    progress: Progress | None = None, each: str,
) -> Drains: ...  # fmt: skip
def drain(
    cluster: Cluster,
    *nodes: str,
    selector: str = "",
    rolling: int | None = None,
    timeout: Duration = "10m",
    strict: bool = False,
    progress: Progress | None = None,
    each: str | None = None,
) -> Drain | Drains:
    """Drain nodes on a copy of the cluster, and let the controllers react. A drain goes on for as long as it makes progress.

    Args:
        cluster: The cluster to examine, which is not modified.
        nodes: Node names.
        selector: A label selector, in place of names.
        rolling: Rehearse an upgrade: add this many fresh nodes, drain and remove as many old ones, and repeat until one is blocked.
        timeout: A node that takes more virtual time than this is reported as slow.
        strict: Count lost Pods, interrupted Services, workloads that do not recover and slow nodes as harmful too.
        progress: Called with a line of text from time to time.
        each: ``"node"``: drain each node separately, among the selected ones or all, and return ``Drains``.

    Raises:
        ValueError: A node is unknown, or none is selected.
    """
    if each not in (None, "node"):
        raise ValueError(f'each is {each!r}; expected "node"')
    if rolling is not None and rolling < 1:
        raise ValueError(f"rolling is {rolling}; expected 1 or more nodes at a time")
    selects_all = each and not nodes and not selector
    chosen = list(map(name_of, cluster.objects("nodes"))) if selects_all else nodes
    names = select_nodes(cluster.apiserver, chosen, selector)
    timeout_ns = duration_ns("timeout", timeout)

    def experiment(show_progress: Progress) -> Drain | Drains:
        pods = pods_on(cluster, names)
        competing_pods = competing_pod_keys(cluster)  # pending, terminating or finished; they matter if capacity is short
        model_warnings = placement_warnings(cluster, pods)  # about Pods whose current node the simulated scheduler would reject
        run = partial(_drain, cluster, ImpactTracker(cluster), rolling, timeout_ns, strict)
        answer: Drain | Drains = _drain_each(cluster, run, names, show_progress) if each else run(names, show_progress)
        has_pending_pods = any(one.pending for one in (answer.scenarios if isinstance(answer, Drains) else [answer]))
        answer.warnings += [*(autoscaler_caveat(cluster) if has_pending_pods else ()), *model_warnings]
        # If the cluster was loaded from a dump, warn about missing kinds, and about the assumptions made for the objects involved.
        involved_names = [*names, *(competing_pods if has_pending_pods else ())]
        add_warnings(answer, cluster, pods, needed_kinds=("PodDisruptionBudget", "PersistentVolume"), names=involved_names)
        return answer

    # If the cluster has a node autoscaler, it may add nodes for the evicted Pods.
    return run_on_copy(cluster, experiment, progress, autoscales=True)


def drain_until_stalled(cluster: Cluster, names: Sequence[str]) -> Drained:
    """Drain nodes until they are empty or the drain makes no more progress."""
    cluster.cordon(*names)
    # The timeout restarts whenever an eviction is accepted or a Pod disappears.
    return empty_nodes(cluster, names, STALL_TIMEOUT_NS, extends_timeout=True)


def _drain_each(cluster: Cluster, run: partial[Drain], names: list[str], show_progress: Progress) -> Drains:
    def drain_alone(name: str, copy: Cluster) -> Drain:
        # ``branch`` calls this in a forked process, where the cluster that ``run`` is bound to is the copy. No progress is shown.
        return run([name], lambda text: None)

    scenarios = []
    for number, name in enumerate(names, 1):
        show_progress(f"drain {number:,} of {len(names):,}: {name}")
        scenarios.append(cluster.branch(partial(drain_alone, name)))
    scenarios.sort(key=lambda scenario: not scenario.harmful)
    return Drains(harmful_nodes=[scenario.nodes[0] for scenario in scenarios if scenario.harmful], scenarios=scenarios)


def _drain(
    cluster: Cluster, tracker: ImpactTracker, rolling: int | None, timeout_ns: int, strict: bool, names: list[str], show_progress: Progress
) -> Drain:
    """Drain or replace the nodes ``names``, let the cluster become idle, and collect the result."""
    show_progress(f"draining {format_count(len(names), 'node')}")
    templates = replacement_templates(cluster, names) if rolling else {}
    old_and_new_labels = ((labels_of(cluster.get("Node", name)), labels_of(template.named(name))) for name, template in templates.items())
    dropped_labels = sorted({key for old, new in old_and_new_labels for key in old if key not in new})
    steps: list[Object] = []
    if rolling:
        drained, steps = _rolling_upgrade(cluster, templates, rolling, show_progress)
    else:
        drained = drain_until_stalled(cluster, names)
    run_until_idle(cluster, STALL_TIMEOUT_NS)
    unfinished = {*drained.blocked, *drained.terminating}
    remaining_pods = {key_of(pod): pod for pod in cluster.objects("pods") if key_of(pod) in unfinished}
    stuck = [key for key in drained.terminating if key in remaining_pods and "deletionTimestamp" in remaining_pods[key]["metadata"]]
    occupied_nodes = {remaining_pods[key]["spec"].get("nodeName") for key in (*drained.blocked, *stuck) if key in remaining_pods}
    slow = {name: seconds for name, seconds in drained.seconds.items() if seconds * SECOND > timeout_ns and name not in occupied_nodes}
    answer = Drain(
        nodes=names, blocked_by=drained.blocked_by, blocked=drained.blocked, terminating=stuck, slow=slow, steps=steps, strict=strict,
        **vars(tracker.impact()),
    )  # fmt: skip
    subjects_by_warning = {
        f"the drain is not blocked, but takes longer than the timeout of {format_duration(timeout_ns)}": list(slow),
        "replacement nodes lack the labels that only some nodes of their pool have": dropped_labels if answer.pending else [],
        f"the cluster was still busy {format_duration(STALL_TIMEOUT_NS)} after the drain": []
        if cluster.converged
        else list(answer.degraded),
    }
    answer.warnings = [f"{text}: {list_briefly(subjects)}" for text, subjects in subjects_by_warning.items() if subjects]
    return answer


def _rolling_upgrade(
    cluster: Cluster, templates: dict[str, NodeTemplate], size: int, show_progress: Progress
) -> tuple[Drained, list[Object]]:
    """Replace the nodes in batches of ``size``, until one is blocked. Return the last drain with all timings, and a row per batch."""
    names, steps, last_drain = list(templates), [], Drained()
    for start in range(0, len(names), size):
        show_progress(f"replacing node {start + 1} of {len(names)}")
        batch = names[start : start + size]
        replacements = join(cluster, [(templates[name], "replacement-", 1) for name in batch])  # (template, name prefix, count)
        drained = drain_until_stalled(cluster, batch)
        last_drain = Drained(drained.evicted, drained.blocked, drained.terminating, last_drain.seconds | drained.seconds)
        outcome = {"evicted": len(drained.evicted), "seconds": round(sum(drained.seconds.values())), "completed": not drained.blocked}
        steps.append({"nodes": batch, "replacements": replacements, **outcome})
        if drained.blocked:
            break
        for name in batch:
            cluster.remove_node(name)
    return last_drain, steps
