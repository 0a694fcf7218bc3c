"""An index of watches by the value of ``metadata.name`` or ``spec.nodeName`` in their field selector.

Informers of a single object and kubelets watch this way. With the index, a write costs one lookup however many such watches exist. It only
finds candidates; their full selectors are still evaluated.

Upstream's cacher does the same for Pods by node (``IndexerFuncs``, ``triggerFunc``).
"""

from collections.abc import Iterator
from typing import Any

from kubesim.types import Object

INDEXED_FIELDS = ("metadata.name", "spec.nodeName")


def indexed_term(field_selector: str) -> tuple[str, str] | None:
    """The first (field, value) of a field selector that requires an indexed field to equal a value; None if there is none.

    >>> indexed_term("status.phase!=Failed,spec.nodeName=node-1")
    ('spec.nodeName', 'node-1')
    >>> indexed_term("metadata.name!=a")
    """
    for term in field_selector.split(","):
        field, operator, value = term.partition("=")
        if operator and field in INDEXED_FIELDS:
            return field, value.removeprefix("=")
    return None


class IndexedSelections:
    """Indexes the selections of one resource by (field, value). A selection is a group of watches with equal selectors."""

    __slots__ = ("_by_term",)

    def __init__(self) -> None:
        self._by_term: dict[tuple[str, str], dict[Any, None]] = {}

    def add(self, term: tuple[str, str], selection: Any) -> None:
        """Index a selection under its term."""
        self._by_term.setdefault(term, {})[selection] = None

    def remove(self, term: tuple[str, str], selection: Any) -> None:
        """Remove a selection from the index."""
        selections = self._by_term[term]
        del selections[selection]
        if not selections:
            del self._by_term[term]

    def candidates(self, obj: Object | None, old: Object | None) -> Iterator[Any]:
        """The selections that may match the new or the old version of an object, each once. O(1) plus the result."""
        terms: dict[tuple[str, str], None] = {}
        for each in (obj, old):
            if each is not None:
                terms["metadata.name", each["metadata"]["name"]] = None
                spec = each.get("spec")
                terms["spec.nodeName", (spec.get("nodeName") or "") if isinstance(spec, dict) else ""] = None
        for term in terms:
            yield from self._by_term.get(term, ())
