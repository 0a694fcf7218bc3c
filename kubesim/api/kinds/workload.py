"""The Workload kind: its validation and ``kubectl get`` columns. ``KIND`` is v1alpha2, and ``kind_in`` gives v1beta1 where that is served.

A Workload lists the templates from which controllers create PodGroups. It is served only with the feature gate GenericWorkload.

Upstream: pkg/apis/scheduling/{types.go,validation}, pkg/registry/scheduling/workload/strategy.go.
"""

from collections.abc import Sequence
from dataclasses import replace

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.parts.checks import duplicate_errors, too_many_errors
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.copy_on_write import get_in, map_field_items, map_spec
from kubesim.api.kinds.parts.metadata import immutable_spec_errors, metadata_errors
from kubesim.api.kinds.podgroup import policy_errors, without_min_count
from kubesim.api.release import Release
from kubesim.types import Object

TEMPLATES_MAX = 8


def _validate(workload: Object) -> Sequence[FieldError]:
    errs = [*metadata_errors(workload, namespaced=True)]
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


KIND = Kind(
    group="scheduling.k8s.io",
    version="v1alpha2",
    kind="Workload",
    plural="workloads",
    namespaced=True,
    schema="io.k8s.api.scheduling.v1alpha2.Workload",
    validate=_validate,
    validate_update=immutable_spec_errors,
    columns=NAME_AND_AGE,
)


def kind_in(release: Release) -> Kind:
    """Return the kind in the API version that a release serves."""
    if not release.has("WorkloadsV1beta1"):
        return KIND
    return replace(KIND, version="v1beta1", schema="io.k8s.api.scheduling.v1beta1.Workload", validate_update=_validate_beta_update)
