"""The APIService kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

An APIService without a Service represents a locally served group, and is Available from the start. Below, the argument ``service`` is the
APIService, and ``reference`` is its ``spec.service``, which names the Service.

Upstream: kube-aggregator/pkg/apis/apiregistration/validation and pkg/registry/apiservice.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.conditions import conditions_of, get_condition
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.checks import missing_fields_errors, syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import (
    get_in,
    keep_all_but_status,
    keep_status,
    map_spec,
    with_field_defaults,
)
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.types import Object

GROUP_PRIORITY_MAX, VERSION_PRIORITY_MAX = 20000, 1000
CONDITION_STATES = ("True", "False", "Unknown")
LOCAL_AVAILABLE_CONDITION = {"type": "Available", "status": "True", "reason": "Local", "message": "Local APIServices are always available"}


def _default(service: Object) -> Object:
    return map_spec(service, lambda spec: with_field_defaults(spec, "service", {"port": 443}))


def _prepare_create(service: Object) -> Object:
    if get_in(service, "spec", "service") is not None:
        return {**service, "status": {}}
    return {
        **service,
        "status": {"conditions": [{**LOCAL_AVAILABLE_CONDITION, "lastTransitionTime": service["metadata"].get("creationTimestamp")}]},
    }


def _validate(service: Object) -> Sequence[FieldError]:
    spec = service.get("spec") or {}
    group, version = spec.get("group") or "", spec.get("version") or ""
    expected = f"{version}.{group}"

    def check(name: str) -> list[str]:
        messages = names.check_path_segment(name)
        return messages or ([] if name == expected else [f'must be `spec.version+"."+spec.group`: {field.quote(expected)}'])

    errs = metadata_errors(service, namespaced=False, check=check, allows_bare_finalizers=True)
    if not group and version != "v1":
        errs.append(field.required("spec.group", "only v1 may have an empty group and it better be legacy kube"))
    if group:
        errs += syntax_errors(group, "spec.group", names.check_dns_subdomain)
    errs += syntax_errors(version, "spec.version", names.check_dns_1035_label)
    for name, value_max in (("groupPriorityMinimum", GROUP_PRIORITY_MAX), ("versionPriority", VERSION_PRIORITY_MAX)):
        if not 0 < spec.get(name, 0) <= value_max:
            errs.append(field.invalid(f"spec.{name}", spec.get(name, 0), f"must be positive and less than {value_max}"))
    return errs + _service_reference_errors(spec)


def _service_reference_errors(spec: Object) -> list[FieldError]:
    reference = spec.get("service")
    bundle = spec.get("caBundle")
    skips_tls_verify = bool(spec.get("insecureSkipTLSVerify"))
    at = "spec.insecureSkipTLSVerify"
    if reference is None:
        errs = [field.invalid("spec.caBundle", f"{len(bundle)} bytes", "local APIServices may not have a caBundle")] if bundle else []
        return errs + ([field.invalid(at, True, "local APIServices may not have insecureSkipTLSVerify")] if skips_tls_verify else [])
    errs = missing_fields_errors(reference, "spec.service", "namespace", "name")
    port = reference.get("port", 0)
    if problems := names.check_port_number(port):
        errs.append(field.invalid("spec.service.port", port, f"port is not valid: {','.join(problems)}"))
    return errs + ([field.invalid(at, True, "may not be true if caBundle is present")] if skips_tls_verify and bundle else [])


def _service_cell(service: Object, now_ns: int) -> str:
    reference = get_in(service, "spec", "service")
    return f"{reference['namespace']}/{reference['name']}" if reference else "Local"


def _available_cell(service: Object, now_ns: int) -> str:
    condition = get_condition(service, "Available")
    if condition is None:
        return "Unknown"
    status: str = condition["status"]
    return status if status == "True" else f"{status} ({condition.get('reason', '')})"


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    states = [condition.get("status", "") for condition in conditions_of(new)]
    return metadata_update_errors(new, old) + [
        field.not_supported(f"status.conditions[{index}].status", state, CONDITION_STATES)
        for index, state in enumerate(states)
        if state not in CONDITION_STATES
    ]


STRATEGY = Strategy(
    # The groups of validation errors that a rejected update reports, in upstream's order.
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS),
    default=_default,
    prepare_create=_prepare_create,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status,
    validate=_validate,
    validate_status=_validate_status,
    columns=(NAME, Column("Service", _service_cell), Column("Available", _available_cell), AGE),
    has_generation=False,
    allow_unconditional_update=False,
)
