"""``matchLabelKeys`` and ``mismatchLabelKeys`` of Pod affinity terms and topology spread constraints.

The Pod's label values are merged into the selectors on create, so later label changes do not affect them.

Upstream: mutatePodAffinity and mutateTopologySpreadConstraints in pkg/registry/core/pod/strategy.go,
validateMatchLabelKeysAndMismatchLabelKeys.
"""

from collections.abc import Mapping
from typing import Any

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import text_errors
from kubesim.api.memo import IdentityMemo
from kubesim.api.names import check_qualified_name
from kubesim.types import Object

SPREAD = "topologySpreadConstraints"
_AFFINITIES = ("podAffinity", "podAntiAffinity")
_OPERATORS = (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn"))


def with_own_labels(spec: Object, labels: Mapping[str, str]) -> Object:
    """Merge the Pod's label values into its selectors. Returns the same spec if no term has label keys."""
    affinity, constraints = spec.get("affinity"), spec.get(SPREAD)
    if affinity and not affinity.keys().isdisjoint(_AFFINITIES) and _has_keys(affinity):
        terms = {name: _affinity(affinity[name], labels) for name in _AFFINITIES if affinity.get(name)}
        spec = {**spec, "affinity": {**affinity, **terms}}
    if constraints and _has_keys(constraints):
        spec = {**spec, SPREAD: [_selecting(constraint, labels) for constraint in constraints]}
    return spec


def _says_keys(part: Any) -> bool:
    """Whether there are such keys anywhere in a part of a spec."""
    if isinstance(part, dict):
        return bool(part.get("matchLabelKeys") or part.get("mismatchLabelKeys")) or any(map(_says_keys, part.values()))
    return isinstance(part, list) and any(map(_says_keys, part))


_has_keys: IdentityMemo[bool] = IdentityMemo(_says_keys)


def _affinity(affinity: Object, labels: Mapping[str, str]) -> Object:
    return {when: [_term(term, labels) for term in terms or ()] for when, terms in affinity.items()}


def _term(term: Object, labels: Mapping[str, str]) -> Object:
    """A term, or a weighted one."""
    inner = term.get("podAffinityTerm")
    return _selecting(term, labels) if inner is None else {**term, "podAffinityTerm": _selecting(inner, labels)}


def _selecting(term: Object, labels: Mapping[str, str]) -> Object:
    """Add a selector requirement for each key that the Pod has as a label. A nil selector matches nothing and stays nil."""
    selector = term.get("labelSelector")
    own = [(key, operator) for name, operator in _OPERATORS for key in term.get(name) or () if key in labels]
    if not own or selector is None:
        return term
    expressions = [{"key": key, "operator": operator, "values": [labels[key]]} for key, operator in own]
    return {**term, "labelSelector": {**selector, "matchExpressions": [*(selector.get("matchExpressions") or ()), *expressions]}}


def label_key_errors(term: Object, path: str) -> list[FieldError]:
    """Errors of the keys of a term at ``path``, after they went into its selector."""
    match, mismatch, selector = term.get("matchLabelKeys") or (), term.get("mismatchLabelKeys") or (), term.get("labelSelector")
    if not match and not mismatch:
        return []
    wrong: list[FieldError] = []
    for name, keys in (("matchLabelKeys", match), ("mismatchLabelKeys", mismatch)):
        if keys and selector is None:
            wrong.append(field.forbidden(f"{path}.{name}", "must not be specified when labelSelector is not set"))
            continue
        wrong += [error for index, key in enumerate(keys) for error in text_errors(key, f"{path}.{name}[{index}]", check_qualified_name)]
    seen = set((selector or {}).get("matchLabels") or ())
    for expression in (selector or {}).get("matchExpressions") or ():
        key = expression.get("key", "")
        if key in match and key in seen:  # upstream leaves out the field's name
            wrong.append(field.invalid(f"{path}[{match.index(key)}]", key, "exists in both matchLabelKeys and labelSelector"))
        seen.add(key)
    both = [(index, key) for index, key in enumerate(match) if key in mismatch]
    detail = "exists in both matchLabelKeys and mismatchLabelKeys"
    return wrong + [field.invalid(f"{path}.matchLabelKeys[{index}]", key, detail) for index, key in both]
