"""The Workload kind: its validation and ``kubectl get`` columns. ``STRATEGY`` is v1alpha2, and ``strategy_in`` gives v1beta1 where that is
served.

A Workload lists the templates from which controllers create PodGroups. It is served only with the feature gate GenericWorkload.

Upstream: pkg/apis/scheduling/{types.go,validation}, pkg/registry/scheduling/workload/strategy.go.
"""

from collections.abc import Sequence
from dataclasses import replace

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Strategy
from kubesim.api.kinds.parts.checks import duplicate_errors, too_many_errors
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.copy_on_write import get_in, map_field_items, map_spec
from kubesim.api.kinds.parts.metadata import immutable_spec_errors, metadata_errors
from kubesim.api.kinds.podgroup import policy_errors, without_min_count
from kubesim.api.release import Release
from kubesim.types import Object

TEMPLATES_MAX = 8


def _validate(workload: Object) -> Sequence[FieldError]:
    errs = metadata_errors(workload)
    templates = get_in(workload, "spec", "podGroupTemplates") or ()
    path = "spec.podGroupTemplates"
    if not templates:
        errs.append(field.required(path, "must have at least one item"))
    errs += too_many_errors(templates, path, TEMPLATES_MAX)
    seen: set[str] = set()
    for index, template in enumerate(templates):
        name = template.get("name", "")
        errs += duplicate_errors(name, f"{path}[{index}].name", seen)
        errs += policy_errors(template.get("schedulingPolicy") or {}, f"{path}[{index}].schedulingPolicy")
    return errs


def _without_min_counts(spec: Object) -> Object:
    return map_field_items(spec, "podGroupTemplates", without_min_count)


def _validate_beta_update(new: Object, old: Object) -> Sequence[FieldError]:
    return immutable_spec_errors(map_spec(new, _without_min_counts), map_spec(old, _without_min_counts))


STRATEGY = Strategy(
    validate=_validate,
    validate_update=immutable_spec_errors,
    columns=NAME_AND_AGE,
)


def strategy_in(release: Release) -> Strategy:
    """Return the strategy of the API version that a release serves."""
    if not release.has("WorkloadsV1beta1"):
        return STRATEGY
    return replace(STRATEGY, validate_update=_validate_beta_update)
