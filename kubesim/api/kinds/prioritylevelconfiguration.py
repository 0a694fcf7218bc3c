"""PriorityLevelConfiguration. Upstream: pkg/apis/flowcontrol/validation/validation.go, pkg/apis/flowcontrol/v1/defaults.go."""

import math
from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.go_dump import as_struct
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.cells import at
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.flow_rules import condition_type_errors
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.shape import change, changed_spec, fill, keep_all_but_bare_status, keep_status, without_status
from kubesim.types import Object

EXEMPT = "exempt"
QUEUES_MAX, HASH_BITS = 10_000_000, 60
_QUEUING = {"queues": 64, "handSize": 8, "queueLengthLimit": 50}


def _default(level: Object) -> Object:
    return changed_spec(level, lambda spec: change(change(spec, "limited", _default_limited), "exempt", _default_exempt))


def _default_limited(limited: Object) -> Object:
    filled = fill(limited, {"nominalConcurrencyShares": 30, "lendablePercent": 0})
    return change(filled, "limitResponse", lambda response: change(response, "queuing", _default_queuing))


def _default_queuing(queuing: Object) -> Object:
    missing = {name: value for name, value in _QUEUING.items() if not queuing.get(name)}  # Go clients send 0 for "not set"
    return queuing | missing if missing else queuing


def _default_exempt(exempt: Object) -> Object:
    return fill(exempt, {"nominalConcurrencyShares": 0, "lendablePercent": 0})


def _validate(level: Object) -> Sequence[FieldError]:
    spec = level.get("spec") or {}
    wrong = metadata_errors(level, namespaced=False)
    type_, limited, exempt = spec.get("type", ""), spec.get("limited"), spec.get("exempt")
    if (level["metadata"].get("name") == EXEMPT) is not (type_ == "Exempt"):
        wrong.append(field.invalid("spec.type", type_, "type must be 'Exempt' if and only if name is 'exempt'"))
    if type_ not in ("Exempt", "Limited"):
        return [*wrong, field.not_supported("spec.type", type_, ("Exempt", "Limited"))]
    if type_ == "Exempt":
        if limited is not None:
            wrong.append(field.forbidden("spec.limited", "must be nil if the type is not Limited"))
        return wrong + _share_errors(exempt or {}, "spec.exempt") + _lent_errors(exempt or {}, "spec.exempt")
    if exempt is not None:
        wrong.append(field.forbidden("spec.exempt", "must be nil if the type is Limited"))
    if limited is None:
        return [*wrong, field.required("spec.limited", "must not be empty when type is Limited")]
    wrong += _share_errors(limited, "spec.limited")
    wrong += _response_errors(limited.get("limitResponse") or {}, "spec.limited.limitResponse")
    wrong += _lent_errors(limited, "spec.limited")
    borrowed = limited.get("borrowingLimitPercent")
    if borrowed is not None and borrowed < 0:
        wrong.append(field.invalid("spec.limited.borrowingLimitPercent", borrowed, "if specified, must be a non-negative integer"))
    return wrong


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    """Mandatory priority levels are immutable, except for ``spec.exempt`` of the "exempt" level."""
    name, after, before = old["metadata"]["name"], new.get("spec") or {}, old.get("spec") or {}
    wrong = metadata_update_errors(new, old)
    if name not in (EXEMPT, "catch-all") or after == before:
        return wrong
    if name == EXEMPT and {**after, "exempt": None} == {**before, "exempt": None}:
        return wrong
    what = f"'{name}' except the 'spec.exempt' field" if name == EXEMPT else f"'{name}'"
    shown = as_struct(after, "io.k8s.api.flowcontrol.v1.PriorityLevelConfigurationSpec")
    return [*wrong, field.invalid("spec", shown, f"spec of {what} must equal the fixed value")]


def _share_errors(values: Object, path: str) -> list[FieldError]:
    shares = values.get("nominalConcurrencyShares") or 0
    return [field.invalid(f"{path}.nominalConcurrencyShares", shares, "must be a non-negative integer")] if shares < 0 else []


def _lent_errors(values: Object, path: str) -> list[FieldError]:
    percent = values.get("lendablePercent") or 0
    return [] if 0 <= percent <= 100 else [field.invalid(f"{path}.lendablePercent", percent, "must be between 0 and 100, inclusive")]


def _response_errors(response: Object, path: str) -> list[FieldError]:
    """Errors of what happens to requests above the limit (ValidateLimitResponse)."""
    type_, queuing, at_ = response.get("type", ""), response.get("queuing"), f"{path}.queuing"
    if type_ not in ("Queue", "Reject"):
        return [field.not_supported(f"{path}.type", type_, ("Queue", "Reject"))]
    if type_ == "Reject":
        return [] if queuing is None else [field.forbidden(at_, "must be nil if limited.limitResponse.type is not Limited")]
    if queuing is None:
        return [field.required(at_, "must not be empty if limited.limitResponse.type is Limited")]
    length, queues, hand = (queuing.get(name, 0) for name in ("queueLengthLimit", "queues", "handSize"))
    wrong: list[FieldError] = []
    if length <= 0:
        wrong.append(field.invalid(f"{at_}.queueLengthLimit", length, "must be positive"))
    if queues <= 0:
        wrong.append(field.invalid(f"{at_}.queues", queues, "must be positive"))
    elif queues > QUEUES_MAX:
        wrong.append(field.invalid(f"{at_}.queues", queues, f"must not be greater than {QUEUES_MAX}"))
    if hand <= 0:
        wrong.append(field.invalid(f"{at_}.handSize", hand, "must be positive"))
    elif hand > queues:
        wrong.append(field.invalid(f"{at_}.handSize", hand, f"should not be greater than queues ({queues})"))
    elif math.ceil(math.log2(queues) * hand) > HASH_BITS:
        detail = f"required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {HASH_BITS}"
        wrong.append(field.invalid(f"{at_}.handSize", hand, detail))
    return wrong


KIND = Kind(
    update_order="MSu",
    group="flowcontrol.apiserver.k8s.io",
    version="v1",
    kind="PriorityLevelConfiguration",
    plural="prioritylevelconfigurations",
    namespaced=False,
    schema="io.k8s.api.flowcontrol.v1.PriorityLevelConfiguration",
    subresources=("status",),
    default=_default,
    prepare_create=without_status,
    prepare_update=keep_status,
    prepare_status=keep_all_but_bare_status,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=condition_type_errors,
    columns=(
        NAME,
        Column("Type", "string", at("spec", "type")),
        Column("NominalConcurrencyShares", "string", at("spec", "limited", "nominalConcurrencyShares", missing="<none>")),
        Column("Queues", "string", at("spec", "limited", "limitResponse", "queuing", "queues", missing="<none>")),
        Column("HandSize", "string", at("spec", "limited", "limitResponse", "queuing", "handSize", missing="<none>")),
        Column("QueueLengthLimit", "string", at("spec", "limited", "limitResponse", "queuing", "queueLengthLimit", missing="<none>")),
        AGE,
    ),
)
