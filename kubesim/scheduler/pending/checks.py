"""``diagnose``: find out why a Pod is pending, by running a list of checks in order.

Each check explains one of the scheduler's filter plugins. It asks the plugin which of the remaining nodes it rejects, removes those
from ``RemainingNodes``, and records the cause there. A check is skipped if the Pod's scheduler profile lacks its plugin.

A ``PodInfo`` is the scheduler's parsed Pod. The ``NodeTable`` has a row for each node, with its labels, resources and Pods.
"""

from collections.abc import Callable, Iterable
from copy import copy
from dataclasses import replace
from typing import Any

import numpy as np

from kubesim._core.scheduler.nominator import Nominator
from kubesim.scheduler.framework.contract import Plugin, Prepared
from kubesim.scheduler.pending import labels, other_pods, resources, rollouts, taints, ties, volumes
from kubesim.scheduler.pending.cause import NODE_STATE, VOLUME, PendingCause, blocking_first
from kubesim.scheduler.pending.in_transit import PodsInTransit
from kubesim.scheduler.pending.origins import PodSources
from kubesim.scheduler.pending.remaining import RemainingNodes, either, workload_of
from kubesim.scheduler.state import NodeTable, PodInfo

Check = Callable[[RemainingNodes, PodInfo, Any], None]  # the last argument is the filter plugin that the check explains
# These rule out no node. They come first, because the hint of any cause may depend on them.
TIE_CHECKS: tuple[tuple[str, Check], ...] = (
    ("NodeAffinity", ties.note_selectors),
    ("VolumeBinding", ties.note_volumes),
    ("InterPodAffinity", ties.note_pod_affinity),
)
# The check that rules out the last node gets the blame, so the order matters, and is not the scheduler's. Each entry has the name of a
# filter plugin, and a check that explains it.
# These find the nodes that the Pod could use. Cordons and taints follow, so that a GPU Pod is told about the taint of the GPU nodes.
SUITABILITY_CHECKS: tuple[tuple[str, Check], ...] = (
    ("NodeAffinity", labels.check_labels),
    ("VolumeBinding", volumes.check_claims),
    ("VolumeZone", volumes.check_zones),
    ("NodeResourcesFit", resources.check_sizes),
    ("PodTopologySpread", other_pods.check_topology_keys),
    ("InterPodAffinity", other_pods.check_affinity),
)
# These come last, and ask whether other Pods leave room on those nodes.
ROOM_CHECKS: tuple[tuple[str, Check], ...] = (
    ("VolumeRestrictions", volumes.check_exclusive_use),
    ("NodePorts", other_pods.check_host_ports),
    ("NodeResourcesFit", resources.check_resources),
    ("NodeVolumeLimits", volumes.check_attachments),
    ("PodTopologySpread", other_pods.check_spread),
    ("InterPodAffinity", other_pods.check_anti_affinity),
)
EXPLAINED_PLUGINS = frozenset((*taints.PLUGINS, *(name for name, _ in SUITABILITY_CHECKS + ROOM_CHECKS)))
STATEFUL_SET_NOTE = "after a change of the template, delete any Pod that is not ready, which would hold up the rollout"


def diagnose(
    pod: PodInfo,
    table: NodeTable,
    nominator: Nominator | None,
    filters: Iterable[Plugin],
    sources: PodSources | None = None,
    is_displaced: bool = False,
) -> list[PendingCause]:
    """Return each requirement of a Pod that rules out some nodes. ``filters`` are the built-in filter plugins of its profile.

    ``is_displaced`` means that the Pod replaces one whose node was drained or lost. The question is then why no other node takes it, so
    the cordoned and unhealthy nodes are ruled out first.
    """
    if not table.node_count:
        return []
    plugins = {plugin.name: plugin for plugin in filters if plugin.name in EXPLAINED_PLUGINS}
    node_names = _named_nodes(pod, table, plugins.get("NodeAffinity"))
    is_candidate = table.named_N(node_names)  # one flag for each row of the node table
    nodes = RemainingNodes(pod, table, np.flatnonzero(is_candidate), plugins, sources, is_displaced)

    def run(checks: Iterable[tuple[str, Check]], remaining: RemainingNodes = nodes) -> None:
        for name, check in checks:
            if name in plugins:
                check(remaining, pod, plugins[name])

    def obstacle_on(row: int) -> PendingCause | None:
        one_node = copy(nodes)
        one_node.rows = np.array([row])
        one_node.causes = []
        run(ROOM_CHECKS, one_node)
        return next(iter(one_node.causes), None)

    run(TIE_CHECKS)
    if is_displaced:
        taints.check_taints(nodes, pod, plugins, key_prefix=taints.CONDITION_PREFIX)
    run(SUITABILITY_CHECKS)
    taints.check_taints(nodes, pod, plugins)
    nodes.suitable_rows = nodes.rows
    unsuitable = list(nodes.causes)
    run(ROOM_CHECKS)
    in_transit = PodsInTransit(nodes, pod, nominator or Nominator(), obstacle_on)
    if not any(each.blocks for each in nodes.causes):
        return [*nodes.causes, *filter(None, [in_transit.nomination_cause()])]
    # A displaced Pod must do without the lost node, whose Pods may never go.
    if not is_displaced and (wait := in_transit.terminating_cause()):
        return [*unsuitable, wait]
    if not rollouts.advise_strategy(nodes, pod):
        _extend_first_hint(nodes, pod)
    return nodes.causes


def _extend_first_hint(nodes: RemainingNodes, pod: PodInfo) -> None:
    """Add the advice that depends on no single cause to the hint that the user reads first."""
    first = blocking_first(nodes.causes)[0]
    bring_back = taints.node_return_hint(nodes, pod)
    if first.kind == NODE_STATE:
        if bring_back:  # that suffices, so the Pods that seem to be in the way are terminating
            nodes.causes = [replace(each, hint="", hint_kind="") if each.blocks and each.is_contention else each for each in nodes.causes]
        return
    hint = either(first.hint, bring_back)
    if "/StatefulSet/" in workload_of(pod) and first.kind != VOLUME and not first.workload:
        hint += f"; {STATEFUL_SET_NOTE}"
    rollout = nodes.sources.rollout
    if hint and first.is_contention and rollout and len(rollout.old_pods) < rollout.missing_count:
        # Room for the missing replicas would start them, but the old Pods would then stay.
        hint += "; the rollout needs room for all replicas and one extra Pod"
    # Several host ports can share one hint.
    nodes.causes = [replace(each, hint=hint) if each.blocks and each.asks == first.asks else each for each in nodes.causes]


def _named_nodes(pod: PodInfo, table: NodeTable, node_affinity: Plugin | None) -> frozenset[str] | None:
    """Return the nodes that a Pod's node affinity selects by name, or None if the diagnosis should consider all nodes.

    A DaemonSet's Pod names its one node in this way, so it would not help to say why the others do not fit.
    """
    # A PreFilter that succeeds returns ``Prepared``, which may name the only eligible nodes.
    prepared = node_affinity.pre_filter(pod) if node_affinity else None
    names = prepared.node_names if isinstance(prepared, Prepared) else None
    # If none of these nodes exists, all nodes are considered, so that the check of the labels reports the wrong name.
    some_exist = any(table.find(name) >= 0 for name in names or ())
    return names if some_exist else None
