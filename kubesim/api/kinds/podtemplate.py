"""The PodTemplate kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``KIND`` from here."""

from collections.abc import Sequence

from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Kind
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


def _join_container_field(template: Object, name: str) -> str:
    return ",".join(container.get(name, "") for container in get_in(template, "template", "spec", "containers") or ())


KIND = Kind(
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_FIELDS, ErrorGroup.CHANGED_FIELDS),
    kind="PodTemplate",
    plural="podtemplates",
    schema="io.k8s.api.core.v1.PodTemplate",
    default=_default,
    validate=_validate,
    columns=(
        NAME,
        Column("Containers", "string", lambda template, now_ns: _join_container_field(template, "name")),
        Column("Images", "string", lambda template, now_ns: _join_container_field(template, "image")),
        Column("Pod Labels", "string", lambda template, now_ns: labels_text(get_in(template, "template", "metadata", "labels"))),
    ),
)
