"""The ServiceAccount kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here."""

from kubesim.api.kinds.contract import CHANGES_FIRST, Strategy
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import map_field_items
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.types import Object


def _clean_secret_references(account: Object) -> Object:
    """Keep only the name of each Secret reference (upstream's cleanSecretReferences)."""
    return map_field_items(account, "secrets", lambda secret: {"name": secret["name"]} if secret.get("name") else {})


STRATEGY = Strategy(
    update_error_order=CHANGES_FIRST,
    prepare_create=_clean_secret_references,
    prepare_update=lambda new, old: _clean_secret_references(new),
    validate=metadata_errors,
    columns=(NAME, AGE),
    has_generation=False,
)
