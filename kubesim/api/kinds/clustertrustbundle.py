"""The ClusterTrustBundle kind. Its certificates are not parsed. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/certificates/validation/validation.go.
"""

from collections.abc import Sequence
from functools import partial

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.columns import NAME
from kubesim.api.kinds.parts.copy_on_write import text_at
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.signers import check_bundle_name, signer_errors
from kubesim.types import Object

_signer_of = text_at("spec", "signerName")
_anchors_of = text_at("spec", "trustBundle")


def _validate(bundle: Object) -> Sequence[FieldError]:
    signer = _signer_of(bundle)
    errs = metadata_errors(bundle, namespaced=False, check=partial(check_bundle_name, signer))
    if signer:
        errs += signer_errors(signer, "spec.signerName")
    if "-----BEGIN CERTIFICATE-----" not in _anchors_of(bundle):
        errs.append(field.invalid("spec.trustBundle", "<value omitted>", "at least one trust anchor must be provided"))
    return errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    return metadata_update_errors(new, old) + immutable_errors(_signer_of(new), _signer_of(old), "spec.signerName")


STRATEGY = Strategy(
    validate=_validate,
    validate_update=_validate_update,
    columns=(NAME, Column("SignerName", field_cell("spec", "signerName"))),
    selectable_fields={"spec.signerName": _signer_of},
    has_generation=False,
    allow_unconditional_update=False,
)
