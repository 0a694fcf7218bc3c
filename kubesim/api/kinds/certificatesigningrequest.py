"""CertificateSigningRequest. Upstream: pkg/apis/certificates/validation/validation.go, pkg/registry/certificates/certificates/strategy.go.

The CertificateRequester admission plugin fills in the requester's identity.
"""

import base64
import re
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.cells import at
from kubesim.api.kinds.parts.checks import choice_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.shape import get_in, keep_all_but_status, without_status
from kubesim.api.kinds.parts.table import human_duration
from kubesim.types import Object

USAGES = (
    "any", "cert sign", "client auth", "code signing", "content commitment", "crl sign", "data encipherment", "decipher only",
    "digital signature", "email protection", "encipher only", "ipsec end system", "ipsec tunnel", "ipsec user", "key agreement",
    "key encipherment", "microsoft sgc", "netscape sgc", "ocsp signing", "s/mime", "server auth", "signing", "timestamping",
)  # fmt: skip
DECISIONS = ("Approved", "Denied")
FINAL = (*DECISIONS, "Failed")
EXPIRATION_SECONDS_MIN = 600
LEGACY_SIGNER = "kubernetes.io/legacy-unknown"
SIGNER_SIZE_MAX = 571
_PEM_TYPES = re.compile(rb"^-----BEGIN ([^\n]*?)-----\s*$(?s:.*?)^-----END \1-----", re.MULTILINE).findall


def _validate(request: Object) -> Sequence[FieldError]:
    spec = request.get("spec") or {}
    wrong = metadata_errors(request, namespaced=False, check=names.check_path_segment)
    if b"-----BEGIN CERTIFICATE REQUEST-----" not in _decoded(spec.get("request")):
        wrong.append(field.invalid("spec.request", spec.get("request") or None, "PEM block type must be CERTIFICATE REQUEST"))
    usages = spec.get("usages") or []
    if not usages:
        wrong.append(field.required("spec.usages"))
    wrong += [field.not_supported(f"spec.usages[{index}]", usage, USAGES) for index, usage in enumerate(usages) if usage not in USAGES]
    wrong += [field.duplicate(f"spec.usages[{index}]", usage) for index, usage in enumerate(usages) if usage in usages[:index]]
    wrong += _signer_errors(spec.get("signerName", ""), "spec.signerName")
    seconds = spec.get("expirationSeconds")
    if seconds is not None and seconds < EXPIRATION_SECONDS_MIN:
        why = f"may not specify a duration less than {EXPIRATION_SECONDS_MIN} seconds (10 minutes)"
        wrong.append(field.invalid("spec.expirationSeconds", seconds, why))
    return wrong + _condition_errors(request)


def _decoded(text: str | None) -> bytes:
    """The bytes that a field holds in base64."""
    try:
        return base64.b64decode(text or "")
    except ValueError:
        return b""


def _signer_errors(signer: str, path: str) -> list[FieldError]:
    """A signer name is a domain of two or more labels, a slash and a subdomain. Reports the first invalid label of each."""
    if signer == LEGACY_SIGNER:
        return [field.invalid(path, signer, "the legacy signerName is not allowed via this API version")]
    if not signer:
        return [field.required(path)]
    if signer.count("/") != 1:
        return [field.invalid(path, signer, "must be a fully qualified domain and path of the form 'example.com/signer-name'")]
    domain, _, rest = signer.partition("/")
    wrong = [field.too_long(path, names.SUBDOMAIN_SIZE_MAX)] if len(domain) > names.SUBDOMAIN_SIZE_MAX else []
    wrong += _label_errors(domain, path, names.check_dns_label)
    if "." not in domain:
        wrong.append(field.invalid(path, domain, "should be a domain with at least two segments separated by dots"))
    wrong += _label_errors(rest, path, names.check_dns_subdomain)
    return [*wrong, field.too_long(path, SIGNER_SIZE_MAX)] if len(signer) > SIGNER_SIZE_MAX else wrong


def _label_errors(text: str, path: str, check: names.Check) -> list[FieldError]:
    for label in text.split("."):
        if problems := check(label):
            return [field.invalid(path, text, f"validating label {field.quote(label)}: {problem}") for problem in problems]
    return []


def _condition_errors(request: Object) -> list[FieldError]:
    wrong: list[FieldError] = []
    seen: set[str] = set()
    for index, condition in enumerate(get_in(request, "status", "conditions") or ()):
        path, name = f"status.conditions[{index}]", condition.get("type", "")
        if not name:
            wrong.append(field.required(f"{path}.type"))
        allowed = ("True",) if name in FINAL else ("False", "True", "Unknown")
        wrong += choice_errors(condition.get("status", ""), f"{path}.status", allowed, is_required=True)
        if name in DECISIONS and seen & {*DECISIONS} - {name}:
            wrong.append(field.invalid("status.conditions", name, "Approved and Denied conditions are mutually exclusive"))
        if name in seen:
            wrong.append(field.duplicate(f"{path}.type", name))
        seen.add(name)
    return wrong


def _prepare_update(new: Object, old: Object) -> Object:
    """An update of the main resource changes neither spec nor status."""
    kept = {**new, "spec": old.get("spec", {})}
    kept.pop("status", None)
    return {**kept, "status": old["status"]} if "status" in old else kept


def prepare_approval(new: Object, old: Object) -> Object:
    """Take only the metadata and the conditions from ``new``; the rest stays as stored."""
    conditions = get_in(new, "status", "conditions")
    status = {key: value for key, value in (old.get("status") or {}).items() if key != "conditions"}
    return {**old, "metadata": new["metadata"], "status": {**status, "conditions": conditions} if conditions else status}


def with_times(request: Object, old: Object, now: str) -> Object:
    """Fill in missing condition timestamps. A condition whose status is unchanged keeps its transition time."""
    conditions = get_in(request, "status", "conditions")
    if not conditions:
        return request
    before = {(each.get("type"), each.get("status")): each for each in reversed(get_in(old, "status", "conditions") or ())}
    timed = []
    for condition in conditions:
        former = before.get((condition.get("type"), condition.get("status")), {})
        since = condition.get("lastTransitionTime") or former.get("lastTransitionTime") or now
        timed.append({**condition, "lastUpdateTime": condition.get("lastUpdateTime") or now, "lastTransitionTime": since})
    return {**request, "status": {**request["status"], "conditions": timed}}


def _prepare_status(new: Object, old: Object) -> Object:
    """A status update cannot change the Approved and Denied conditions."""
    kept = keep_all_but_status(new, old)
    conditions = get_in(kept, "status", "conditions")
    if not conditions:
        return kept
    made = {name: _of_type(old, name)[0] for name in DECISIONS if len(_of_type(old, name)) == len(_of_type(new, name)) == 1}
    return {**kept, "status": {**kept["status"], "conditions": [made.get(each.get("type"), each) for each in conditions]}}


def _of_type(request: Object, name: str) -> list[Object]:
    return [condition for condition in get_in(request, "status", "conditions") or () if condition.get("type") == name]


def _removal_errors(new: Object, old: Object) -> list[FieldError]:
    """Errors for conditions that an update may not remove."""
    return [
        field.forbidden("status.conditions", f"updates may not remove a condition of type {field.quote(name)}")
        for name in FINAL
        if len(_of_type(new, name)) < len(_of_type(old, name))
    ]


def approval_errors(new: Object, old: Object) -> Sequence[FieldError]:
    """Errors of a write through the approval subresource."""
    return [*_validate(new), *_removal_errors(new, old), *metadata_update_errors(new, old)]


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    """Approval and denial require the approval subresource, and the certificate is immutable once set."""
    before, after = get_in(old, "status", "certificate"), get_in(new, "status", "certificate")
    wrong = [*_validate(new)]
    if after and after != before and (problem := _certificate_problem(_decoded(after))):
        wrong.append(field.invalid("status.certificate", "<certificate data>", problem))
    wrong += _removal_errors(new, old)
    for name in DECISIONS:
        if len(_of_type(new, name)) > len(_of_type(old, name)):
            wrong.append(field.forbidden("status.conditions", f"updates may not add a condition of type {field.quote(name)}"))
    if before and after != before:
        wrong.append(field.forbidden("status.certificate", "updates may not modify existing certificate content"))
    return wrong + metadata_update_errors(new, old)


def _certificate_problem(text: bytes) -> str:
    """Check the PEM blocks of a certificate, without parsing their contents."""
    types = [found.decode() for found in _PEM_TYPES(text)]
    other = next((name for name in types if name != "CERTIFICATE"), None)
    if other is not None:
        return f"only CERTIFICATE PEM blocks are allowed, found {field.quote(other)}"
    return "" if types else "must contain at least one CERTIFICATE PEM block"


def _condition_cell(request: Object, now_ns: int) -> str:
    types = [condition.get("type") for condition in get_in(request, "status", "conditions") or ()]
    found = "Denied" if "Denied" in types else "Approved" if "Approved" in types else "Pending"
    if "Failed" in types:
        found += ",Failed"
    return found + (",Issued" if get_in(request, "status", "certificate") else "")


def _duration_cell(request: Object, now_ns: int) -> str:
    seconds = get_in(request, "spec", "expirationSeconds")
    return "<none>" if seconds is None else human_duration(seconds)


KIND = Kind(
    group="certificates.k8s.io",
    version="v1",
    kind="CertificateSigningRequest",
    plural="certificatesigningrequests",
    namespaced=False,
    short_names=("csr",),
    schema="io.k8s.api.certificates.v1.CertificateSigningRequest",
    subresources=("approval", "status"),
    prepare_create=without_status,
    prepare_update=_prepare_update,
    prepare_status=_prepare_status,
    validate=_validate,
    validate_update=metadata_update_errors,
    validate_status=_validate_status,
    columns=(
        NAME,
        AGE,
        Column("SignerName", "string", at("spec", "signerName")),
        Column("Requestor", "string", at("spec", "username")),
        Column("RequestedDuration", "string", _duration_cell),
        Column("Condition", "string", _condition_cell),
    ),
    selectable_fields={"spec.signerName": lambda request: get_in(request, "spec", "signerName") or ""},
    has_generation=False,
)
