"""The Namespace kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

A new Namespace is Active, has the ``kubernetes`` finalizer in its spec, and has a label with its name.

Upstream: pkg/registry/core/namespace/strategy.go, pkg/apis/core/v1/defaults.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, status_update_with_default_phase, text_at, with_key
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.types import Object

FINALIZER = "kubernetes"
NAME_LABEL = "kubernetes.io/metadata.name"


def _default(namespace: Object) -> Object:
    metadata = namespace["metadata"]
    name = metadata.get("name")
    labels = metadata.get("labels") or {}
    if not name or labels.get(NAME_LABEL) == name:
        return namespace
    return {**namespace, "metadata": {**metadata, "labels": {**labels, NAME_LABEL: name}}}


def _prepare_create(namespace: Object) -> Object:
    finalizers = get_in(namespace, "spec", "finalizers") or []
    if FINALIZER not in finalizers:
        finalizers = [*finalizers, FINALIZER]
    # Default again, because a name made from generateName was not yet known when the name label was first defaulted.
    return {**_default(namespace), "spec": {"finalizers": finalizers}, "status": {"phase": "Active"}}


def _prepare_update(new: Object, old: Object) -> Object:
    """Keep the old spec and status. ``spec.finalizers`` can be changed only through the ``finalize`` subresource."""
    return with_key(with_key(new, "spec", old.get("spec", {})), "status", old.get("status", {}))


def finalizer_errors(namespace: Object, path: str) -> list[FieldError]:
    """Validate ``spec.finalizers``. ``path`` is the field path to report; a ``{}`` in it is replaced by the finalizer's index."""
    errs: list[FieldError] = []
    for index, finalizer in enumerate(get_in(namespace, "spec", "finalizers") or ()):
        errs += syntax_errors(finalizer, path.format(index), names.check_qualified_name)
        if "/" not in finalizer and finalizer != "kubernetes":
            detail = "name is neither a standard finalizer name nor is it fully qualified"
            errs.append(field.invalid(path.format(index), finalizer, detail))
    return errs


def _validate(namespace: Object) -> Sequence[FieldError]:
    return metadata_errors(namespace, namespaced=False, check=names.check_dns_label)


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    phase = get_in(new, "status", "phase")
    if new["metadata"].get("deletionTimestamp") is None:
        if phase != "Active":
            errs.append(field.invalid("status.Phase", phase or "", "may only be 'Active' if `deletionTimestamp` is empty"))
    elif phase != "Terminating":
        errs.append(field.invalid("status.Phase", phase or "", "may only be 'Terminating' if `deletionTimestamp` is not empty"))
    return errs


STRATEGY = Strategy(
    default=_default,
    prepare_create=_prepare_create,
    prepare_update=_prepare_update,
    prepare_status=status_update_with_default_phase("Active"),
    validate=_validate,
    validate_create=lambda namespace: finalizer_errors(namespace, "spec.finalizers"),
    validate_status=_validate_status,
    columns=(NAME, Column("Status", field_cell("status", "phase")), AGE),
    selectable_fields={"status.phase": text_at("status", "phase")},
    has_generation=False,
)
