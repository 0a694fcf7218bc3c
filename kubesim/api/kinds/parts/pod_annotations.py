"""Validation of the Pod annotations that Kubernetes interprets: the deletion cost and the mirror Pod annotation.

Upstream: ValidatePodSpecificAnnotations and ValidatePodSpecificAnnotationUpdates. Legacy annotations that became fields are not checked.
"""

import re
from collections.abc import Mapping

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.types import Object

Annotations = Mapping[str, str]
DELETION_COST, MIRROR = "controller.kubernetes.io/pod-deletion-cost", "kubernetes.io/config.mirror"
_COST = re.compile(r"(0|-[0-9]+|[1-9][0-9]*)\Z", re.ASCII)


def parse_deletion_cost(text: str) -> int | None:
    """Parse a deletion cost annotation. Returns None if it is invalid."""
    if not _COST.match(text):
        return None
    cost = int(text)
    return cost if -(2**31) <= cost < 2**31 else None


def pod_annotation_errors(annotations: Annotations, spec: Object, path: str) -> list[FieldError]:
    """Validate the annotations of a Pod or Pod template. ``spec`` is its Pod spec."""
    errs: list[FieldError] = []
    if MIRROR in annotations and not spec.get("nodeName"):
        detail = "must set spec.nodeName if mirror pod annotation is set"
        errs.append(field.invalid(f"{path}[{MIRROR}]", annotations[MIRROR], detail))
    if DELETION_COST in annotations and parse_deletion_cost(annotations[DELETION_COST]) is None:
        errs.append(field.invalid(f"{path}[{DELETION_COST}]", annotations[DELETION_COST], "must be a 32bit integer"))
    return errs


def mirror_annotation_errors(new: Annotations, old: Annotations) -> list[FieldError]:
    """Return an error if an update adds, removes or changes the mirror Pod annotation."""
    if new.get(MIRROR) == old.get(MIRROR):
        return []
    what = "remove or update" if MIRROR in old else "add"
    return [field.forbidden(f"metadata.annotations[{MIRROR}]", f"may not {what} mirror pod annotation")]
