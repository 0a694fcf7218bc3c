"""The PodGroup kind: its validation and ``kubectl get`` columns. ``STRATEGY`` is v1alpha2, and ``strategy_in`` gives v1beta1 where that is
served.

A PodGroup is a set of Pods that are scheduled together, with a minimum count for gang scheduling.

Upstream: pkg/apis/scheduling/{types.go,validation}, pkg/registry/scheduling/podgroup/strategy.go.
"""

from collections.abc import Sequence
from dataclasses import replace

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Strategy
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.copy_on_write import (
    get_in,
    keep_all_but_status,
    keep_status,
    map_field,
    map_field_items,
    map_spec,
    with_defaults,
    without_key,
    without_status,
)
from kubesim.api.kinds.parts.metadata import immutable_spec_errors, metadata_errors
from kubesim.api.release import Release
from kubesim.types import Object

POLICIES = ("basic", "gang")


def policy_errors(policy: Object, path: str) -> list[FieldError]:
    """Validate that exactly one scheduling policy is set, and that a gang has at least one Pod."""
    count = policy.get("gang", {"minCount": 1}).get("minCount", 0)
    if count < 1:
        return [field.invalid(f"{path}.gang.minCount", count, "must be greater than or equal to 1")]
    return _union_errors(policy, POLICIES, path)


def _union_errors(union: Object, members: Sequence[str], path: str) -> list[FieldError]:
    chosen = [name for name in members if name in union]
    detail = f"must specify one of: `{members[0]}`, `{members[1]}`"
    return [] if len(chosen) == 1 else [field.invalid(path, ", ".join(chosen), detail)]


def without_min_count(group: Object) -> Object:
    """Return the spec of a group, or a template for one, without the one field that v1beta1 lets an update change."""
    return map_field(group, "schedulingPolicy", lambda policy: map_field(policy, "gang", lambda _: {}))


def _validate(group: Object) -> Sequence[FieldError]:
    return metadata_errors(group) + policy_errors(get_in(group, "spec", "schedulingPolicy") or {}, "spec.schedulingPolicy")


def _default_beta(group: Object) -> Object:
    return map_spec(group, lambda spec: with_defaults(spec, {"disruptionMode": {"single": {}}}))


def _validate_beta(group: Object) -> Sequence[FieldError]:
    return [*_validate(group), *_union_errors(group["spec"]["disruptionMode"], ("single", "all"), "spec.disruptionMode")]


def _validate_beta_update(new: Object, old: Object) -> Sequence[FieldError]:
    return immutable_spec_errors(map_spec(new, without_min_count), map_spec(old, without_min_count))


def to_beta(obj: Object) -> Object:
    """Convert a PodGroup or a Workload of v1alpha2 to v1beta1, without the fields that have changed their form."""

    def converted(group: Object) -> Object:
        return without_key(without_key(group, "podGroupTemplateRef"), "disruptionMode")

    spec = map_field_items(converted(obj.get("spec", {})), "podGroupTemplates", converted)
    return obj | {"apiVersion": "scheduling.k8s.io/v1beta1", "spec": spec}


STRATEGY = Strategy(
    prepare_create=without_status,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status,
    validate=_validate,
    validate_update=immutable_spec_errors,
    columns=NAME_AND_AGE,
)


def strategy_in(release: Release) -> Strategy:
    """Return the strategy of the API version that a release serves."""
    if not release.has("WorkloadsV1beta1"):
        return STRATEGY
    return replace(
        STRATEGY,
        default=_default_beta,
        validate=_validate_beta,
        validate_update=_validate_beta_update,
    )
