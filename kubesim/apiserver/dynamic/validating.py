"""Evaluate ValidatingAdmissionPolicies. A failed validation triggers the actions of the policy's binding: Deny, Warn or Audit.

An ``Operation`` is the API request that is being admitted. An ``Invocation`` is one evaluation of a policy, with one of its
ValidatingAdmissionPolicyBindings and one parameter object. A ``Budget`` is the CEL cost that its expressions may still spend.
An *activation* is CEL's term for the variables that an expression can read; ``with_variables`` adds the policy's own ``variables`` to them.

Upstream: apiserver/pkg/admission/plugin/policy/validating (dispatcher.go, validator.go).
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import orjson

from kubesim.api import cel
from kubesim.api.cel.charges import Budget, OutOfBudget
from kubesim.api.errors import ApiError, PolicyDenied, forbidden
from kubesim.apiserver.dynamic.expressions import Expression, expression, match_conditions, with_variables
from kubesim.apiserver.dynamic.invocations import Invocation, Policy
from kubesim.apiserver.dynamic.operation import Operation
from kubesim.types import Object

INVALID = "Invalid"
STATUS_CODE_BY_REASON = {"Forbidden": 403, "Unauthorized": 401, "RequestEntityTooLarge": 413}
MESSAGE_BYTES_MAX = 5 * 1024
ANNOTATION_BYTES_MAX = 10 * 1024
FAILURE_KEY = "validation.policy.admission.k8s.io/validation_failure"


class Validation(NamedTuple):
    """One compiled entry of a policy's ``validations`` or ``auditAnnotations``.

    Attributes:
        config: The entry as it is written in the policy.
        rule: Its ``expression`` or ``valueExpression``.
        message: The ``messageExpression`` of a validation, if it has one.
        key: The key of an audit annotation; empty for a validation.
    """

    config: Mapping[str, Any]
    rule: Expression
    message: Expression | None = None
    key: str = ""


class Denial(NamedTuple):
    """A failed validation, or an error that counts as one. ``position`` is the index of the validation, or 0 if none is at fault."""

    position: int
    message: str
    reason: str = ""


def validations_of(spec: Mapping[str, Any]) -> Iterator[Validation]:
    """The validations and audit annotations of a policy, compiled."""
    for config in spec.get("validations") or ():
        message = expression(config["messageExpression"]) if config.get("messageExpression") else None
        yield Validation(config, expression(config.get("expression", "")), message)
    for config in spec.get("auditAnnotations") or ():
        yield Validation(config, expression(config.get("valueExpression", "")), None, config.get("key", ""))


Bind = Callable[[Invocation], Object]  # returns the CEL variables of an invocation; unrelated to a policy's binding
Waiver = Callable[[Operation, Invocation, str], bool]  # returns whether a denial with this message is dropped


def validate(operation: Operation, invocations: Iterable[Invocation], bind: Bind, waives: Waiver) -> None:
    """Evaluate all invocations, adding warnings and audit annotations. Raises the ApiError of the first denial."""
    denied: list[tuple[Invocation, Denial]] = []
    annotation_values: dict[str, list[str]] = {}
    for invocation in invocations:
        policy = invocation.policy
        if invocation.problem:  # the policy or its binding is misconfigured
            if policy.fails_closed:  # its ``failurePolicy`` is Fail
                denied.append((invocation, Denial(position=0, message=invocation.problem)))
            continue
        cel_variables = bind(invocation)
        actions = (invocation.binding or {})["spec"].get("validationActions") or ()
        failures, annotations = _evaluate(invocation, cel_variables)
        for denial in failures:
            for action in actions:
                if action == "Deny":
                    denied.append((invocation, denial))
                elif action == "Warn":
                    operation.request.warn(f"Validation failed for {_describe(invocation)}: {denial.message}")
                else:
                    _audit_failure(operation, invocation, denial, actions)
        for key, value, problem in annotations:
            if problem:
                denied.append((invocation, Denial(position=0, message=problem)))
            elif value and value not in annotation_values.setdefault(f"{policy.name}/{key}", []):
                annotation_values[f"{policy.name}/{key}"].append(value.encode()[:ANNOTATION_BYTES_MAX].decode(errors="ignore"))
    operation.annotations |= {key: ", ".join(values) for key, values in annotation_values.items()}
    for invocation, denial in denied:
        if not waives(operation, invocation, denial.message):
            raise _denial_error(operation, invocation, denial)


def _describe(invocation: Invocation) -> str:
    name = f"ValidatingAdmissionPolicy '{invocation.policy.name}'"
    return name if invocation.binding is None else f"{name} with binding '{invocation.binding['metadata']['name']}'"


def _denial_error(operation: Operation, invocation: Invocation, denial: Denial) -> ApiError:
    message = f"{_describe(invocation)} denied request: {denial.message}"
    error = forbidden(operation.resource.name, operation.name or "Unknown", message)
    reason = denial.reason or INVALID
    details = {**error.details, "causes": [{"message": message}]}
    return PolicyDenied(STATUS_CODE_BY_REASON.get(reason, 422), reason, error.message, details)


Annotation = tuple[str, str, str]  # an audit annotation: (key, value, error message or "")


def _evaluate(invocation: Invocation, cel_variables: Mapping[str, Any]) -> tuple[list[Denial], list[Annotation]]:
    """Evaluate one invocation, and return its failed validations and its audit annotations."""
    policy = invocation.policy
    matched = match_conditions(policy.conditions, cel_variables, ignores_errors=not policy.fails_closed)
    if matched.error:
        return [Denial(position=0, message=matched.error)], []
    if not matched.matches:
        return [], []
    without_authorizer = {**cel_variables, "authorizer": None}  # messages and annotations cannot use the authorizer
    try:
        return _denials(policy, cel_variables, without_authorizer), [*_annotations(policy, without_authorizer)]
    except OutOfBudget as error:
        denials = [Denial(position=0, message=str(error))] if policy.fails_closed else []
        return denials, []


def _denials(policy: Policy, cel_variables: Mapping[str, Any], without_authorizer: Mapping[str, Any]) -> list[Denial]:
    """Return the failed validations. All validations are evaluated first, and their messages then get what is left of the cost budget."""
    failed: list[tuple[int, Validation, str]] = []  # (index, validation, the evaluation error or "")
    activation, budget = with_variables(cel_variables)
    for index, validation in enumerate(policy.rules):
        if not validation.key:  # ``policy.rules`` also has the audit annotations, which are the entries with a key
            try:
                if validation.rule.evaluate(activation, budget) is not True:
                    failed.append((index, validation, ""))
            except cel.CelError as error:
                failed.append((index, validation, str(error)))
    activation, budget = with_variables(without_authorizer, budget)
    denials = []
    for index, validation, evaluation_error in failed:
        message, reason = evaluation_error, ""
        if not evaluation_error:
            try:
                message = _message(validation, activation, budget)
                reason = validation.config.get("reason") or INVALID
            except OutOfBudget as error:
                message = f"failed messageExpression: {error}"
        if reason or policy.fails_closed:  # an evaluation error has no reason, and counts only under ``failurePolicy: Fail``
            denials.append(Denial(index, message, reason))
    return denials


def _annotations(policy: Policy, cel_variables: Mapping[str, Any]) -> Iterator[Annotation]:
    activation, budget = with_variables(cel_variables)
    for validation in policy.rules:
        if validation.key:
            try:
                yield (validation.key, *_annotation(validation, validation.rule.evaluate(activation, budget)))
            except cel.CelError as error:
                if policy.fails_closed:
                    yield validation.key, "", str(error)


def _annotation(validation: Validation, value: Any) -> tuple[str, str]:
    """Return (annotation text, error message) for the value of a ``valueExpression``. At most one of them is not empty."""
    if value is None:
        return "", ""
    if isinstance(value, str):
        return value.strip(), ""
    why = f"resulted in unsupported return type: {cel.type_of(value)}. Return type must be either string or null."
    return "", f"valueExpression '{validation.rule.source}' {why}"


def _message(validation: Validation, cel_variables: Mapping[str, Any], budget: Budget) -> str:
    if validation.message is not None:
        try:
            text = validation.message.evaluate(cel_variables, budget)
        except cel.CelError:
            text = ""
        text = text.strip() if isinstance(text, str) else ""
        if text and len(text.encode()) <= MESSAGE_BYTES_MAX and "\n" not in text:
            return text
    static_message: str = (validation.config.get("message") or "").strip()
    return static_message or f"failed expression: {validation.rule.source.strip()}"


def _audit_failure(operation: Operation, invocation: Invocation, denial: Denial, actions: Sequence[str]) -> None:
    binding: Object = invocation.binding or {}
    failure = {
        "message": denial.message, "policy": invocation.policy.name, "binding": binding["metadata"]["name"],
        "expressionIndex": denial.position, "validationActions": list(actions),
    }  # fmt: skip
    operation.annotations.setdefault(FAILURE_KEY, orjson.dumps([failure]).decode())
