"""The PodCertificateRequest kind. It is only stored, and its keys are not parsed. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/certificates/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Strategy
from kubesim.api.kinds.parts.checks import missing_fields_errors, syntax_errors
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.condition_list import status_conditions_errors
from kubesim.api.kinds.parts.copy_on_write import (
    keep_all_but_status_and_reset_metadata,
    keep_status,
    map_spec,
    text_at,
    with_defaults,
    without_status,
)
from kubesim.api.kinds.parts.metadata import immutable_spec_errors, metadata_errors
from kubesim.api.kinds.parts.signers import DAY_SECONDS, lifetime_errors, signer_errors
from kubesim.types import Object

_DEFAULTS = {"maxExpirationSeconds": DAY_SECONDS}


def _validate(request: Object) -> Sequence[FieldError]:
    spec = request["spec"]
    errs = metadata_errors(request) + signer_errors(spec.get("signerName", ""), "spec.signerName")
    for subject in ("pod", "serviceAccount", "node"):
        errs += syntax_errors(spec.get(f"{subject}Name", ""), f"spec.{subject}Name", names.check_dns_subdomain)
        if not spec.get(f"{subject}UID"):
            errs.append(field.invalid(f"spec.{subject}UID", "", "must not be empty"))
    errs += missing_fields_errors(spec, "spec", "stubPKCS10Request")
    return errs + lifetime_errors(spec, "spec")


STRATEGY = Strategy(
    default=lambda request: map_spec(request, lambda spec: with_defaults(spec, _DEFAULTS)),
    prepare_create=without_status,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status_and_reset_metadata,
    validate=_validate,
    validate_update=immutable_spec_errors,
    validate_status=status_conditions_errors,
    columns=NAME_AND_AGE,
    selectable_fields={f"spec.{name}": text_at("spec", name) for name in ("signerName", "podName", "nodeName")},
    has_generation=False,
    allow_unconditional_update=False,
)
