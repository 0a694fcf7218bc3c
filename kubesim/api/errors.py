"""API errors: Status objects that request handlers raise and that clients receive as values.

Codes, reasons and messages are upstream's (apimachinery/pkg/api/errors/errors.go).
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from kubesim.errors import PicklableError

FieldErrorReason = str
REQUIRED = "FieldValueRequired"
INVALID = "FieldValueInvalid"
NOT_SUPPORTED = "FieldValueNotSupported"
DUPLICATE = "FieldValueDuplicate"
FORBIDDEN = "FieldValueForbidden"
TOO_LONG = "FieldValueTooLong"
TOO_MANY = "FieldValueTooMany"
NOT_FOUND = "FieldValueNotFound"
TYPE_INVALID = "FieldValueTypeInvalid"


class FieldError(NamedTuple):
    """One cause of an Invalid status (upstream's field.Error). ``message`` is already formatted for the client."""

    field: str
    reason: FieldErrorReason
    message: str


class ApiError(PicklableError):
    """A failed API request.

    Attributes:
        code (int): The HTTP status code, such as 409.
        reason (str): The machine-readable reason, such as ``"Conflict"``.
        message (str): The apiserver's message.
        status (Object): The Status object that an HTTP client would receive.
    """

    problem_code = ""  # the ``code`` of the ``Problem`` that ``apply`` reports for it

    def __init__(self, code: int, reason: str, message: str, details: dict[str, Any] | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason
        self.message = message
        self.details = {} if details is None else details
        self._shows_details = details is not None  # upstream shows an empty ``details`` for paths that are not served

    @property
    def status(self) -> dict[str, Any]:
        """The Status object that an HTTP client would receive, with its fields in upstream's order."""
        status: dict[str, Any] = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": self.message}
        if self.reason:
            status["reason"] = self.reason
        if self.details or self._shows_details:
            status["details"] = self.details
        status["code"] = self.code
        return status

    def __repr__(self) -> str:
        return f"ApiError({self.code} {self.reason}: {self.message})"


class WebhookFailed(ApiError):
    """An admission or conversion webhook gave no usable response. A denial is a plain ``ApiError``."""

    problem_code = "webhook-failed"


class PolicyDenied(ApiError):
    """A ValidatingAdmissionPolicy has denied the request."""


class EtcdFailed(ApiError):
    """An apiserver's request to a remote etcd has failed or timed out. A write may still be committed."""


def _details(resource: str, name: str) -> dict[str, Any]:
    plural, _, group = resource.partition(".")
    details: dict[str, Any] = {}
    if name:
        details["name"] = name
    if group:
        details["group"] = group
    details["kind"] = plural
    return details


def not_found(resource: str, name: str) -> ApiError:
    """Return a 404 for a missing object. ``resource`` is ``plural`` or ``plural.group``."""
    return ApiError(404, "NotFound", f'{resource} "{name}" not found', _details(resource, name))


def already_exists(resource: str, name: str) -> ApiError:
    """Return a 409 for creating an object whose name is taken."""
    return ApiError(409, "AlreadyExists", f'{resource} "{name}" already exists', _details(resource, name))


def conflict(resource: str, name: str, why: str) -> ApiError:
    """Return a 409 for a stale write or a failed precondition."""
    message = f'Operation cannot be fulfilled on {resource} "{name}": {why}'
    return ApiError(409, "Conflict", message, _details(resource, name))


def forbidden(resource: str, name: str, why: str) -> ApiError:
    """Return a 403. ``name`` is empty if the request names no object."""
    head = f'{resource} "{name}" is forbidden' if name else f"{resource} is forbidden"
    return ApiError(403, "Forbidden", f"{head}: {why}", _details(resource, name))


def bad_request(message: str) -> ApiError:
    """Return a 400 BadRequest."""
    return ApiError(400, "BadRequest", message)


def gone(message: str) -> ApiError:
    """Return a 410 Expired, for a resourceVersion that was compacted."""
    return ApiError(410, "Expired", message)


def too_large(message: str) -> ApiError:
    """Return a 413 RequestEntityTooLarge."""
    return ApiError(413, "RequestEntityTooLarge", f"Request entity too large: {message}")


def unprocessable() -> ApiError:
    """Return a 422 for a patch that cannot be applied. Like upstream's, the message does not give the cause."""
    return ApiError(422, "Invalid", "the server rejected our request due to an error in our request", {})


def internal(message: str) -> ApiError:
    """Return a 500 with an empty ``reason``, as upstream does for some errors of a strategic merge patch."""
    return ApiError(500, "", message)


def method_not_supported(resource: str, verb: str) -> ApiError:
    """Return a 405 for a verb that the resource does not support."""
    return ApiError(405, "MethodNotAllowed", f'{verb} is not supported on resources of kind "{resource}"', _details(resource, ""))


def invalid(kind: str, name: str, errors: Sequence[FieldError], group: str = "") -> ApiError:
    """Return a 422 with one cause per field error. The message joins the distinct errors as upstream does: ``[a, b]``."""
    texts = list(dict.fromkeys(f"{error.field}: {error.message}" for error in errors))
    joined = texts[0] if len(texts) == 1 else f"[{', '.join(texts)}]"
    label = f"{kind}.{group}" if group else kind
    details: dict[str, Any] = {"name": name} if name else {}
    if group:
        details["group"] = group
    if kind:
        details["kind"] = kind
    details["causes"] = [{"reason": e.reason, "message": e.message, "field": e.field} for e in errors]
    return ApiError(422, "Invalid", f'{label} "{name}" is invalid: {joined}', details)
