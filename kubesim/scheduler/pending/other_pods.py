"""Explain why other Pods keep a pending Pod off nodes: through host ports, topology spread, or Pod affinity.

Each ``check_`` function gets the nodes that are still candidates, and the scheduler's plugin for its topic. It calls
``plugin.filter(state, rows)`` with a state that has only one port, constraint or term, and so learns which nodes that one rejects. The
result has a code for each node, which is 0 if the node passes. ``nodes.rule_out`` drops the rejected nodes, and has an ``_explain_``
function word the cause. If ``plugin.pre_filter`` returns no ``Prepared`` state, there is nothing to check.

A *domain* is the set of nodes with one value of a topology key, such as one zone. An array with the suffix ``_N`` has an item for each row,
and one with ``_V`` for each value of the key.

``pod.facts`` is the parsed Pod spec. A *counter* has the number of matching Pods on each node, and its ``dense`` returns that as an
array.
"""

from functools import partial
from typing import Any

import numpy as np

from kubesim._base.spelling import spell_option
from kubesim.api.node_labels import HOSTNAME, ZONE
from kubesim.api.selectors import selector_of
from kubesim.report.units import format_count
from kubesim.scheduler.framework.contract import Plugin, Prepared
from kubesim.scheduler.pending.cause import HOST_PORT, POD_AFFINITY, SPREAD, PendingCause
from kubesim.scheduler.pending.remaining import LISTED_MAX, RemainingNodes, either, is_daemon, listed, workload_of, workloads_of
from kubesim.scheduler.plugins.inter_pod_affinity import FilterState
from kubesim.scheduler.plugins.pod_topology_spread import SKEWED, UNLABELLED, HardDomains, HardState, PodTopologySpread
from kubesim.scheduler.state import AffinityTerm, IncomingTerm, Ints, PodInfo, PodSelector, PortKey, Requirement, eligible_N

CONSTRAINTS = "spec.topologySpreadConstraints"
AFFINITY = "spec.affinity"


def check_host_ports(nodes: RemainingNodes, pod: PodInfo, plugin: Plugin) -> None:
    """Rule out the nodes on which one of the Pod's host ports is in use."""
    for port in pod.facts.host_ports:
        is_taken = plugin.filter((port,), nodes.rows) != 0
        nodes.rule_out(is_taken, partial(_explain_port, nodes, pod, plugin, port))


def _has_host_port(pod: PodInfo, protocol: str, number: int) -> bool:
    """Whether a Pod has this port on any address of its node."""
    return any(its_protocol == protocol and its_number == number for _, its_protocol, its_number in pod.facts.host_ports)


def _port_users(nodes: RemainingNodes, port: PortKey, rows: Ints) -> list[PodInfo]:
    _, protocol, number = port
    return [other for other in nodes.pods_on(rows) if _has_host_port(other, protocol, number)]


def _explain_port(nodes: RemainingNodes, pod: PodInfo, plugin: Plugin, port: PortKey, rows: Ints) -> PendingCause:
    """Explain a host port, together with the others that the same Pods hold on these nodes. Freeing only one would not help."""
    users = _port_users(nodes, port, rows)
    taken = [each for each in pod.facts.host_ports if plugin.filter((each,), rows).all()]
    ports = [each for each in taken if _port_users(nodes, each, rows) == users]
    names = dict.fromkeys(f"{number}/{protocol}" for _, protocol, number in ports)
    numbers = listed(str(number) for _, _, number in ports)
    is_single = len(names) == 1
    asks = f"needs the host {'port' if is_single else 'ports'} {listed(names)}"
    # Replicas would meet each other again on any other port.
    can_change = workload_of(pod) not in map(workload_of, users)
    hint = f"remove or change {numbers}" if can_change else f"remove {numbers}"
    if pod.facts.spec.get("hostNetwork"):
        asks += ", because of hostNetwork"
        hint = either("remove it and hostNetwork, which implies it", f"change the containerPort {numbers}" if can_change else "")
    # A DaemonSet would want the port on a new node too.
    if not any(map(is_daemon, users)):
        hint = either(hint, nodes.further_node_hint())
    _, _, number = port
    return PendingCause(
        kind=HOST_PORT,
        asks=asks,
        offers=f"a Pod of {workloads_of(users)} has {'that port' if is_single else 'those ports'} on {nodes.each_of(rows)}",
        field="spec.containers[].ports[].hostPort",
        key=str(number),
        hint=hint,
        is_contention=True,
    )


def check_topology_keys(nodes: RemainingNodes, pod: PodInfo, plugin: PodTopologySpread) -> None:
    """Rule out the nodes that lack the topology key of a spread constraint."""
    for domains in _hard_constraints(pod, plugin):
        lacks_key = plugin.filter(HardState(pod, (domains,)), nodes.rows) == UNLABELLED
        nodes.rule_out(lacks_key, partial(_explain_missing_key, nodes, domains))


def check_spread(nodes: RemainingNodes, pod: PodInfo, plugin: PodTopologySpread) -> None:
    """Rule out the nodes whose domain has too many matching Pods."""
    for domains in _hard_constraints(pod, plugin):
        is_skewed = plugin.filter(HardState(pod, (domains,)), nodes.rows) == SKEWED
        nodes.rule_out(is_skewed, partial(_explain_skew, nodes, pod, plugin, domains))


def _hard_constraints(pod: PodInfo, plugin: PodTopologySpread) -> list[HardDomains]:
    """Return the count of matching Pods in each domain, for each constraint with DoNotSchedule."""
    prepared = plugin.pre_filter(pod)
    return list(prepared.state.domains) if isinstance(prepared, Prepared) else []


def _explain_missing_key(nodes: RemainingNodes, domains: HardDomains, rows: Ints) -> PendingCause:
    key = domains.constraint.key
    option = f" ({spell_option('--zones N')} for generated nodes)" if key == ZONE else ""
    return PendingCause(
        kind=SPREAD,
        asks=f"has a topology spread constraint over {key}",
        offers=nodes.lack("that label", rows),
        field=CONSTRAINTS,
        key=key,
        hint=either(_soften(domains), "use a topologyKey that the nodes have", f"give the nodes the label {key}{option}"),
    )


def _soften(domains: HardDomains) -> str:
    """The apiserver refuses minDomains in a soft constraint."""
    return "use ScheduleAnyway without minDomains" if domains.constraint.domain_count_min > 1 else "use ScheduleAnyway"


def _explain_skew(nodes: RemainingNodes, pod: PodInfo, plugin: PodTopologySpread, domains: HardDomains, rows: Ints) -> PendingCause:
    """Explain an exceeded maxSkew by the matching Pods of each domain, as in "zone-a has 0, zone-b has 2"."""
    rule = domains.constraint
    domain_names = nodes.table.label_column(rule.key).values
    emptiest_first = _emptiest_first(domains)
    counts = ", ".join(f"{domain_names[each]} has {domains.count_V[each]}" for each in emptiest_first[:LISTED_MAX])
    if len(emptiest_first) > LISTED_MAX:
        counts += f", and the others have up to {domains.count_V.max()}"
    asks = f"has a topology spread constraint over {rule.key} with maxSkew {rule.max_skew}"
    offers = f"of the matching Pods, {counts}, which rules out {nodes.each_of(rows)}"
    if len(emptiest_first) < rule.domain_count_min:
        asks += f" and minDomains {rule.domain_count_min}"
        offers = f"the nodes form only {format_count(len(emptiest_first), 'domain')}, and {offers}"
        is_new = Requirement(rule.key, "NotIn", tuple(str(domain_names[each]) for each in emptiest_first))
        alternative = nodes.further_node_hint(" in each missing domain", is_new)
    elif _fits_without_tainted_nodes(pod, plugin, domains, rows):
        offers += " (tainted nodes count too)"
        alternative = "set nodeTaintsPolicy: Honor"
    else:
        alternative = either("raise maxSkew", _room_in_domain_hint(nodes, pod, plugin, rule.key, emptiest_first[0]))
    hint = either(_soften(domains), alternative)
    return PendingCause(kind=SPREAD, asks=asks, offers=offers, field=CONSTRAINTS, key=rule.key, hint=hint, is_contention=True)


def _room_in_domain_hint(nodes: RemainingNodes, pod: PodInfo, plugin: PodTopologySpread, key: str, domain: int) -> str:
    """Say how the Pod could run in a domain. Return "" if its selectors or volumes keep it out."""
    constraints = _hard_constraints(pod, plugin)
    in_domain = nodes.suitable_rows[nodes.table.label_column(key).ids_N[nodes.suitable_rows] == domain]
    # Room would not help on a node that another constraint rules out.
    full_rows = in_domain[plugin.filter(HardState(pod, tuple(constraints)), in_domain) == 0]
    if len(full_rows):
        return f"make room on {nodes.each_of(full_rows[:1])}"
    # A new node must also pass each other constraint that rules out a domain. Its hostname is a new domain anyway.
    wanted = {key: domain}
    for other in constraints:
        if other.count_V.max() - other.minimum >= other.constraint.max_skew:
            wanted.setdefault(other.constraint.key, _emptiest_first(other)[0])
    wanted.pop(HOSTNAME, None)
    labels = {label: str(nodes.table.label_column(label).values[each]) for label, each in wanted.items()}
    detail = f" with {listed(map('='.join, labels.items()))}" if labels else ""
    return nodes.further_node_hint(detail, *(Requirement(label, "In", (value,)) for label, value in labels.items()))


def _emptiest_first(domains: HardDomains) -> list[int]:
    """Return the domains that have an eligible node: one with all topology keys, which passes nodeAffinityPolicy and nodeTaintsPolicy."""
    return sorted(np.flatnonzero(domains.has_eligible_node_V).tolist(), key=domains.count_V.item)


def _fits_without_tainted_nodes(pod: PodInfo, plugin: PodTopologySpread, domains: HardDomains, rows: Ints) -> bool:
    """Whether ``nodeTaintsPolicy: Honor`` would let the constraint pass on one of these nodes."""
    rule = domains.constraint
    is_tolerated_N = eligible_N(plugin.table, (rule.key,), rule.honors_affinity, honors_taints=True, pod=pod)
    honouring = plugin.hard_domains(rule, domains.counter, domains.eligible_N & is_tolerated_N)
    codes = plugin.filter(HardState(pod, (honouring,)), rows)
    return bool((codes == 0).any())


def check_affinity(nodes: RemainingNodes, pod: PodInfo, plugin: Plugin) -> None:
    """Rule out nodes by the Pod's affinity. Its terms are checked together, because only a Pod that matches all of them counts."""
    prepared = plugin.pre_filter(pod)
    if not isinstance(prepared, Prepared):
        return
    state = prepared.state._replace(anti=(), existing_anti_affinity=())
    nodes.rule_out(plugin.filter(state, nodes.rows) != 0, partial(_explain_affinity, nodes, state))


def check_anti_affinity(nodes: RemainingNodes, pod: PodInfo, plugin: Plugin) -> None:
    """Rule out nodes by the Pod's anti-affinity, and by that of the Pods that run."""
    prepared = plugin.pre_filter(pod)
    if not isinstance(prepared, Prepared):
        return
    state: FilterState = prepared.state
    without_terms = state._replace(affinity=(), anti=(), existing_anti_affinity=())

    def is_rejected_by(**terms: Any) -> Any:
        """Return for each remaining node whether the plugin rejects it if its state has only these terms."""
        return plugin.filter(without_terms._replace(**terms), nodes.rows) != 0

    # 1. The Pod's anti-affinity. A counter has the number of matching Pods on each node.
    for term, counter in state.anti:
        nodes.rule_out(is_rejected_by(anti=((term, counter),)), partial(_explain_anti_affinity, nodes, pod, term, counter))
    # 2. The anti-affinity of other Pods against this one. ``existing`` has a term, and counts the Pods with it on each node.
    for existing in state.existing_anti_affinity:
        is_rejected = is_rejected_by(existing_anti_affinity=(existing,))
        if not is_rejected.any():
            continue
        occupied_rows = _occupied_rows(nodes, existing.term.topology_key, existing, nodes.rows[is_rejected])
        nearby = nodes.pods_on(occupied_rows)
        repelling = [other for other in nearby if existing.term in other.facts.terms(other.namespace)]
        # Replicas repel each other with the same term. If step 1 has blamed it for all nodes, they are not reported again.
        has_same_term = existing.term in pod.facts.terms(pod.namespace)
        if has_same_term and is_rejected_by(anti=state.anti).all():
            repelling = [other for other in repelling if not _is_replica(other, pod)]
        if repelling:
            nodes.rule_out(is_rejected, partial(_explain_repulsion, nodes, existing.term, repelling))


def _is_replica(one: PodInfo, other: PodInfo) -> bool:
    return one.labels == other.labels or workload_of(one) == workload_of(other)


def _explain_affinity(nodes: RemainingNodes, state: FilterState, rows: Ints) -> PendingCause:
    """Explain a podAffinity: the nodes lack its topology key, or the wanted Pods run in other domains, or they do not run at all."""
    assert state.affinity_counter is not None
    table = nodes.table
    keys = [term.topology_key for term in state.affinity]
    # A node that lacks a label has the value id 0.
    missing_keys = [key for key in keys if not table.label_column(key).ids_N[rows].any()]
    wanted_pod_count_N = state.affinity_counter.dense(table.row_count)
    occupied_rows = np.flatnonzero(wanted_pod_count_N)
    if missing_keys:
        offers = nodes.label_values(missing_keys[0], rows)
        has_company = state.matches_itself or wanted_pod_count_N[rows].any()
        hint = either("make the rule preferred", "use a topologyKey that the nodes have" if has_company else "")
    elif len(occupied_rows):
        occupied = listed(table.names[row] or "" for row in occupied_rows.tolist())
        offers = f"such Pods run only on {occupied}, which rules out {nodes.each_of(rows)}"
        # Room is checked later, so the nodes beside those Pods would not suit this one even if they were empty.
        hint = f"make the rule preferred, or run such a Pod on {nodes.one_of(rows)}"
    elif len(state.affinity) > 1 and _has_partial_match(nodes, state):
        offers = "a single Pod must match all these terms, but the Pods on the nodes match only some"
        hint = "keep one term that a Pod matches and make the others preferred, or run a Pod that matches them all"
    else:
        offers = "no such Pod is on a node"
        can_match = all(term.selector.requirements is not None for term in state.affinity)
        hint = either("make the rule preferred", "correct its labelSelector or namespaces", "run such a Pod" if can_match else "")
    wanted = listed(f"{_format_selector(term.selector)} by {term.topology_key}" for term in state.affinity)
    return PendingCause(
        kind=POD_AFFINITY,
        asks=f"has a podAffinity to {wanted}",
        offers=offers,
        field=AFFINITY,
        key="podAffinity",
        hint=hint,
    )


def _has_partial_match(nodes: RemainingNodes, state: FilterState) -> bool:
    """Whether a Pod on any node matches at least one of the affinity terms."""
    placed = (other for pods in nodes.table.pods for other in pods.values())
    return any(term.selector.matches(other.namespace, other.labels) for other in placed for term in state.affinity)


def _explain_anti_affinity(nodes: RemainingNodes, pod: PodInfo, term: IncomingTerm, counter: Any, rows: Ints) -> PendingCause:
    """Explain one of the pending Pod's own anti-affinity terms, and name the workloads that it avoids."""
    nearby = nodes.pods_on(_occupied_rows(nodes, term.topology_key, counter, rows))
    matching = [other for other in nearby if term.selector.matches(other.namespace, other.labels)]
    repels_replicas = term.selector.matches(pod.namespace, pod.labels)
    return PendingCause(
        kind=POD_AFFINITY,
        asks=f"has a podAntiAffinity to {_format_selector(term.selector)} by {term.topology_key}",
        offers=f"a Pod of {workloads_of(matching)} runs {_format_location(nodes, term.topology_key, rows)}",
        field=AFFINITY,
        key="podAntiAffinity",
        hint=_anti_affinity_hint(nodes, term.topology_key, rows, matching, repels_replicas),
        is_contention=True,
    )


def _explain_repulsion(nodes: RemainingNodes, term: AffinityTerm, repelling: list[PodInfo], rows: Ints) -> PendingCause:
    """Explain an anti-affinity term that the ``repelling`` Pods have against this one."""
    selector = str(selector_of(term.requirements)) or "all Pods"
    return PendingCause(
        kind=POD_AFFINITY,
        asks=f"matches the podAntiAffinity of {workloads_of(repelling)} to {selector}",
        offers=f"a Pod with that rule runs {_format_location(nodes, term.topology_key, rows)}",
        field=AFFINITY,
        key="podAntiAffinity",
        hint=_anti_affinity_hint(nodes, term.topology_key, rows, repelling),
        workload=min(map(workload_of, repelling)),
        is_contention=True,
    )


def _occupied_rows(nodes: RemainingNodes, key: str, counts: Any, rows: Ints) -> Ints:
    """Return the rows that have some of the counted Pods, and share a domain with one of ``rows``."""
    domain_ids_N = nodes.table.label_column(key).ids_N
    pod_count_N = counts.dense(nodes.table.row_count)
    occupied_rows = np.flatnonzero(pod_count_N)
    shares_domain = np.isin(domain_ids_N[occupied_rows], domain_ids_N[rows])
    return occupied_rows[shares_domain]


def _format_location(nodes: RemainingNodes, key: str, rows: Ints) -> str:
    return f"on {nodes.each_of(rows)}" if key == HOSTNAME else f"in the {key} of {nodes.each_of(rows)}"


def _anti_affinity_hint(nodes: RemainingNodes, key: str, rows: Ints, others: list[PodInfo], repels_replicas: bool = False) -> str:
    """Return the hint for nodes that an anti-affinity between the Pod and ``others`` rules out."""
    hint = "make the rule preferred and replace any Pods that have it"
    if any(map(is_daemon, others)):  # a new node would get such a Pod too
        return hint
    column = nodes.table.label_column(key)
    taken = tuple(str(column.values[each]) for each in set(column.ids_N[rows].tolist()))
    where = "" if key == HOSTNAME else f" in another {key}"
    how_many = " for each missing replica" if repels_replicas else ""
    return either(hint, nodes.further_node_hint(where + how_many, Requirement(key, "NotIn", taken)))


def _format_selector(selector: PodSelector) -> str:
    """Say which Pods a term selects, as in "Pods with app=web (namespace shop)"."""
    if selector.requirements is None:
        return "no Pod, for lack of a labelSelector,"
    pods = f"Pods with {selector_of(selector.requirements)}" if selector.requirements else "all Pods"
    if selector.namespaces is None:  # all namespaces
        return pods
    return f"{pods} (namespace {listed(sorted(selector.namespaces), 'or') or 'none'})"
