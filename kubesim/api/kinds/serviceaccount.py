"""The ServiceAccount kind: its validation and ``kubectl get`` columns. The kind registry loads ``KIND`` from here."""

from kubesim.api.kinds.contract import ErrorGroup, Kind
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import map_field_items
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.types import Object


def _clean_secret_references(account: Object) -> Object:
    """Keep only the name of each Secret reference (upstream's cleanSecretReferences)."""
    return map_field_items(account, "secrets", lambda secret: {"name": secret["name"]} if secret.get("name") else {})


KIND = Kind(
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.CHANGED_FIELDS, ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS),
    kind="ServiceAccount",
    plural="serviceaccounts",
    short_names=("sa",),
    schema="io.k8s.api.core.v1.ServiceAccount",
    subresources=("token",),
    prepare_create=_clean_secret_references,
    prepare_update=lambda new, old: _clean_secret_references(new),
    validate=metadata_errors,
    columns=(NAME, AGE),
    has_generation=False,
)
