"""Explain why a pending Pod's ``nodeSelector`` or node affinity rules out nodes:

    It has a nodeSelector for pool=data; each of 5 nodes has pool=general.

A ``Requirement`` is one expression, such as ``pool In [data]``. A ``Term`` is a tuple of requirements that must all hold, and a node must
match one of several terms.

``RemainingNodes`` has the nodes that earlier checks have left. Its ``rule_out`` drops the rejected ones, and calls a function with their
rows to word the cause. ``pod.facts`` is the parsed Pod spec.
"""

from collections.abc import Sequence
from functools import partial

from kubesim.scheduler.pending.cause import LABELS, PendingCause
from kubesim.scheduler.pending.origins import RUNTIME_CLASS
from kubesim.scheduler.pending.remaining import RemainingNodes, either, listed
from kubesim.scheduler.pending.ties import selects_by_name
from kubesim.scheduler.plugins.node_affinity import NodeAffinity
from kubesim.scheduler.state import Ints, PodInfo, Required, Requirement, Term, requirements_match_rows

# The fields of a Pod that can select nodes. The scheduler's name does so if its profile adds an affinity to all Pods.
SELECTOR = "spec.nodeSelector"
AFFINITY = "spec.affinity.nodeAffinity"
PROFILE = "spec.schedulerName"
FIELD_PHRASES = {SELECTOR: "a nodeSelector", AFFINITY: "a node affinity", PROFILE: "a scheduler profile with an addedAffinity"}
OPERATOR_PHRASES = {
    "In": "{key}={values}",
    "NotIn": "{key} other than {values}",
    "Exists": "the label {key}",
    "DoesNotExist": "nodes without the label {key}",
    "Gt": "{key} above {values}",
    "Lt": "{key} below {values}",
}


def check_labels(nodes: RemainingNodes, pod: PodInfo, plugin: NodeAffinity) -> None:
    """Rule out the nodes that the Pod, or its scheduler profile, does not select."""
    required = pod.facts.node_rules.required
    _check_terms(nodes, PROFILE, plugin.added_required.terms)
    if required.labels:  # the nodeSelector, which amounts to one term
        _check_terms(nodes, SELECTOR, (required.labels,))
    _check_terms(nodes, AFFINITY, required.terms)


def _check_terms(nodes: RemainingNodes, field: str, terms: tuple[Term, ...] | None) -> None:
    """Rule out the nodes that match none of the terms from one field of the Pod. None means that the field is not set."""
    if terms is None:
        return
    if len(terms) == 1 and terms[0]:
        # A node must meet every requirement of a single term, so each can be reported as a separate cause.
        for requirement in terms[0]:
            term = (requirement,)
            _rule_out_unmatched(nodes, field, (term,))
    else:
        _rule_out_unmatched(nodes, field, terms)


def _rule_out_unmatched(nodes: RemainingNodes, field: str, terms: tuple[Term, ...]) -> None:
    """Rule out the nodes that match none of these alternatives, and record one cause for them."""
    is_selected = Required(labels=(), terms=terms).match_rows(nodes.table, nodes.rows)
    nodes.rule_out(~is_selected, partial(_explain, nodes, field, terms))


def _explain(nodes: RemainingNodes, field: str, terms: Sequence[Term], rows: Ints) -> PendingCause:
    keys = list(dict.fromkeys(requirement.key for term in terms for requirement in term))
    # No label helps against an empty term, a wrong name, or rules that contradict each other.
    can_label = keys and not selects_by_name(terms) and nodes.could_match()
    label_nodes = "make sure that existing and fresh nodes match" if can_label else ""
    hint = f"remove or correct {listed(keys) or 'the empty term'}"
    asks = f"has {FIELD_PHRASES[field]} for {format_terms(terms)}"
    # Admission merges the nodeSelector of a RuntimeClass into the Pod's.
    if field == SELECTOR and (class_name := nodes.sources.runtime_class_selecting(keys[0])):
        if nodes.sources.has_written_selector(keys[0]):
            hint = f"remove or correct {keys[0]}, also in the RuntimeClass {class_name}"
        else:
            asks += f" from the RuntimeClass {class_name}"
            field = RUNTIME_CLASS
            hint = f"use another class, or correct the scheduling.nodeSelector of the RuntimeClass {class_name} and replace the Pod"
    return PendingCause(
        kind=LABELS,
        asks=asks,
        offers=offered_labels(nodes, terms, rows),
        field=field,
        key=keys[0] if len(keys) == 1 else "",
        hint="use another profile, or change its addedAffinity" if field == PROFILE else either(hint, label_nodes),
    )


def format_terms(terms: Sequence[Term]) -> str:
    """Return node selector terms in words, such as "disk=ssd and zone=a or b"."""
    alternatives = [" and ".join(map(_format_requirement, term)) for term in terms if term]
    return ", or else ".join(alternatives) or "an empty term"


def _format_requirement(requirement: Requirement) -> str:
    pattern = OPERATOR_PHRASES.get(requirement.operator, "{key}")
    return pattern.format(key=requirement.key, values=listed(requirement.values, "or"))


def offered_labels(nodes: RemainingNodes, terms: Sequence[Term], rows: Ints) -> str:
    """Say what nodes that match none of the terms have instead. Only the labels that differ are named."""
    clauses = []
    for requirement in (each for term in terms for each in term):
        differing_rows = rows[~requirements_match_rows((requirement,), nodes.table, rows)]
        if not len(differing_rows):
            continue
        if requirement.is_field:  # from matchFields, which can only test the node's name
            clauses.append(f"the name of {nodes.each_of(differing_rows)} does not match")
        else:
            clauses.append(nodes.label_values(requirement.key, differing_rows))
    return listed(clauses) or "that matches no node"
