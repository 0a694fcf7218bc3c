"""The ReplicaSet kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``KIND`` from here.

Upstream: pkg/registry/apps/replicaset/strategy.go, ValidateReplicaSet in pkg/apis/apps/validation.
"""

from collections.abc import Sequence

from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Kind
from kubesim.api.kinds.parts.cells import REPLICA_COLUMNS, TEMPLATE_COLUMNS, selector_cell
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import keep_all_but_status, keep_status, map_field, map_spec, with_defaults
from kubesim.api.kinds.parts.metadata import metadata_errors, negative_value_errors
from kubesim.api.kinds.parts.pod_spec import default_template
from kubesim.api.kinds.parts.workload import replica_status_errors, selector_errors, selector_update_errors, template_errors
from kubesim.types import Object


def _default_spec(spec: Object) -> Object:
    return map_field(with_defaults(spec, {"replicas": 1}), "template", default_template)


def _default(replica_set: Object) -> Object:
    return map_spec(replica_set, _default_spec)


def _prepare_create(replica_set: Object) -> Object:
    return {**replica_set, "status": {"replicas": 0}}


def _spec_errors(spec: Object) -> list[FieldError]:
    errs = negative_value_errors(spec.get("replicas"), "spec.replicas")
    errs += negative_value_errors(spec.get("minReadySeconds"), "spec.minReadySeconds")
    errs += selector_errors(spec, when_empty="empty selector is invalid for deployment")  # upstream says "deployment" here too
    return errs + template_errors(spec, "spec.template")


def _validate(replica_set: Object) -> Sequence[FieldError]:
    return metadata_errors(replica_set) + _spec_errors(replica_set["spec"])


KIND = Kind(
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_FIELDS, ErrorGroup.CHANGED_FIELDS),
    group="apps",
    kind="ReplicaSet",
    plural="replicasets",
    short_names=("rs",),
    categories=("all",),
    schema="io.k8s.api.apps.v1.ReplicaSet",
    subresources=("scale", "status"),
    default=_default,
    prepare_create=_prepare_create,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status,
    validate=_validate,
    validate_update=selector_update_errors,
    validate_status=replica_status_errors,
    columns=(
        NAME,
        *REPLICA_COLUMNS,
        AGE,
        *TEMPLATE_COLUMNS,
        Column("Selector", "string", selector_cell("spec", "selector"), priority=1),
    ),
)
