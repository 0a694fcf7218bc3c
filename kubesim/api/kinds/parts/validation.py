"""Run a kind's validation functions for a create, an update or a status update, and return the errors in upstream's order.

Upstream (BeforeUpdate in apiserver/pkg/registry/rest/update.go) runs the common metadata validation and then the kind's strategy, which may
validate the metadata or the whole object again. The resulting duplicate errors are kept, because clients see them.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from kubesim.api import names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import ErrorGroup, Kind, Strategy
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.types import Object


def create_errors(kind: Kind, obj: Object) -> Sequence[FieldError]:
    """Validate a new object."""
    errors = kind.validate(obj)
    return errors if kind.validate_create is None else [*errors, *kind.validate_create(obj)]


def update_errors(kind: Kind, new: Object, old: Object) -> Sequence[FieldError]:
    """Validate an update of the main resource.

    The errors form four groups. ``kind.validate`` checks the new object alone and finds the INVALID_* groups, and ``kind.validate_update``
    compares it with the old one and finds the CHANGED_* groups. *_METADATA has the errors under ``metadata``, and *_FIELDS the rest.

    The common metadata errors come first, followed by the groups that ``kind.update_error_order`` lists. A kind leaves ``INVALID_FIELDS``
    out of that list if the errors in its fields depend on the old object; its ``validate_update`` then reports them.
    """
    object_errors = kind.validate(new)
    change_errors = kind.validate_update(new, old)
    if not object_errors and not change_errors:
        return ()
    errors = common_errors(kind, new, old)
    for group in kind.update_error_order:
        candidates = object_errors if group in (ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS) else change_errors
        is_metadata_group = group in (ErrorGroup.INVALID_METADATA, ErrorGroup.CHANGED_METADATA)
        errors += [error for error in candidates if error.field.startswith("metadata.") is is_metadata_group]
    # Every update checks the domains of finalizers, if the kind asks for them at all.
    return errors + [error for error in object_errors if error.field.startswith("metadata.finalizers[") and error not in errors]


Validator = Callable[[Object], Sequence[FieldError]]


def rerender_with_empty_values(
    errors: Sequence[FieldError], validate: Validator, obj: Object, decoded: Object | None
) -> Sequence[FieldError]:
    """Return ``errors`` with messages that show the empty lists and maps that the client sent, which Go prints differently from nil.

    ``decoded`` is the request's object with those empty values, which ``obj`` lacks. They are restored and ``validate`` runs again.
    If that changes which errors occur, the original errors are returned.
    """
    if not errors or decoded is None:
        return errors
    revalidated = validate(_restore_empty_collections(obj, decoded))
    are_same_errors = [(error.field, error.reason) for error in revalidated] == [(error.field, error.reason) for error in errors]
    return revalidated if are_same_errors else errors


def _restore_empty_collections(obj: Any, decoded: Any) -> Any:
    """Return ``obj`` with the empty lists and maps of ``decoded`` added where it lacks them."""
    if isinstance(obj, dict) and isinstance(decoded, dict):
        missing = {key: value for key, value in decoded.items() if key not in obj and value in ({}, [])}
        return {**{key: _restore_empty_collections(value, decoded.get(key)) for key, value in obj.items()}, **missing}
    if isinstance(obj, list) and isinstance(decoded, list) and len(obj) == len(decoded):
        return [_restore_empty_collections(value, other) for value, other in zip(obj, decoded)]
    return obj


def status_errors(kind: Kind, new: Object, old: Object, is_from_client: bool = True) -> Sequence[FieldError]:
    """Validate an update of the status subresource.

    kubesim's own components, such as its kubelets, pass ``is_from_client=False`` to skip the checks that are meant for API clients.
    """
    errors = kind.validate_status(new, old)
    if is_from_client:
        errors = [*errors, *kind.validate_client_status(new, old)]
    return [*common_errors(kind, new, old), *errors] if errors else ()


def common_errors(kind: Kind, new: Object, old: Object) -> list[FieldError]:
    """Run the metadata validation that is common to all kinds (validateCommonFields)."""
    errs = metadata_errors(new, namespaced=kind.namespaced, check=names.check_path_segment, allows_bare_finalizers=True)
    return errs + metadata_update_errors(new, old)


def tolerating(strategy: Strategy, message: str) -> Strategy:
    """Return the strategy of a release that lacks the rule with this message."""
    return replace(strategy, validate=lambda obj: [error for error in strategy.validate(obj) if not error.message.endswith(message)])
