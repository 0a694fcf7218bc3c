"""Parse and match node selectors. Terms are ORed, and a term's requirements on labels and the node's name are ANDed.

``Requirement.matches`` is the reference implementation. The ``*_rows`` functions give the same result for K nodes at once, given by their
rows (indexes) in the node table.

Upstream: k8s.io/component-helpers/scheduling/corev1/nodeaffinity, apimachinery/pkg/labels/selector.go.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from kubesim.scheduler.state.arrays import Bools, Ints, RowsOrAll
from kubesim.types import Labels, ReadOnlyObject

NAME_FIELD = "metadata.name"
INT64_MAX = 2**63 - 1


class LabelledRows(Protocol):
    """What selectors read of the node table."""

    names: list[str | None]

    def index(self, rows: RowsOrAll) -> Ints:
        """``rows`` as an array; None means all."""

    def take[Scalar: np.generic](self, array: NDArray[Scalar], rows: RowsOrAll) -> NDArray[Scalar]:
        """These rows of an array."""

    def find(self, name: str) -> int:
        """The row of a node, or -1."""

    def label_column(self, key: str) -> Any:
        """The values of one label on all nodes, as a ``LabelColumn``."""


class Requirement(NamedTuple):
    """One entry of ``matchExpressions``, or with ``is_field`` of ``matchFields``, which tests the node's name."""

    key: str
    operator: str
    values: tuple[str, ...] = ()
    is_field: bool = False

    def matches(self, value: str | None) -> bool:
        """Return whether a label value matches; None stands for a missing label."""
        operator = self.operator
        if operator == "In":
            return value in self.values
        if operator == "NotIn":
            return value not in self.values
        if operator == "Exists":
            return value is not None
        if operator == "DoesNotExist":
            return value is None
        if operator in ("Gt", "Lt"):
            return self._compares(value)
        return False

    def _compares(self, value: str | None) -> bool:
        number, limit = as_int64(value), as_int64(self.values[0] if len(self.values) == 1 else None)
        if number is None or limit is None:
            return False
        return number > limit if self.operator == "Gt" else number < limit


Term = tuple[Requirement, ...]  # ANDed; an empty term matches nothing


def as_int64(text: str | None) -> int | None:
    """Parse a string as Go's ParseInt does; None if it fails."""
    if not text:
        return None
    digits = text.lstrip("+-")
    sign_count = len(text) - len(digits)
    if not digits.isascii() or not digits.isdigit() or sign_count > 1:
        return None
    number = int(text)
    return number if -INT64_MAX - 1 <= number <= INT64_MAX else None


def compile_term(term: ReadOnlyObject) -> Term:
    """Parse a NodeSelectorTerm."""
    on_labels = [_compile_requirement(each, is_field=False) for each in term.get("matchExpressions") or ()]
    on_fields = [_compile_requirement(each, is_field=True) for each in term.get("matchFields") or ()]
    return (*on_labels, *on_fields)


def _compile_requirement(requirement: ReadOnlyObject, is_field: bool) -> Requirement:
    values = tuple(requirement.get("values") or ())
    return Requirement(requirement["key"], requirement["operator"], values, is_field)


def compile_terms(selector: ReadOnlyObject | None) -> tuple[Term, ...] | None:
    """The terms of a NodeSelector, or None when there is none."""
    return None if selector is None else tuple(compile_term(term) for term in selector.get("nodeSelectorTerms") or ())


def compile_labels(labels: Labels | None) -> Term:
    """Parse a ``nodeSelector`` into a term that requires each label with its value."""
    return tuple(Requirement(key, "In", (value,)) for key, value in sorted(labels.items())) if labels else ()


def term_matches(term: Term, labels: Labels, name: str) -> bool:
    return bool(term) and requirements_match(term, labels, name)


def requirements_match(requirements: Term, labels: Labels, name: str) -> bool:
    """Return whether all requirements match one node; an empty list matches."""
    for requirement in requirements:
        if requirement.is_field:
            value = name if requirement.key == NAME_FIELD else None
        else:
            value = labels.get(requirement.key)
        if not requirement.matches(value):
            return False
    return True


def term_matches_rows(term: Term, table: LabelledRows, rows: RowsOrAll) -> Bools:
    """Return ``term_matches`` for each of ``rows``, as a bool array."""
    if not term:
        return np.zeros(len(table.index(rows)), bool)
    return requirements_match_rows(term, table, rows)


def requirements_match_rows(requirements: Term, table: LabelledRows, rows: RowsOrAll) -> Bools:
    """Return ``requirements_match`` for each of ``rows``. O(K) per requirement, plus O(distinct values) for Gt and Lt."""
    matched = np.ones(len(table.index(rows)), bool)
    for requirement in requirements:
        matched &= _field_rows(requirement, table, rows) if requirement.is_field else _label_rows(requirement, table, rows)
    return matched


def _label_rows(requirement: Requirement, table: LabelledRows, rows: RowsOrAll) -> Bools:
    column = table.label_column(requirement.key)
    ids = table.take(column.ids_N, rows)  # each node's index into ``column.values``; 0 if it lacks the label
    operator = requirement.operator
    if operator in ("Exists", "DoesNotExist"):
        return (ids != 0) == (operator == "Exists")
    if operator in ("In", "NotIn"):
        wanted: Sequence[int] = [i for i in (column.values.find(value) for value in requirement.values) if i >= 0]
        found = np.zeros(len(ids), bool)
        for value in wanted:  # for the usual few values, ten times as fast as np.isin
            found |= ids == value
        return found == (operator == "In")
    return np.array([requirement.matches(value) for value in column.values])[ids]


def _field_rows(requirement: Requirement, table: LabelledRows, rows: RowsOrAll) -> Bools:
    index = table.index(rows)
    if requirement.key != NAME_FIELD:
        return np.full(len(index), requirement.matches(None))
    if requirement.operator in ("In", "NotIn"):
        wanted = np.array([table.find(name) for name in requirement.values], np.int64)
        return np.isin(index, wanted) == (requirement.operator == "In")
    return np.array([requirement.matches(table.names[row]) for row in index], bool)
