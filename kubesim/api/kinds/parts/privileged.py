"""Validation without ``--allow-privileged``: privileged containers are forbidden in Pods and Pod templates.

Upstream: pkg/capabilities and pkg/apis/core/validation (ValidateSecurityContext).
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.api.kinds.parts.system_validation import each_container
from kubesim.types import Object

POD_SPEC_PATHS = {  # where each kind keeps the spec of its Pods
    "pods": ("spec",),
    "podtemplates": ("template", "spec"),
    "cronjobs.batch": ("spec", "jobTemplate", "spec", "template", "spec"),
    **dict.fromkeys(
        ("replicationcontrollers", "deployments.apps", "daemonsets.apps", "replicasets.apps", "statefulsets.apps", "jobs.batch"),
        ("spec", "template", "spec"),
    ),
}


def forbid_privileged(kinds: Iterable[Kind]) -> list[Kind]:
    """Return ``kinds``, with each kind that contains a Pod spec replaced by a copy that rejects privileged containers."""
    return [_with_privileged_check(kind) if kind.resource in POD_SPEC_PATHS else kind for kind in kinds]


def _with_privileged_check(kind: Kind) -> Kind:
    path = POD_SPEC_PATHS[kind.resource]

    def validate(obj: Object) -> Sequence[FieldError]:
        privileged_errs = [*_privileged_errors(obj, path)]
        return _merge_errors(kind.validate(obj), privileged_errs) if privileged_errs else kind.validate(obj)

    return replace(kind, validate=validate)


def _merge_errors(errors: Sequence[FieldError], privileged_errs: Sequence[FieldError]) -> Sequence[FieldError]:
    """Merge two error lists in upstream's order: a ``privileged`` error precedes the other errors of its security context."""
    merged = list(errors)
    for error in privileged_errs:
        context = error.field.removesuffix(".privileged")
        position = next((index for index, other in enumerate(merged) if other.field.startswith(context)), len(merged))
        merged.insert(position, error)
    return merged


def _privileged_errors(obj: Object, path: Sequence[str]) -> Iterator[FieldError]:
    spec = get_in(obj, *path) or {}
    for container, at in each_container(spec, ".".join(path)):
        if get_in(container, "securityContext", "privileged"):
            yield field.forbidden(f"{at}.securityContext.privileged", "disallowed by cluster policy")
