"""The ReplicationController kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

ReplicationController is the predecessor of ReplicaSet, and its selector is a simple map of labels.

Upstream: ValidateReplicationController.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.cells import REPLICA_COLUMNS, TEMPLATE_COLUMNS
from kubesim.api.kinds.parts.checks import negative_fields_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import (
    get_in,
    initial_status,
    keep_all_but_status,
    keep_status,
    map_field,
    map_spec,
    with_defaults,
)
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.parts.pod_spec import default_template
from kubesim.api.kinds.parts.table import labels_text
from kubesim.api.kinds.parts.workload import pod_template_errors, replica_status_errors, restart_policy_errors
from kubesim.api.meta import with_metadata
from kubesim.types import Object


def _default(controller: Object) -> Object:
    """Apply the defaults. A missing selector and missing labels default to the template's labels."""
    defaulted = map_spec(controller, lambda spec: map_field(with_defaults(spec, {"replicas": 1}), "template", default_template))
    labels = get_in(defaulted, "spec", "template", "metadata", "labels")
    if not labels:
        return defaulted
    if not defaulted["spec"].get("selector"):
        defaulted = {**defaulted, "spec": {**defaulted["spec"], "selector": labels}}
    if not defaulted["metadata"].get("labels"):
        defaulted = with_metadata(defaulted, labels=labels)
    return defaulted


def _validate(controller: Object) -> Sequence[FieldError]:
    spec = controller.get("spec") or {}
    errs = metadata_errors(controller) + negative_fields_errors(spec, "spec", "minReadySeconds")
    selector, template = spec.get("selector") or {}, spec.get("template")
    if not selector:
        errs.append(field.required("spec.selector"))
    errs += negative_fields_errors(spec, "spec", "replicas")
    if template is None:
        return [*errs, field.required("spec.template")]
    labels = get_in(template, "metadata", "labels") or {}
    if any(labels.get(name) != value for name, value in selector.items()):
        errs.append(field.invalid("spec.template.metadata.labels", labels, "`selector` does not match template `labels`"))
    return errs + pod_template_errors(template, "spec.template") + restart_policy_errors(template, "spec.template")


STRATEGY = Strategy(
    # Upstream validates twice, and so reports some errors twice.
    update_error_order=(ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS, ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_FIELDS),
    default=_default,
    prepare_create=initial_status({"replicas": 0}),
    prepare_update=keep_status,
    prepare_status=keep_all_but_status,
    validate=_validate,
    validate_status=replica_status_errors,
    columns=(
        NAME,
        *REPLICA_COLUMNS,
        AGE,
        *TEMPLATE_COLUMNS,
        Column("Selector", lambda controller, now_ns: labels_text(get_in(controller, "spec", "selector")), priority=1),
    ),
    selectable_fields={"status.replicas": lambda controller: str(get_in(controller, "status", "replicas") or 0)},
)
