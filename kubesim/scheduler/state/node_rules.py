"""A Pod's node rules: the parts of its spec that constrain the Node object, namely tolerations, ``nodeSelector`` and node affinity.

The rules compare by content, so all Pods with equal rules share cached filter results and topology domains.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np

from kubesim.scheduler.state.arrays import Bools, RowsOrAll
from kubesim.scheduler.state.node_selector import (
    LabelledRows,
    Term,
    compile_labels,
    compile_term,
    compile_terms,
    requirements_match,
    requirements_match_rows,
    term_matches,
    term_matches_rows,
)
from kubesim.scheduler.state.toleration import as_signature

REQUIRED, PREFERRED = "requiredDuringSchedulingIgnoredDuringExecution", "preferredDuringSchedulingIgnoredDuringExecution"
Preferred = tuple[tuple[int, Term], ...]  # (weight, term) of each preferred node affinity term


class Required(NamedTuple):
    """The labels of ``nodeSelector``, and the ORed terms of required node affinity (None without any)."""

    labels: Term
    terms: tuple[Term, ...] | None

    def match(self, labels: Mapping[str, str], name: str) -> bool:
        """Return whether a node satisfies both the ``nodeSelector`` and the required node affinity."""
        if not requirements_match(self.labels, labels, name):
            return False
        return self.terms is None or any(term_matches(term, labels, name) for term in self.terms)

    def match_rows(self, table: LabelledRows, rows: RowsOrAll) -> Bools:
        """Return ``match`` for many nodes, given by their rows in the node table, as a bool array."""
        matched = requirements_match_rows(self.labels, table, rows)
        if self.terms is not None:
            any_term = np.zeros(len(matched), bool)
            for term in self.terms:
                any_term |= term_matches_rows(term, table, rows)
            matched &= any_term
        return matched


class NodeRules(NamedTuple):
    """The node rules of one spec. ``selects_by_name`` is true if a required term selects by node name, as in the Pods of a DaemonSet."""

    tolerations: tuple[tuple[str, str, str, str], ...]  # (key, operator, value, effect)
    required: Required
    preferred: Preferred
    selects_by_name: bool


NO_RULES = NodeRules(tolerations=(), required=Required(labels=(), terms=None), preferred=(), selects_by_name=False)


def rules_of(tolerations: Any, node_selector: Mapping[str, str] | None, node_affinity: Mapping[str, Any] | None) -> NodeRules:
    """Return the ``NodeRules`` for a spec's ``tolerations``, ``nodeSelector`` and ``nodeAffinity``. Each may be None."""
    terms = compile_terms((node_affinity or {}).get(REQUIRED))
    selects_by_name = any(requirement.is_field for term in terms or () for requirement in term)
    required = Required(compile_labels(node_selector), terms)
    hashable_tolerations = as_signature(tolerations or ())
    return NodeRules(hashable_tolerations, required, preferred_of(node_affinity or {}), selects_by_name)


def preferred_of(node_affinity: Mapping[str, Any]) -> Preferred:
    """Return (weight, term) for each preferred node affinity term that has a weight and at least one requirement."""
    terms = [(term.get("weight") or 0, compile_term(term.get("preference") or {})) for term in node_affinity.get(PREFERRED) or ()]
    return tuple([(weight, term) for weight, term in terms if weight and term])
