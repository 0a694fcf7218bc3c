"""The ReplicaSet kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/registry/apps/replicaset/strategy.go, ValidateReplicaSet in pkg/apis/apps/validation.
"""

from collections.abc import Sequence

from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_INVALID_METADATA, Strategy
from kubesim.api.kinds.parts.cells import REPLICA_COLUMNS, SELECTOR_COLUMN, TEMPLATE_COLUMNS
from kubesim.api.kinds.parts.checks import negative_fields_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import (
    initial_status,
    keep_all_but_status,
    keep_status,
    map_field,
    on_spec,
    with_defaults,
)
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.parts.pod_spec import default_template
from kubesim.api.kinds.parts.workload import replica_status_errors, selector_errors, selector_update_errors, template_errors
from kubesim.types import Object


def _default_spec(spec: Object) -> Object:
    return map_field(with_defaults(spec, {"replicas": 1}), "template", default_template)


def _spec_errors(spec: Object) -> list[FieldError]:
    errs = negative_fields_errors(spec, "spec", "replicas", "minReadySeconds")
    errs += selector_errors(spec, when_empty="empty selector is invalid for deployment")  # upstream says "deployment" here too
    return errs + template_errors(spec, "spec.template")


def _validate(replica_set: Object) -> Sequence[FieldError]:
    return metadata_errors(replica_set) + _spec_errors(replica_set["spec"])


STRATEGY = Strategy(
    update_error_order=WITHOUT_INVALID_METADATA,
    default=on_spec(_default_spec),
    prepare_create=initial_status({"replicas": 0}),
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
        SELECTOR_COLUMN,
    ),
)
