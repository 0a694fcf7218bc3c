"""Validation of Pod spec updates.

Upstream: ValidatePodUpdate.
"""


from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.go_dump import POD_SPEC, as_struct, diff
from kubesim.api.kinds.parts.container_validation import padded_image_errors
from kubesim.api.kinds.parts.placement_validation import toleration_errors
from kubesim.types import Object

_TERM = "io.k8s.api.core.v1.NodeSelectorTerm"
_FORBIDDEN = (
    "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,"
    "`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)


_ADDED_OR_REMOVED = "pod updates may not add or remove containers"
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def spec_update_errors(new: Object, old: Object) -> list[FieldError]:
    """Errors of a change from ``old`` to ``new``, two defaulted Pod specs, in upstream's order."""
    wrong: list[FieldError] = []
    for name in ("containers", "initContainers"):
        after, before = new.get(name) or [], old.get(name) or []
        if len(after) != len(before):
            return [*wrong, field.forbidden(f"spec.{name}", _ADDED_OR_REMOVED)]
        if after is not before:
            wrong += _image_errors(after, f"spec.{name}")
    deadline = _deadline_errors(new.get("activeDeadlineSeconds"), old.get("activeDeadlineSeconds"))
    if deadline and new.get("activeDeadlineSeconds") is not None:
        return wrong + deadline
    wrong += deadline + _toleration_errors(new.get("tolerations") or [], old.get("tolerations") or [])
    wrong += _gate_errors(new.get("schedulingGates") or [], old.get("schedulingGates") or [])
    munged = _munged(new, old)
    if old.get("schedulingGates"):
        wrong += _narrowing_errors(munged, old)
        munged = _with_old_affinity({**munged, "nodeSelector": old.get("nodeSelector")}, old)
    if _present(munged) != _present(old):
        wrong.append(field.forbidden("spec", f"{_FORBIDDEN}\n{diff(old, munged, POD_SPEC)}"))
    return wrong


def _present(spec: Object) -> Object:
    """Normalize a spec for comparison by dropping nulls and empty lists."""
    return {name: value for name, value in spec.items() if value is not None and value != []}


def _munged(new: Object, old: Object) -> Object:
    """The new spec with all mutable fields reset to their old values."""
    munged = {**new, **{name: old.get(name) for name in ("activeDeadlineSeconds", "tolerations", "schedulingGates")}}
    if (old.get("terminationGracePeriodSeconds") or 0) < 0 and new.get("terminationGracePeriodSeconds") == 1:
        munged["terminationGracePeriodSeconds"] = old["terminationGracePeriodSeconds"]
    for name in ("containers", "initContainers"):
        if munged.get(name):
            munged[name] = [{**after, "image": before.get("image", "")} for after, before in zip(munged[name], old.get(name) or ())]
    return munged


def _with_old_affinity(munged: Object, old: Object) -> Object:
    """The spec of a scheduling-gated Pod with its old node affinity restored."""
    before, after = old.get("affinity"), munged.get("affinity")
    kept = {name: value for name, value in (after or {}).items() if name != "nodeAffinity"}
    if before and "nodeAffinity" in before:
        kept["nodeAffinity"] = before["nodeAffinity"]
    return {**munged, "affinity": kept if kept or before is not None else None}


def _image_errors(containers: list[Object], path: str) -> list[FieldError]:
    """An image may change, but must not be empty."""
    wrong: list[FieldError] = []
    for index, container in enumerate(containers):
        if not container.get("image"):
            wrong.append(field.required(f"{path}[{index}].image"))
        wrong += padded_image_errors(container, f"{path}[{index}]")
    return wrong


def _deadline_errors(new: int | None, old: int | None) -> list[FieldError]:
    """A deadline may be set or shortened, never lengthened or taken away."""
    at = "spec.activeDeadlineSeconds"
    if new is None:
        return [field.invalid(at, None, "must not update from a positive integer to nil value")] if old is not None else []
    if new < 0 or new > 2**31 - 1:
        return [field.invalid(at, new, "must be between 0 and 2147483647, inclusive")]
    if old is not None and old < new:
        return [field.invalid(at, new, "must be less than or equal to previous value")]
    return []


def _toleration_errors(new: list[Object], old: list[Object]) -> list[FieldError]:
    """Tolerations may be added. In an existing one, only ``tolerationSeconds`` may change."""
    if new is old:
        return []
    kept = [_without_seconds(toleration) for toleration in new]
    if all(_without_seconds(toleration) in kept for toleration in old):
        return toleration_errors(new, "spec.tolerations")
    return [field.forbidden("spec.tolerations", "existing toleration can not be modified except its tolerationSeconds")]


def _without_seconds(toleration: Object) -> Object:
    return {name: value for name, value in toleration.items() if name != "tolerationSeconds"}


def _gate_errors(new: list[Object], old: list[Object]) -> list[FieldError]:
    """Scheduling gates may only be removed."""
    return [
        field.forbidden(f"spec.schedulingGates[{index}].name", f"only deletion is allowed, but found new scheduling gate '{gate['name']}'")
        for index, gate in enumerate(new)
        if gate not in old
    ]


def _narrowing_errors(new: Object, old: Object) -> list[FieldError]:
    """The node selector and node affinity of a scheduling-gated Pod may only become stricter."""
    selector = new.get("nodeSelector") or {}
    wrong: list[FieldError] = []
    if any(selector.get(key) != value for key, value in (old.get("nodeSelector") or {}).items()):
        detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        wrong.append(field.invalid("spec.nodeSelector", selector, detail))
    before, after = _required_terms(old), _required_terms(new)
    at = f"spec.affinity.nodeAffinity.{_REQUIRED}.nodeSelectorTerms"
    if before and len(before) != len(after):
        detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        return [*wrong, field.invalid(at, [as_struct(term, _TERM) for term in after] or None, detail)]
    detail = "only additions are allowed (no mutations or deletions)"
    return wrong + [
        field.invalid(f"{at}[{index}]", as_struct(term, _TERM), detail)
        for index, (term, known) in enumerate(zip(after, before))
        if not _only_adds(term, known)
    ]


def _required_terms(spec: Object) -> list[Object]:
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    return (affinity.get(_REQUIRED) or {}).get("nodeSelectorTerms") or []


def _only_adds(new: Object, old: Object) -> bool:
    """Whether a term only appends to its old requirements. An empty term matches no Node and must stay empty."""
    kinds = [(new.get(name) or [], old.get(name) or []) for name in ("matchExpressions", "matchFields")]
    if not any(before for _, before in kinds):
        return not any(after for after, _ in kinds)
    return all(after[: len(before)] == before for after, before in kinds)
