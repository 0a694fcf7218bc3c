"""Summarize what an autoscaler did during a run, as JSON-like data (``summarize``) and as sections of a report (``with_autoscaler``).

The data comes from the autoscaler's history, which has a ``Lifetime`` for each node and a ``Change`` for each launch or removal.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from kubesim.api.meta import namespace_of
from kubesim.autoscaler.base import Autoscaler
from kubesim.autoscaler.history import FAILED, LAUNCHED, REMOVED, Change
from kubesim.autoscaler.records import Pod
from kubesim.kernel.time import SECOND
from kubesim.report import Report, Section
from kubesim.report.units import duration, format_count, number, percent
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object

TITLES = {"cluster-autoscaler": "Cluster Autoscaler", "karpenter": "Karpenter"}
# For each total that can vary with the random seed, the words that follow its range, as in "2 to 4 nodes launched".
RANGE_LABELS = {
    "nodes_launched": "nodes launched",
    "nodes_removed": "nodes removed",
    "autoscaler_evictions": "evictions",
    "pods_pending": "Pods left pending",
    "cost_per_hour_after": "an hour in the end",
}
EXPLAINED_MAX = 10  # the most pending Pods to explain; each explanation is costly, as it simulates the placement of all pending Pods


def summarize(autoscaler: Autoscaler) -> Object:
    """Return the node counts and hourly costs at the start and now, each launch and removal, and why each remaining node is kept.

    Costs leave out the ``unpriced_nodes``, and are None if no node has a price.
    """
    history = autoscaler.history
    # The nodes at the start and now. ``starting`` is None for a node that the autoscaler did not launch.
    before = [each for each in history.lifetimes.values() if each.start_ns <= autoscaler.start_ns and each.starting is None]
    after = {name: each for name, each in history.lifetimes.items() if each.end_ns is None}
    prices = {name: each.present_price for name, each in after.items()}
    cost_before = _cost_per_hour([each.price for each in before])
    cost_after = _cost_per_hour(prices.values())
    keep_reasons = {name: autoscaler.keep_reason_of(name) for name in sorted(after)}
    return {
        "name": autoscaler.name,
        "nodes_before": len(before),
        "nodes_after": len(after),
        "cost_per_hour_before": cost_before,
        "cost_per_hour_after": cost_after,
        "saving_per_hour": None if cost_before is None or cost_after is None else round(cost_before - cost_after, 9),
        "unpriced_nodes": sorted(name for name, each in history.lifetimes.items() if each.price is None),
        **history.metrics(),
        "changes": [as_dict(change, autoscaler.start_ns) for change in history.changes],
        "stays": {
            name: {
                "reason": keep_reason.reason,
                "message": keep_reason.message,
                "setting": keep_reason.setting,
                "price": prices[name],
            }
            for name, keep_reason in keep_reasons.items()
        },
        "pending": _pending_explanations(autoscaler),
        "lost_pods": list(history.lost_pods),
    }


def outcome(autoscaler: Autoscaler) -> dict[str, float | None]:
    """Return the totals of a run that may depend on its seed."""
    metrics = autoscaler.history.metrics()
    after = [each.present_price for each in autoscaler.history.lifetimes.values() if each.end_ns is None]
    counts = {name: metrics[name] for name in ("nodes_launched", "nodes_removed", "autoscaler_evictions")}
    return counts | {"nodes_after": len(after), "pods_pending": len(autoscaler.view.pending), "cost_per_hour_after": _cost_per_hour(after)}


def ranges(outcomes: Sequence[Mapping[str, float | None]]) -> Object:
    """Return the number of seeds, and ``[minimum, maximum]`` of each total over their outcomes. An unknown cost gives None."""
    values = {name: [value for each in outcomes if (value := each[name]) is not None] for name in outcomes[0]}
    return {"seeds": len(outcomes)} | {name: [min(each), max(each)] if each else None for name, each in values.items()}


def _pending_explanations(autoscaler: Autoscaler) -> dict[str, str]:
    """Explain what the autoscaler does for unschedulable Pods: one Pod per controller, for at most ``EXPLAINED_MAX`` controllers."""
    pods = sorted(autoscaler.view.pending.values(), key=lambda pod: pod.info.key)
    examples: dict[object, Pod] = {}
    for pod in pods:
        has_controller = any(pod.owner)  # ``owner`` is (kind, name), or two empty strings
        examples.setdefault((namespace_of(pod.obj), pod.owner) if has_controller else pod.uid, pod)
    return {pod.info.key: autoscaler.explain_pod(pod.uid) for pod in list(examples.values())[:EXPLAINED_MAX]}


def as_dict(change: Change, start_ns: int) -> Object:
    """Return a launch or removal as a dict, with its time in seconds since ``start_ns``."""
    fields = change._asdict()
    return {"seconds": (fields.pop("time_ns") - start_ns) / SECOND, **fields}


def _cost_per_hour(prices: Collection[float | None]) -> float | None:
    """Return the sum of the known prices, or None if there are nodes and none of them has a price."""
    return None if prices and set(prices) == {None} else round(sum(filter(None, prices)), 9)


def with_autoscaler(report: Report, summary: Object) -> Report:
    """Return a run's report with the autoscaler's headline and sections in front. ``summary`` comes from ``summarize``."""
    pending = Section("Why Pods have no node", ("for example", "the autoscaler's answer"), list(summary["pending"].items()))
    sections = [changes_section(summary["changes"]), _choices_section(summary["changes"]), pending, _kept_nodes_section(summary["stays"])]
    lines = filter(None, (_headline(summary), _range_text(summary.get("over_seeds")), report.answer))
    return replace(report, answer="\n".join(lines), sections=[*(each for each in sections if each.rows), *report.sections])


def _range_text(over_seeds: Object | None) -> str:
    """Return a sentence on how the totals vary over several seeds, or "" for a single seed. ``over_seeds`` comes from ``ranges``."""
    if not over_seeds or over_seeds["seeds"] < 2:
        return ""
    all_spans = {words: over_seeds[name] for name, words in RANGE_LABELS.items()}  # each is [minimum, maximum], or None
    spans = {words: span for words, span in all_spans.items() if span and span[0] != span[1]}
    if not spans:
        return f"All {over_seeds['seeds']} seeds give these totals."
    text = ", ".join(f"{number(low)} to {number(high)} {words}" for words, (low, high) in spans.items())
    return f"The outcome is random. Over {over_seeds['seeds']} seeds: {text}."


def _headline(summary: Object) -> str:
    launched, removed = summary["nodes_launched"], summary["nodes_removed"]
    text = f"{TITLES[summary['name']]} launched {format_count(launched, 'node')} and removed {removed:,}"
    text += f", evicting {format_count(summary['autoscaler_evictions'], 'Pod')}." if summary["autoscaler_evictions"] else "."
    if lost := summary["lost_pods"]:
        text += f" Nothing replaces {format_count(len(lost), 'Pod')} without a controller: {list_briefly(lost)}."
    if summary["pods_waited_for_node"]:
        text += (
            f" {format_count(summary['pods_waited_for_node'], 'Pod')} waited up to {duration(summary['node_wait_max_seconds'])} for a node."
        )
    return f"{text} {_cost_text(summary)}"


def _cost_text(summary: Object) -> str:
    before, after, saving = summary["cost_per_hour_before"], summary["cost_per_hour_after"], summary["saving_per_hour"]
    unpriced = list_briefly(summary["unpriced_nodes"])
    if saving is None:
        return f"The cost is unknown, since these nodes are in no pool of a pools file with prices: {unpriced}."
    text = f"The hourly cost went from {number(before)} to {number(after)}" if saving else f"The nodes still cost {number(after)} an hour"
    if saving > 0:
        text += f", a saving of {number(saving)} ({percent(saving / before)})"
    return f"{text}. That leaves out the nodes that are in no pool with a price: {unpriced}." if unpriced else f"{text}."


def changes_section(changes: Iterable[Object]) -> Section:
    """Return the table of launches and removals. Each of ``changes`` comes from ``as_dict``."""
    words = {LAUNCHED: "launched", REMOVED: "removed", FAILED: "no launch in"}
    rows = [
        (
            duration(each["seconds"]),
            f"{words[each['action']]} {each['node'] or each['pool']}",
            number(each["price"]),
            each["reason"],
        )
        for each in changes
    ]
    return Section("Nodes launched and removed", ("after", "change", "price", "why"), rows)


def _choices_section(changes: Iterable[Object]) -> Section:
    """Return the table of launched nodes, grouped by the autoscaler's explanation of why it chose their type."""
    nodes: dict[str, list[str]] = {}
    for each in changes:
        if each["action"] == LAUNCHED:
            nodes.setdefault(each["choice"], []).append(each["node"])
    return Section("Why these nodes were chosen", ("nodes", "why"), [(list_briefly(names), choice) for choice, names in nodes.items()])


def _kept_nodes_section(keep_reasons: Object) -> Section:
    """Return the table of why nodes are kept: one row for each reason and setting, with the cost of those nodes."""
    groups: dict[tuple[str, str], list[str]] = {}
    for name, each in keep_reasons.items():
        groups.setdefault((each["reason"], each["setting"]), []).append(name)
    rows = []
    for (reason, setting), names in sorted(groups.items(), key=lambda item: -len(item[1])):
        prices = [keep_reasons[name]["price"] for name in names if keep_reasons[name]["price"] is not None]
        example = f"{names[0]}: {keep_reasons[names[0]]['message']}" + (setting and f" (setting: {setting})")
        rows.append((len(names), number(sum(prices) if prices else None), reason, example))
    note = "kubesim explain node/NAME gives the reason of any node."
    return Section("Why nodes stay", ("nodes", "an hour", "reason", "for example"), rows, note)
