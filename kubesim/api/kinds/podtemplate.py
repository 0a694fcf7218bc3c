"""The PodTemplate kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here."""

from collections.abc import Sequence

from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_INVALID_METADATA, Column, Strategy
from kubesim.api.kinds.parts.cells import container_columns
from kubesim.api.kinds.parts.columns import NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, map_field
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.parts.pod_spec import default_template
from kubesim.api.kinds.parts.table import labels_text
from kubesim.api.kinds.parts.workload import pod_template_errors
from kubesim.types import Object


def _default(template: Object) -> Object:
    return map_field(template, "template", default_template)


def _validate(template: Object) -> Sequence[FieldError]:
    return metadata_errors(template) + pod_template_errors(template.get("template") or {}, "template")


STRATEGY = Strategy(
    update_error_order=WITHOUT_INVALID_METADATA,
    default=_default,
    validate=_validate,
    columns=(
        NAME,
        *container_columns("template"),
        Column("Pod Labels", lambda template, now_ns: labels_text(get_in(template, "template", "metadata", "labels"))),
    ),
)
