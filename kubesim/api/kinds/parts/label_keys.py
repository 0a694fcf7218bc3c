"""``matchLabelKeys`` and ``mismatchLabelKeys`` of Pod affinity terms and topology spread constraints.

The Pod's label values are merged into the selectors on create, so later label changes do not affect them.

Upstream: mutatePodAffinity and mutateTopologySpreadConstraints in pkg/registry/core/pod/strategy.go,
validateMatchLabelKeysAndMismatchLabelKeys.
"""

from collections.abc import Mapping
from typing import Any

import orjson

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import each_item_errors, syntax_errors
from kubesim.api.memo import IdentityMemo
from kubesim.api.names import check_qualified_name
from kubesim.types import Object

SPREAD_CONSTRAINTS = "topologySpreadConstraints"
_AFFINITIES = ("podAffinity", "podAntiAffinity")
_OPERATORS = (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn"))  # (field, the selector operator that its keys are merged with)


def merge_label_keys(spec: Object, labels: Mapping[str, str]) -> Object:
    """Merge the Pod's label values into its selectors. Returns the same spec if no term has label keys."""
    affinity, constraints = spec.get("affinity"), spec.get(SPREAD_CONSTRAINTS)
    if affinity and not affinity.keys().isdisjoint(_AFFINITIES) and _may_have_label_keys(affinity):
        terms = {name: _merge_into_affinity(affinity[name], labels) for name in _AFFINITIES if affinity.get(name)}
        spec = {**spec, "affinity": {**affinity, **terms}}
    if constraints and _may_have_label_keys(constraints):
        spec = {**spec, SPREAD_CONSTRAINTS: [_merge_into_selector(constraint, labels) for constraint in constraints]}
    return spec


@IdentityMemo  # the Pods of one template share the value
def _may_have_label_keys(value: Any) -> bool:
    """False if ``matchLabelKeys`` and ``mismatchLabelKeys`` are nowhere inside a JSON value."""
    return b"matchLabelKeys" in orjson.dumps(value)


def _merge_into_affinity(affinity: Object, labels: Mapping[str, str]) -> Object:
    return {list_name: [_merge_into_term(term, labels) for term in terms or ()] for list_name, terms in affinity.items()}


def _merge_into_term(term: Object, labels: Mapping[str, str]) -> Object:
    """Merge the label values into a PodAffinityTerm or a WeightedPodAffinityTerm."""
    inner = term.get("podAffinityTerm")
    return _merge_into_selector(term, labels) if inner is None else {**term, "podAffinityTerm": _merge_into_selector(inner, labels)}


def _merge_into_selector(term: Object, labels: Mapping[str, str]) -> Object:
    """Add a selector requirement for each key that the Pod has as a label. A nil selector matches nothing and stays nil."""
    selector = term.get("labelSelector")
    requirements = [(key, operator) for name, operator in _OPERATORS for key in term.get(name) or () if key in labels]
    if not requirements or selector is None:
        return term
    expressions = [{"key": key, "operator": operator, "values": [labels[key]]} for key, operator in requirements]
    return {**term, "labelSelector": {**selector, "matchExpressions": [*(selector.get("matchExpressions") or ()), *expressions]}}


def label_key_errors(term: Object, path: str) -> list[FieldError]:
    """Validate the label keys of an affinity term or spread constraint, after they were merged into its selector."""
    match = term.get("matchLabelKeys") or ()
    mismatch = term.get("mismatchLabelKeys") or ()
    selector = term.get("labelSelector")
    if not match and not mismatch:
        return []
    errs: list[FieldError] = []
    for name, keys in (("matchLabelKeys", match), ("mismatchLabelKeys", mismatch)):
        if keys and selector is None:
            errs.append(field.forbidden(f"{path}.{name}", "must not be specified when labelSelector is not set"))
            continue
        errs += each_item_errors(keys, f"{path}.{name}", syntax_errors, check_qualified_name)
    selector_keys = set((selector or {}).get("matchLabels") or ())
    for expression in (selector or {}).get("matchExpressions") or ():
        key = expression.get("key", "")
        # The merge added one expression for the key, so a second occurrence means that the user's selector has the key too.
        if key in match and key in selector_keys:  # upstream's path omits ".matchLabelKeys"
            errs.append(field.invalid(f"{path}[{match.index(key)}]", key, "exists in both matchLabelKeys and labelSelector"))
        selector_keys.add(key)
    conflicts = [(index, key) for index, key in enumerate(match) if key in mismatch]
    detail = "exists in both matchLabelKeys and mismatchLabelKeys"
    return errs + [field.invalid(f"{path}.matchLabelKeys[{index}]", key, detail) for index, key in conflicts]
