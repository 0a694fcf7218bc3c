"""``whatif.drain``: simulate draining nodes, all at once or as a rolling upgrade, and report what blocks the drain or is disrupted.

The drain runs on a copy of the cluster. ``upgrades.py`` drains one *batch* of nodes at a time, an ``ImpactTracker`` records what happens to
the workloads, and this module turns both into a ``Drain``.

``Outsiders`` are the webhooks and policies of the real cluster that are not simulated. Those that could change the result are listed in the
answer's ``unchecked``, and are called its *conditions*. A *budget* is a PodDisruptionBudget. In this module, a *scenario* is the
``Drain`` of one simulation; ``each="node"`` gives one per node.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple, overload

from kubesim._base.spelling import spell_option
from kubesim.api.meta import key_of, name_of
from kubesim.api.node_labels import ZONE, zone_of
from kubesim.api.selectors import SelectorSource
from kubesim.cluster.cluster import Cluster, Source
from kubesim.cluster.config import Duration, duration_ns
from kubesim.cluster.selecting import select_nodes
from kubesim.controllers.volume import claims_of_pod
from kubesim.forking.child_process import report
from kubesim.kernel.time import format_duration
from kubesim.report import Section
from kubesim.report.units import format_count
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object
from kubesim.whatif.answer import Answer
from kubesim.whatif.caveats import DisruptionCaveats, list_warnings
from kubesim.whatif.disruption import Disruption
from kubesim.whatif.findings import Finding, counted, downtime, kept_by, marked, severity
from kubesim.whatif.impact import Impact, failed_installation, totals_of
from kubesim.whatif.inputs import read_inputs, split_node_names
from kubesim.whatif.isolation import Progress, run_each, run_until_idle
from kubesim.whatif.new_nodes import next_zones
from kubesim.whatif.pods import has_rule_about, node_of
from kubesim.whatif.preflights.advice import UPGRADE, Advice, advice_section, merged
from kubesim.whatif.upgrades import STALL_TIMEOUT_NS, Batch, Upgrade, drain_batch, upgrade_batches

INTERRUPTIONS = ("interrupted", "down", "single", "brief")  # the kinds of finding in which no Pod serves for a while
ZONE_TOLERANCE_SECONDS = 60  # an interruption can be this much longer by chance, merely because the Pods were placed differently


@dataclass(kw_only=True)
class Drain(Impact, Answer):
    """The result of a drain.

    It inherits its effects from ``Impact``: Pods that were ``moved``, are ``pending``, or are ``lost`` because they have no controller,
    and workloads that are ``degraded`` (have fewer ready Pods) or whose replacement Pods admission has ``refused``.

    Attributes:
        nodes: The nodes to drain.
        blocked_by: The PodDisruptionBudgets that still refuse an eviction, as ``namespace/name``.
        blocked: The Pods that could not be evicted, each with its budgets, or with the webhook that is down and fails the eviction.
        terminating: Pods that stay terminating, so that kubectl would keep waiting.
        finalizers: Those of them that have stopped, each with the finalizers that keep it.
        returned: Pods that were created on a node after it was cordoned, so that it is not empty, each with that node.
        slow: The nodes that were emptied, but took longer than the timeout, with their seconds.
        steps: One entry for each batch of a rolling upgrade: ``nodes``, ``replacements``, ``evicted``, ``seconds`` and ``completed``.
        strict: Whether slow nodes and whatever is ``unchecked`` also count as ``harmful``.
    """

    nodes: list[str]
    blocked_by: list[str] = field(default_factory=list)
    blocked: dict[str, list[str]] = field(default_factory=dict)
    terminating: list[str] = field(default_factory=list)
    finalizers: dict[str, list[str]] = field(default_factory=dict)
    returned: dict[str, str] = field(default_factory=dict)
    slow: dict[str, float] = field(default_factory=dict)
    steps: list[Object] = field(default_factory=list)
    strict: bool = False

    def __str__(self) -> str:
        verb = "Draining"
        if self.steps:
            verb = "Replacing" if self.steps[0]["replacements"] else "Upgrading"
        notes = failed_installation(self.findings) + self._unchecked_sentence()
        return f"{verb} {format_count(len(self.nodes), 'node')} {self._verdict()}: {self.effects_sentence()}{notes}"

    def _verdict(self) -> str:
        if self.blocked:
            blockers = sorted(set(chain(*self.blocked.values())))
            return f"is blocked by {', '.join(blockers or self.blocked)}"
        if self.terminating:
            return "never ends"
        if self.harmful:
            return "is harmful"
        return "passes the budgets" if self.unchecked else "is not blocked"

    def sections(self) -> Sequence[Section]:
        """Return the tables of what blocks or breaks, of the batches and of the moved Pods."""
        steps = []
        for step in self.steps:
            result = "upgraded" if step["completed"] else "blocked"
            steps.append((", ".join(step["nodes"]), step["evicted"], step["seconds"], result))
        return [
            *self.harm_sections(),
            Section("Lost for good: emptyDir data", ("Pod",), [(pod,) for pod in self.lost_data]),
            Section("Batches", ("Nodes", "Evicted", "Seconds", "Result"), steps),
            Section("Moved", ("Pod", "From", "To"), [(move["pod"], move["from"], move["to"]) for move in self.moved]),
        ]


@dataclass(kw_only=True)
class Drains(Answer):
    """The results of draining nodes one at a time, each on its own copy.

    Attributes:
        harmful_nodes: The nodes whose drain is harmful.
        scenarios: The ``Drain`` of each node, the harmful ones first.
        advice: The changes that the scenarios ask for, each once.
    """

    harmful_nodes: list[str]
    scenarios: list[Drain]
    advice: list[Advice] = field(default_factory=list)

    def __str__(self) -> str:
        count = len(self.scenarios)
        summary = self._harm_summary() if self.harmful_nodes else f"{count:,} of {format_count(count, 'node')} can be drained"
        return f"{summary}.{failed_installation(self.findings)}{self._unchecked_sentence()}"

    def _harm_summary(self) -> str:
        """Say how many drains finish, and what harm those do. A short interruption must not read like a blocked drain."""
        finished = [each for each in self.scenarios if not each.blocked and not each.terminating]
        parts = [f"{len(finished):,} of {format_count(len(self.scenarios), 'drain')} {'finishes' if len(finished) == 1 else 'finish'}"]
        if blocked_count := sum(bool(each.blocked) for each in self.scenarios):
            parts.append(f"{blocked_count:,} blocked")
        if stuck_count := len(self.scenarios) - len(finished) - blocked_count:
            parts.append(f"{stuck_count:,} with Pods stuck terminating")
        harms = [finding for each in finished for finding in each.findings if finding.harmful]
        if harms:
            harmful = f"{sum(each.harmful for each in finished):,} harmful{' in another way' if len(parts) > 1 else ''}"
            lengths = [each.seconds for each in harms if each.kind in INTERRUPTIONS and each.seconds]
            effects = counted(sorted((each for each in harms if each.kind not in INTERRUPTIONS or not each.seconds), key=severity))
            effects += [f"the longest interruption is {max(lengths):,.0f} s"] if lengths else []
            parts.append(f"{harmful}: {', '.join(effects)}")
        return "; ".join(parts)

    def sections(self) -> Sequence[Section]:
        """The table of what each node's drain blocks or breaks."""
        rows = [(each.step, each.subject, each.why()) for each in self.findings]
        return [Section("What blocks or breaks", ("Node", "What", "Why"), rows), advice_section(self.advice)]


@overload
def drain(
    cluster: Cluster | Source, *nodes: Source, selector: SelectorSource = "", rolling: int | None = None, timeout: Duration = "10m",
    strict: bool = False, progress: Progress | bool | None = None, each: None = None, surge_zone: str = "same", trust: Collection[str] = (),
    recursive: bool = False, namespace: str | None = None,
) -> Drain: ...  # fmt: skip
@overload
def drain(
    cluster: Cluster | Source, *nodes: Source, selector: SelectorSource = "", rolling: int | None = None, timeout: Duration = "10m",
    strict: bool = False, progress: Progress | bool | None = None, each: str, surge_zone: str = "same", trust: Collection[str] = (),
    recursive: bool = False, namespace: str | None = None,
) -> Drains: ...  # fmt: skip
def drain(
    cluster: Cluster | Source,
    *nodes: Source,
    selector: SelectorSource = "",
    rolling: int | None = None,
    timeout: Duration = "10m",
    strict: bool = False,
    progress: Progress | bool | None = None,
    each: str | None = None,
    surge_zone: str = "same",
    trust: Collection[str] = (),
    recursive: bool = False,
    namespace: str | None = None,
) -> Drain | Drains:
    """Drain nodes on a copy of the cluster, and let the controllers react. A drain goes on for as long as it makes progress.

    Args:
        cluster: The cluster to examine, which is not modified; or the first manifest, for the default nodes of ``Cluster``.
        nodes: Node names, and manifests to apply first. A string is a manifest if it names a file and no node of the cluster.
            Manifests without names or a selector mean ``each="node"``, or with ``rolling`` an upgrade of all nodes.
        selector: A label selector, in place of names.
        rolling: Rehearse an upgrade: add this many fresh nodes, drain as many old ones at once, remove them, and repeat until one is
            blocked. With 0, no node is added, and one at a time is drained and upgraded in place.
        timeout: A node that takes more virtual time than this is reported as slow.
        strict: Count slow nodes and whatever is ``unchecked`` as harmful too.
        progress: Called with a line of text from time to time.
        each: ``"node"``: drain each node separately, among the selected ones or all, and return ``Drains``.
        surge_zone: Where a fresh node comes up: in the ``"same"`` zone as the old one, or in the ``"next"`` zone of its pool.
        trust: The names of webhooks and policies that you know to admit the requests, so that they are not ``unchecked``.
        recursive: Also read the subfolders of a folder of manifests.
        namespace: That of the manifests' objects that name none, and of a chart's release.

    Raises:
        ValueError: A node is unknown, none is selected, or the manifests are invalid.
    """
    if each not in (None, "node"):
        raise ValueError(f'each is {each!r}; expected "node"')
    if rolling is not None and rolling < 0:
        raise ValueError(f"rolling is {rolling}; expected a number of extra nodes, or 0 for an upgrade in place")
    if surge_zone not in (("same", "next") if rolling else ("same",)):
        raise ValueError(f'surge_zone is {surge_zone!r}; expected "same", or "next" for a rolling upgrade that adds nodes')
    upgrade = None if rolling is None else Upgrade(rolling, changes_zone=surge_zone == "next")
    timeout_ns = duration_ns("timeout", timeout)
    named, sources = split_node_names(cluster, nodes)
    inputs = read_inputs(cluster, sources, recursive, namespace)
    inputs.refuse_dump()
    cluster = inputs.cluster
    selects_all = (each or inputs.manifest.items) and not named and not selector
    if selects_all and rolling is None:
        each = "node"

    def experiment(show: Progress) -> Drain | Drains:
        disruption = Disruption(inputs, trust)
        names = select_nodes(cluster.apiserver, list(map(name_of, cluster.objects("nodes"))) if selects_all else named, selector)
        caveats = DisruptionCaveats(cluster, names)  # what the simulation may get wrong about the Pods on these nodes
        in_only_zone = sorted(set(names).difference(next_zones(cluster))) if surge_zone == "next" else []
        drainer = _Drainer(cluster, upgrade, timeout_ns, disruption)
        answer: Drain | Drains
        if each:
            answer = drainer.drain_each(names, strict, show)
        else:
            compares_zones = rolling and surge_zone == "same" and _depends_on_zones(cluster, caveats.pods)
            answer = drainer.upgrade_and_compare_zones(names, rolling or 0, show) if compares_zones else drainer.drain(names, show)
            _mark_harmful(answer, strict)
        answer.warnings += list_warnings({"a fresh node has no next zone, since the pool of these nodes has no other": in_only_zone})
        disruption.add_installation(answer, answer.advice)
        caveats.add_to(answer, has_pending_pods=any(finding.kind == "pending" for finding in answer.findings))
        return answer

    # If the cluster has a node autoscaler, it may add nodes for the evicted Pods.
    return inputs.ask(experiment, progress, " before a drain" if each else "", autoscales=True)


class _Drainer(NamedTuple):
    """Simulates drains on ``cluster``, which is a copy of the user's. For a plain drain, ``upgrade`` is None."""

    cluster: Cluster
    upgrade: Upgrade | None
    timeout_ns: int
    disruption: Disruption

    def drain_each(self, names: list[str], strict: bool, show: Progress) -> Drains:
        """Drain each node on a further copy of the cluster, and combine the results."""
        scenarios = run_each(self.cluster, "drain", names, lambda name: self.drain([name], show=lambda text: None), show)
        for scenario in scenarios:
            _mark_harmful(scenario, strict, step=scenario.nodes[0])
        scenarios.sort(key=lambda scenario: not scenario.harmful)
        harmful_nodes = [scenario.nodes[0] for scenario in scenarios if scenario.harmful]
        return Drains(harmful_nodes=harmful_nodes, scenarios=scenarios, **totals_of(scenarios))

    def upgrade_and_compare_zones(self, names: list[str], surge: int, show: Progress) -> Drain:
        """Upgrade the nodes. A provider may start a fresh node in any zone, so first try other zones, on a further copy of the cluster."""
        in_next_zone = self._replace(upgrade=Upgrade(surge, changes_zone=True))
        elsewhere = self.cluster.branch(lambda copy: in_next_zone.drain(names, show=report), progress=show)
        answer = self.drain(names, show)
        _compare_zones(answer, elsewhere)
        return answer

    def drain(self, names: list[str], show: Progress) -> Drain:
        """Drain or upgrade the nodes, which changes the cluster, and collect the result."""
        cluster = self.cluster
        show(f"draining {format_count(len(names), 'node')}")
        batches = []
        started_ns = cluster.kernel.now_ns
        for batch in self._drain_until_blocked(names, show):
            batches.append(batch)
            self.disruption.adviser.note_obstacles(batch)
            if batch.slow_nodes(self.timeout_ns):
                self.disruption.adviser.note_slow_pods(batch, started_ns, self.timeout_ns)
            started_ns = cluster.kernel.now_ns
        run_until_idle(cluster, STALL_TIMEOUT_NS)
        answer = Drain(nodes=names, kubernetes_version=cluster.config.release.version, **vars(self.disruption.tracker.impact()))
        answer.unchecked = self.disruption.outsiders.unchecked
        answer.advice = merged(self.disruption.advice(UPGRADE))
        for batch in batches:
            self._add_obstacles(answer, batch)
        answer.steps = list(map(_step, batches)) if self.upgrade else []
        # A replacement that came back to its drained node has not moved.
        answer.moved = [move for move in answer.moved if answer.returned.get(move["replacement"]) != move["to"]]
        answer.warnings = _warnings(answer, batches, cluster.converged, self.timeout_ns)
        return answer

    def _drain_until_blocked(self, names: list[str], show: Progress) -> Iterator[Batch]:
        """Drain one batch after another, up to the first that is blocked. A plain drain has all nodes in one batch."""
        if self.upgrade is None:
            yield drain_batch(self.cluster, self.disruption.tracker.comparison, names)
            return
        for batch in upgrade_batches(self.cluster, self.disruption.tracker.comparison, names, self.upgrade, show):
            yield batch
            if batch.drained.blocked:
                break

    def _add_obstacles(self, answer: Drain, batch: Batch) -> None:
        """Add the Pods that stayed on a batch's nodes or came back to them, and the nodes that were slow."""
        for key, budgets in batch.drained.blocked.items():
            if webhook := self.disruption.outsiders.blocking(key):
                answer.blocked[key] = [webhook.name]
            else:
                answer.blocked[key] = budgets
                answer.blocked_by = sorted({*answer.blocked_by, *budgets})
                self.disruption.outsiders.note_blocked(batch.pods[key], budgets)
        answer.terminating += batch.drained.terminating
        answer.finalizers |= batch.drained.finalizers
        answer.returned |= {key_of(pod): node_of(pod) for pod in batch.returned}
        answer.slow |= batch.slow_nodes(self.timeout_ns)


def _mark_harmful(answer: Drain, strict: bool, step: str = "") -> None:
    """Complete the findings of one drain, and mark those that are harmful. ``step`` names it among several drains."""
    conditions = [Finding("unchecked", name, effect) for name, effect in answer.unchecked.items() if strict]
    answer.findings = marked([*answer.findings, *_obstacles(answer), *conditions], strict, step)
    marked(answer.advice, strict, step)
    answer.strict = strict


def _obstacles(answer: Drain) -> Iterator[Finding]:
    """Yield what keeps the nodes from being emptied, or delays it."""
    for pod, blockers in answer.blocked.items():
        yield Finding("blocked", pod, f"eviction refused by {', '.join(blockers)}")
    for pod in answer.terminating:
        cause = kept_by(answer.finalizers.get(pod, ()))
        yield Finding("terminating", pod, f"stuck terminating{cause}, so the drain never ends")
    for pod, node in answer.returned.items():
        yield Finding("returned", pod, f"back on the drained node {node}")
    for node, seconds in answer.slow.items():
        yield Finding("slow", node, f"its drain takes {downtime(seconds)}", seconds)


def _depends_on_zones(cluster: Cluster, pods: list[Object]) -> bool:
    """Whether the cluster has several zones, and volumes or placement rules may tie one of these Pods to its own."""
    zones = set(map(zone_of, cluster.objects("nodes")))
    return len(zones) > 1 and any(claims_of_pod(pod) or has_rule_about(pod, ZONE) for pod in pods)


def _compare_zones(answer: Drain, elsewhere: Drain) -> None:
    """Add a condition to ``answer`` if ``elsewhere``, the same upgrade with fresh nodes in other zones, does more harm."""
    worse = sorted({*elsewhere.blocked_by, *elsewhere.pending} - {*answer.blocked_by, *answer.pending})
    for name, seconds in elsewhere.services.items():  # the seconds without an endpoint, or None if the Service never recovers
        usual = answer.services.get(name, 0)
        if usual is not None and (seconds is None or seconds > 2 * usual + ZONE_TOLERANCE_SECONDS):
            worse.append(name)
    if worse:
        advice = f"{spell_option('--surge-zone next')} shows how"
        answer.unchecked["choice of zone for a fresh node"] = f"in another zone it harms {list_briefly(worse)}; {advice}"


def _step(batch: Batch) -> Object:
    """Return an entry of ``Drain.steps``."""
    drained = batch.drained
    outcome = {"evicted": len(drained.evicted), "seconds": round(max(drained.seconds.values())), "completed": not drained.blocked}
    return {"nodes": list(batch.nodes), "replacements": list(batch.replacements), **outcome}


def _warnings(answer: Drain, batches: list[Batch], is_idle: bool, timeout_ns: int) -> list[str]:
    """Return each of these warnings that has subjects, that is, Pods, nodes, labels or workloads to which it applies."""
    dropped_labels = {label for batch in batches for label in batch.dropped_labels}
    subjects_by_warning: dict[str, Collection[str]] = {
        "Pods tolerate the cordon or name their node, and come back to it; a provider's upgrade can fail on them": answer.returned,
        f"the drain is not blocked, but takes longer than the timeout of {format_duration(timeout_ns)}": answer.slow,
        "replacement nodes lack the labels that only some nodes of their pool have": sorted(dropped_labels) if answer.pending else [],
        f"the cluster was still busy {format_duration(STALL_TIMEOUT_NS)} after the drain": [] if is_idle else answer.degraded,
    }
    return list_warnings(subjects_by_warning)
