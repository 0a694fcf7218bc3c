"""The CertificateSigningRequest kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

The requesting user is written into the spec not here, but by kubesim's own admission plugin CertificateRequester.

Upstream: pkg/apis/certificates/validation/validation.go, pkg/registry/certificates/certificates/strategy.go.
"""

import base64
import re
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.conditions import conditions_of
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import duplicate_errors, duplicate_key_errors, each_item_errors, enum_errors, items_with_paths
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, keep_all_but_status, text_at, without_status
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.signers import signer_errors
from kubesim.api.kinds.parts.table import human_duration
from kubesim.api.meta import without_keys
from kubesim.types import Object

USAGES = (
    "any", "cert sign", "client auth", "code signing", "content commitment", "crl sign", "data encipherment", "decipher only",
    "digital signature", "email protection", "encipher only", "ipsec end system", "ipsec tunnel", "ipsec user", "key agreement",
    "key encipherment", "microsoft sgc", "netscape sgc", "ocsp signing", "s/mime", "server auth", "signing", "timestamping",
)  # fmt: skip
DECISION_CONDITIONS = ("Approved", "Denied")
PERMANENT_CONDITIONS = (*DECISION_CONDITIONS, "Failed")
EXPIRATION_SECONDS_MIN = 600
_find_pem_block_types = re.compile(rb"^-----BEGIN ([^\n]*?)-----\s*$(?s:.*?)^-----END \1-----", re.MULTILINE).findall


def _validate(request: Object) -> Sequence[FieldError]:
    spec = request.get("spec") or {}
    errs = metadata_errors(request, namespaced=False, check=names.check_path_segment)
    if b"-----BEGIN CERTIFICATE REQUEST-----" not in _decode_base64(spec.get("request")):
        errs.append(field.invalid("spec.request", spec.get("request") or None, "PEM block type must be CERTIFICATE REQUEST"))
    usages = spec.get("usages") or []
    if not usages:
        errs.append(field.required("spec.usages"))
    errs += each_item_errors(usages, "spec.usages", enum_errors, USAGES)
    errs += duplicate_key_errors(usages, "spec.usages")
    errs += signer_errors(spec.get("signerName", ""), "spec.signerName")
    seconds = spec.get("expirationSeconds")
    if seconds is not None and seconds < EXPIRATION_SECONDS_MIN:
        detail = f"may not specify a duration less than {EXPIRATION_SECONDS_MIN} seconds (10 minutes)"
        errs.append(field.invalid("spec.expirationSeconds", seconds, detail))
    return errs + _condition_errors(request)


def _decode_base64(text: str | None) -> bytes:
    """Decode a base64 field. Return empty bytes if it is missing or invalid."""
    try:
        return base64.b64decode(text or "")
    except ValueError:
        return b""


def _condition_errors(request: Object) -> list[FieldError]:
    errs: list[FieldError] = []
    seen: set[str] = set()
    for condition, path in items_with_paths(conditions_of(request), "status.conditions"):
        name = condition.get("type", "")
        if not name:
            errs.append(field.required(f"{path}.type"))
        allowed = ("True",) if name in PERMANENT_CONDITIONS else ("False", "True", "Unknown")
        errs += enum_errors(condition.get("status", ""), f"{path}.status", allowed, is_required=True)
        if name in DECISION_CONDITIONS and seen & ({*DECISION_CONDITIONS} - {name}):  # the opposite decision came earlier
            errs.append(field.invalid("status.conditions", name, "Approved and Denied conditions are mutually exclusive"))
        errs += duplicate_errors(name, f"{path}.type", seen)
    return errs


def _prepare_update(new: Object, old: Object) -> Object:
    """Keep the old spec and status, because an update of the main resource can change neither."""
    prepared = {**new, "spec": old.get("spec", {})}
    prepared.pop("status", None)
    return {**prepared, "status": old["status"]} if "status" in old else prepared


def prepare_approval(new: Object, old: Object) -> Object:
    """Prepare a write to the approval subresource: take the metadata and the conditions from ``new``, and the rest from ``old``."""
    conditions = get_in(new, "status", "conditions")
    status = without_keys(old.get("status") or {}, "conditions")
    return {**old, "metadata": new["metadata"], "status": {**status, "conditions": conditions} if conditions else status}


def with_condition_timestamps(request: Object, old: Object, now: str) -> Object:
    """Fill in missing condition timestamps. A condition whose status is unchanged keeps its transition time."""
    conditions = get_in(request, "status", "conditions")
    if not conditions:
        return request
    # The old conditions by (type, status). They are reversed so that the first of any duplicates wins.
    before = {(entry.get("type"), entry.get("status")): entry for entry in reversed(conditions_of(old))}
    with_timestamps = []
    for condition in conditions:
        old_condition = before.get((condition.get("type"), condition.get("status")), {})
        transition_time = condition.get("lastTransitionTime") or old_condition.get("lastTransitionTime") or now
        with_timestamps.append(
            {**condition, "lastUpdateTime": condition.get("lastUpdateTime") or now, "lastTransitionTime": transition_time}
        )
    return {**request, "status": {**request["status"], "conditions": with_timestamps}}


def _prepare_status(new: Object, old: Object) -> Object:
    """Prepare a status update, which cannot change the Approved and Denied conditions."""
    prepared = keep_all_but_status(new, old)
    conditions = get_in(prepared, "status", "conditions")
    if not conditions:
        return prepared
    old_decisions = {
        name: _conditions_of_type(old, name)[0]
        for name in DECISION_CONDITIONS
        if len(_conditions_of_type(old, name)) == len(_conditions_of_type(new, name)) == 1
    }
    return {
        **prepared,
        "status": {**prepared["status"], "conditions": [old_decisions.get(entry.get("type"), entry) for entry in conditions]},
    }


def _conditions_of_type(request: Object, name: str) -> list[Object]:
    return [condition for condition in conditions_of(request) if condition.get("type") == name]


def _removal_errors(new: Object, old: Object) -> list[FieldError]:
    """Return errors for conditions that an update may not remove."""
    return [
        field.forbidden("status.conditions", f"updates may not remove a condition of type {field.quote(name)}")
        for name in PERMANENT_CONDITIONS
        if len(_conditions_of_type(new, name)) < len(_conditions_of_type(old, name))
    ]


def approval_errors(new: Object, old: Object) -> Sequence[FieldError]:
    """Validate a write to the approval subresource."""
    return [*_validate(new), *_removal_errors(new, old), *metadata_update_errors(new, old)]


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    """Validate a status update. Approving or denying needs the approval subresource, and the certificate is immutable once set."""
    before, after = get_in(old, "status", "certificate"), get_in(new, "status", "certificate")
    errs = [*_validate(new)]
    if after and after != before and (problem := _certificate_problem(_decode_base64(after))):
        errs.append(field.invalid("status.certificate", "<certificate data>", problem))
    errs += _removal_errors(new, old)
    for name in DECISION_CONDITIONS:
        if len(_conditions_of_type(new, name)) > len(_conditions_of_type(old, name)):
            errs.append(field.forbidden("status.conditions", f"updates may not add a condition of type {field.quote(name)}"))
    if before and after != before:
        errs.append(field.forbidden("status.certificate", "updates may not modify existing certificate content"))
    return errs + metadata_update_errors(new, old)


def _certificate_problem(text: bytes) -> str:
    """Return an error message if the PEM block types are wrong, or else "". The blocks' contents are not parsed."""
    types = [found.decode() for found in _find_pem_block_types(text)]
    other = next((name for name in types if name != "CERTIFICATE"), None)
    if other is not None:
        return f"only CERTIFICATE PEM blocks are allowed, found {field.quote(other)}"
    return "" if types else "must contain at least one CERTIFICATE PEM block"


def _condition_cell(request: Object, now_ns: int) -> str:
    types = [condition.get("type") for condition in conditions_of(request)]
    if "Denied" in types:
        text = "Denied"
    elif "Approved" in types:
        text = "Approved"
    else:
        text = "Pending"
    if "Failed" in types:
        text += ",Failed"
    return text + (",Issued" if get_in(request, "status", "certificate") else "")


def _duration_cell(request: Object, now_ns: int) -> str:
    seconds = get_in(request, "spec", "expirationSeconds")
    return "<none>" if seconds is None else human_duration(seconds)


STRATEGY = Strategy(
    prepare_create=without_status,
    prepare_update=_prepare_update,
    prepare_status=_prepare_status,
    validate=_validate,
    validate_status=_validate_status,
    columns=(
        NAME,
        AGE,
        Column("SignerName", field_cell("spec", "signerName")),
        Column("Requestor", field_cell("spec", "username")),
        Column("RequestedDuration", _duration_cell),
        Column("Condition", _condition_cell),
    ),
    selectable_fields={"spec.signerName": text_at("spec", "signerName")},
    has_generation=False,
)
