"""Turn a Pod's topology spread constraints into ``Step`` objects: the filters and scores that the scheduler's Cython fast path runs.

Hard constraints are ``DoNotSchedule`` and soft ones ``ScheduleAnyway``. A ``Topology`` assigns each eligible node to its domain, such as
its zone, and ``DomainCache`` caches these. ``pod.facts`` is the parsed spec. Arrays with the suffix ``_N`` have one entry per row (node) of
the node table; passing None for a table method's rows or names selects all nodes.

Upstream: plugins/podtopologyspread/common.go (matchNodeInclusionPolicies).
"""

from typing import NamedTuple

import numpy as np

from kubesim._core.scheduler.counts import Counts, Topology
from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import SpreadFilter, SpreadScore
from kubesim.scheduler.state.arrays import Bools
from kubesim.scheduler.state.domains import DomainCache
from kubesim.scheduler.state.node_table import NodeTable
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.state.spread_constraints import Constraint
from kubesim.scheduler.state.toleration import NO_EXECUTE, NO_SCHEDULE, first_untolerated

HOSTNAME = "kubernetes.io/hostname"


class CountedConstraints(NamedTuple):
    """A Pod's hard or soft constraints, with the data that is needed to evaluate them."""

    constraints: tuple[Constraint, ...] = ()
    counters: tuple[Counts, ...] = ()  # for each constraint: how many Pods it selects on each node
    # The topology labels that a node must have to be counted. It is empty for the system default constraints, which count all nodes.
    keys: tuple[str, ...] = ()


def with_keys_N(table: NodeTable, keys: tuple[str, ...]) -> Bools:
    """Return a bool array that marks the nodes that have all the labels ``keys``."""
    mask_N = table.named_N(names=None)  # a new mask that marks all nodes
    for key in keys:
        mask_N &= table.take(table.label_column(key).ids_N, None) != 0  # the value ID 0 means that the label is absent
    return mask_N


def eligible_N(table: NodeTable, constraint: Constraint, keys: tuple[str, ...], pod: PodInfo) -> Bools:
    """Return a bool array that marks the nodes that have all ``keys`` and pass the constraint's node inclusion policies."""
    mask_N = with_keys_N(table, keys)
    if constraint.honors_affinity:
        mask_N &= pod.facts.node_rules.required.match_rows(table, None)
    if constraint.honors_taints:
        tolerations = pod.facts.spec.get("tolerations") or ()
        # ``taint_sets`` lists the distinct sets of taints, and ``taint_set_N`` has each node's index into that list.
        tolerated_sets = [first_untolerated(taints, tolerations, (NO_SCHEDULE, NO_EXECUTE)) is None for taints in table.taint_sets]
        mask_N &= np.array(tolerated_sets, bool)[table.taint_set_N[: table.row_count]]
    return mask_N


def filter_steps(hard: CountedConstraints, pod: PodInfo, domains: DomainCache) -> list[Step]:
    """Return one filter step per hard constraint. The allowed skew is one less if the constraint selects the Pod itself."""
    return [
        SpreadFilter(counter, _cached_topology(each, hard.keys, pod, domains), each.max_skew - each.is_self_matched, each.domain_count_min)
        for each, counter in zip(hard.constraints, hard.counters)
    ]


def score_step(soft: CountedConstraints, pod: PodInfo, domains: DomainCache, weight: int) -> Step:
    """Return one scoring step for all soft constraints."""
    terms = []  # (Pod counts, topology, maxSkew - 1) for each constraint; upstream's formula adds maxSkew - 1 to a node's score
    for each, counter in zip(soft.constraints, soft.counters):
        if each.key == HOSTNAME:
            topology = domains.cached(_hostname_topology, _hostname_topology, domains)  # the function is also its own cache key
            terms.append((counter, topology, each.max_skew - 1))
        elif soft.keys or len(domains.table.label_column(each.key).values) > 1:  # skip a key that no node ever had
            terms.append((counter, _cached_topology(each, soft.keys, pod, domains), each.max_skew - 1))
    needs_all_keys = bool(soft.keys)
    return SpreadScore(weight, terms, needs_all_keys)


def _hostname_topology(domains: DomainCache) -> Topology:
    """Return one domain per node. For the hostname key, scoring counts each node's own Pods whatever the label's value."""
    return domains.build(HOSTNAME, np.arange(domains.table.capacity))


def _cached_topology(constraint: Constraint, keys: tuple[str, ...], pod: PodInfo, domains: DomainCache) -> Topology:
    rules = pod.facts.node_rules
    # The Pod's node selectors and tolerations are part of the cache key only if the constraint honors them.
    required = constraint.honors_affinity and rules.required
    tolerations = constraint.honors_taints and rules.tolerations
    cache_key = (_build_topology, constraint.key, keys, required, tolerations)
    return domains.cached(cache_key, _build_topology, constraint, keys, pod, domains)


def _build_topology(constraint: Constraint, keys: tuple[str, ...], pod: PodInfo, domains: DomainCache) -> Topology:
    column = domains.table.label_column(constraint.key)
    ids_N = np.where(column.ids_N == column.values.find(""), 0, column.ids_N)  # a node without the label is in the domain ""
    return domains.build(constraint.key, ids_N, eligible_N(domains.table, constraint, keys, pod))
