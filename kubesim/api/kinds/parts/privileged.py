"""Validation without ``--allow-privileged``: privileged containers are forbidden in Pods and Pod templates.

Upstream: pkg/capabilities and pkg/apis/core/validation (ValidateSecurityContext).
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Kind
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
    spec: Any = obj
    for key in path:
        spec = spec.get(key) or {}
    at = ".".join(path)
    for name in ("initContainers", "containers", "ephemeralContainers"):
        for index, container in enumerate(spec.get(name) or ()):
            if (container.get("securityContext") or {}).get("privileged"):
                yield field.forbidden(f"{at}.{name}[{index}].securityContext.privileged", "disallowed by cluster policy")
