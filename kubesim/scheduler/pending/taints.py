"""Explain why cordons and taints keep a pending Pod off nodes:

    It does not tolerate gpu=true:NoSchedule; each of 2 nodes has that taint.

A cordon is treated as the taint ``node.kubernetes.io/unschedulable``. The ``filter`` of a scheduler plugin returns a
code for each node, which is 0 if the node passes. ``nodes.rule_out`` drops the rejected nodes, and records the cause.

A ``Taint`` is a tuple of key, value and effect.
"""

from collections import defaultdict
from collections.abc import Mapping
from functools import partial
from itertools import chain

import numpy as np

from kubesim.api.meta import is_terminating
from kubesim.api.reading.documents import value_at
from kubesim.api.resources import node_amounts
from kubesim.report.units import format_taint
from kubesim.scheduler.framework.contract import Plugin, Prepared
from kubesim.scheduler.pending.cause import NODE_STATE, TAINT, PendingCause
from kubesim.scheduler.pending.remaining import SAMPLED_NODES_MAX, RemainingNodes, either, listed
from kubesim.scheduler.plugins.taint_toleration import REJECTING_EFFECTS, taints_of
from kubesim.scheduler.state import Ints, PodInfo
from kubesim.scheduler.state.toleration import UNSCHEDULABLE_TAINT, Taint, tolerated
from kubesim.types import Object

FIELD = "spec.tolerations"
CONDITION_PREFIX = "node.kubernetes.io/"  # Kubernetes sets these taints itself, such as not-ready and disk-pressure
CORDON = UNSCHEDULABLE_TAINT[0]
UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized"
PLUGINS = ("TaintToleration", "NodeUnschedulable")
CONTROL_PLANE_KEYS = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master", "CriticalAddonsOnly")


def check_taints(nodes: RemainingNodes, pod: PodInfo, plugins: Mapping[str, Plugin], key_prefix: str = "") -> None:
    """Rule out the nodes with a cordon or taint that the Pod does not tolerate. The taints of one key make one cause."""
    reported = {cause.key for cause in nodes.causes if cause.field == FIELD}
    rows_by_taint = _untolerated(nodes, pod, plugins)
    taints_by_key = defaultdict(list)
    for taint in sorted(rows_by_taint):
        key, _, _ = taint
        if key.startswith(key_prefix) and key not in reported:
            taints_by_key[key].append(taint)
    rows_by_key = {key: sorted(set(chain(*(rows_by_taint[each] for each in taints)))) for key, taints in taints_by_key.items()}

    for key in sorted(rows_by_key, key=lambda key: _blame_order(nodes, pod, key, rows_by_key[key])):
        names = [format_taint(*taint) for taint in taints_by_key[key]]
        is_tainted = np.isin(nodes.rows, rows_by_key[key])
        if key.startswith(CONDITION_PREFIX):
            nodes.closed_rows += rows_by_key[key]
        nodes.rule_out(is_tainted, partial(_explain, nodes, key, names, _near_miss(pod, key)))


def node_return_hint(nodes: RemainingNodes, pod: PodInfo) -> str:
    """Advise to bring back a cordoned or unhealthy node if the Pod would then fit there. Return "" otherwise."""
    # The question about a displaced Pod is how it can do without such nodes.
    if nodes.is_displaced:
        return ""
    for row in nodes.closed_rows[:SAMPLED_NODES_MAX]:
        keys = _untolerated_keys(nodes.table.nodes[row] or {}, pod)
        if all(key.startswith(CONDITION_PREFIX) for key in keys) and nodes.can_attach(row) and _fits_once_back(nodes, row):
            actions = sorted("uncordon" if key == CORDON else "repair" for key in keys)
            return f"{listed(actions)} {nodes.each_of(np.array([row]))}"
    return ""


def _untolerated_keys(node: Object, pod: PodInfo) -> set[str]:
    cordon = [UNSCHEDULABLE_TAINT] if value_at(node, "spec.unschedulable") else []
    return {taint[0] for taint in (*taints_of(node), *cordon) if _repels(taint, pod)}


def _repels(taint: Taint, pod: PodInfo) -> bool:
    _, _, effect = taint
    return effect in REJECTING_EFFECTS and not tolerated(taint, pod.facts.spec.get("tolerations") or ())


def _fits_once_back(nodes: RemainingNodes, row: int) -> bool:
    table = nodes.table
    with table.trial(row):
        # The Pods that were evicted from a dead node count until its kubelet is back, and confirms their deletion.
        for other in list(table.pods[row].values()):
            if is_terminating(other.obj):
                table.remove_pod(other)
        return len(nodes.fitting(np.array([row]), ignoring=PLUGINS)) > 0


def _untolerated(nodes: RemainingNodes, pod: PodInfo, plugins: Mapping[str, Plugin]) -> dict[Taint, list[int]]:
    """Return the rows of each taint that keeps the Pod away."""
    rows_by_taint = defaultdict(list)
    for row in _rejected_rows(nodes, pod, plugins.get("TaintToleration")):
        for taint in taints_of(nodes.table.nodes[row] or {}):
            if _repels(taint, pod):
                rows_by_taint[taint].append(row)
    if cordoned := _rejected_rows(nodes, pod, plugins.get("NodeUnschedulable")):
        rows_by_taint[UNSCHEDULABLE_TAINT] += cordoned
    return rows_by_taint


def _rejected_rows(nodes: RemainingNodes, pod: PodInfo, plugin: Plugin | None) -> list[int]:
    if plugin is None:  # the profile lacks it
        return []
    prepared = plugin.pre_filter(pod)
    if not isinstance(prepared, Prepared):  # there is nothing to check
        return []
    is_rejected = plugin.filter(prepared.state, nodes.rows) != 0
    return list(nodes.rows[is_rejected].tolist())


def _blame_order(nodes: RemainingNodes, pod: PodInfo, key: str, rows: list[int]) -> tuple[int, ...]:
    """A sort key for the taints. Ending any of them would open some nodes, but the advice is about the last one.

    That is the taint that the Pod tries to tolerate, or else the one that closes the most ordinary nodes.
    """
    is_condition = key.startswith(CONDITION_PREFIX)
    is_nearly_tolerated = not is_condition and any(each.get("key") == key for each in pod.facts.spec.get("tolerations") or ())
    is_on_workers = key not in CONTROL_PLANE_KEYS
    ordinary_count = sum(not _has_unwanted_devices(nodes, pod, row) for row in rows)
    return is_nearly_tolerated, is_on_workers, ordinary_count, len(rows), not is_condition, key != CORDON


def _has_unwanted_devices(nodes: RemainingNodes, pod: PodInfo, row: int) -> bool:
    """Whether a node has an extended resource, such as a GPU, that the Pod does not request."""
    amounts = node_amounts(value_at(nodes.table.nodes[row] or {}, "status.allocatable") or {})
    return any("/" in name and amount and name not in pod.facts.requests.real for name, amount in amounts.items())


def _explain(nodes: RemainingNodes, key: str, names: list[str], near_miss: str, rows: Ints) -> PendingCause:
    is_tied = nodes.is_pinned or nodes.needs_neighbour
    first_step = ""
    if not any(map(nodes.can_attach, rows)):
        first_step = f"free the ReadWriteOnce volume that another Pod uses on {listed(sorted(nodes.attached_nodes))}, and then "
    if key == CORDON:
        offers = f"{nodes.each_of(rows)} is cordoned"
        action = f"uncordon {nodes.one_of(rows)}" if is_tied else "add or uncordon a node"
        hint = f"{first_step}{action}, rather than tolerate the cordon"
        return PendingCause(kind=NODE_STATE, asks="needs a schedulable node", offers=offers, field=FIELD, key=key, hint=hint)
    if key.startswith(CONDITION_PREFIX):
        offers = f"{nodes.each_of(rows)} has the taint {key}"
        action = f"repair {nodes.one_of(rows)}" if is_tied else "add or repair a node"
        hint = f"{first_step}{action}, rather than tolerate this taint"
        return PendingCause(kind=NODE_STATE, asks="needs a healthy node", offers=offers, field=FIELD, key=key, hint=hint)
    taints = listed(names, "or")
    which = "that taint" if len(names) == 1 else "one of those taints"
    removal = f"remove it from {nodes.one_of(rows)}"
    if key == UNINITIALIZED:  # without its initialization, a node lacks its addresses and its zone
        removal = "run the cloud-controller-manager, which removes it"
    return PendingCause(
        kind=TAINT,
        asks=f"does not tolerate {taints}{near_miss}",
        offers=f"{nodes.each_of(rows)} has {which}",
        field=FIELD,
        key=key,
        hint=first_step + either(f"tolerate the taint {taints}", removal, nodes.further_node_hint(" without it")),
    )


def _near_miss(pod: PodInfo, key: str) -> str:
    """Name the Pod's tolerations that have the right key, but the wrong value or effect; or else its other keys. Return "" if none.

    The result ends a sentence such as "It does not tolerate gpu=true:NoSchedule, only gpu=yes".
    """
    tolerations = [each for each in pod.facts.spec.get("tolerations") or () if each.get("key")]
    with_key = [each for each in tolerations if each["key"] == key]
    texts = [format_taint(key, each.get("value") or "", each.get("effect") or "") for each in with_key]
    if not texts:
        # Kubernetes adds the tolerations for conditions itself, so they say nothing about what the user meant.
        texts = [f'the key "{each["key"]}"' for each in tolerations if not each["key"].startswith(CONDITION_PREFIX)]
    return f", only {listed(texts)}" if texts else ""
