"""The rules of deletion, as pure functions of an object and its DeleteOptions. ``verbs/delete.py`` makes the writes.

Upstream: apiserver/pkg/registry/rest/delete.go (BeforeDelete), pkg/registry/generic/registry/store.go (finalizers for garbage collection),
and the Pod strategy's CheckGracefulDelete.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from kubesim.api import field
from kubesim.api.errors import FieldError, bad_request, conflict, invalid
from kubesim.apiserver.registry import NO_PROPAGATION, ORPHANS_BY_DEFAULT, Resource
from kubesim.kernel.time import DURATION_NS_MAX, SECOND, format_time, parse_time
from kubesim.types import Object

FOREGROUND, ORPHAN = "foregroundDeletion", "orphan"  # the garbage collector's finalizers
POLICIES = ("Foreground", "Background", "Orphan")
GRACE_SECONDS_MAX = 100 * 365 * 86_400  # keeps the deletion time within the range of the clock


class GraceDecision(NamedTuple):
    """The result of upstream's BeforeDelete.

    Attributes:
        graceful: ``obj`` has a new deletionTimestamp, which must be written.
        pending: A graceful deletion is under way already, and this request changes nothing.
    """

    graceful: bool
    pending: bool
    obj: Object


def check_options(options: Mapping[str, Any]) -> None:
    """Raise 422 for options that contradict each other or have unknown values."""
    policy = options.get("propagationPolicy")
    if policy is None:
        return
    errors: list[FieldError] = []
    if options.get("orphanDependents") is not None:
        errors.append(field.invalid("propagationPolicy", policy, "orphanDependents and deletionPropagation cannot be both set"))
    elif policy not in POLICIES:
        errors.append(field.not_supported("propagationPolicy", policy, (*POLICIES, "nil")))
    if errors:
        raise invalid("DeleteOptions", "", errors, "meta.k8s.io")


def check_preconditions(resource: Resource, obj: Object, options: Mapping[str, Any]) -> None:
    """Raise 409 unless the object has the uid and resourceVersion of the preconditions."""
    preconditions = options.get("preconditions")
    if not preconditions:
        return
    metadata, kind = obj["metadata"], resource.kind
    label = f"{kind.kind}.{kind.group}" if kind.group else kind.kind
    uid, version = preconditions.get("uid"), preconditions.get("resourceVersion")
    if uid and uid != metadata["uid"]:
        why = f"the UID in the precondition ({uid}) does not match the UID in record ({metadata['uid']}). "
        raise conflict(label, metadata["name"], why + "The object might have been deleted and then recreated")
    if version and version != metadata["resourceVersion"]:
        why = f"the ResourceVersion in the precondition ({version}) does not match the ResourceVersion in record "
        raise conflict(label, metadata["name"], f"{why}({metadata['resourceVersion']}). The object might have been modified")


def begin_graceful_deletion(resource: Resource, obj: Object, options: Mapping[str, Any], now_ns: int) -> GraceDecision:
    """Start a graceful deletion, or shorten one that is under way. A kind without grace periods is left unchanged."""
    default = resource.kind.default_grace_period_seconds
    if default is None:
        return GraceDecision(graceful=False, pending=False, obj=obj)
    requested: int | None = options.get("gracePeriodSeconds")
    if requested is not None and requested < 0:
        requested = 1
    if "deletionTimestamp" in obj["metadata"]:
        return _shorten(obj, requested)
    grace = default(obj) if requested is None else requested
    # A Pod that has finished or was never scheduled has no containers to stop, so it needs no grace period.
    finished = (obj.get("status") or {}).get("phase") in ("Succeeded", "Failed")
    if finished or not obj["spec"].get("nodeName"):
        grace = 0
    grace = 1 if grace < 0 else min(grace, GRACE_SECONDS_MAX)
    return GraceDecision(graceful=True, pending=False, obj=marked_for_deletion(obj, now_ns, grace))


def _shorten(obj: Object, requested: int | None) -> GraceDecision:
    """Handle a repeated delete, which can only shorten the grace period."""
    metadata = obj["metadata"]
    current = metadata.get("deletionGracePeriodSeconds")
    if not current:
        return GraceDecision(graceful=False, pending=False, obj=obj)  # the grace period is zero already, so delete now
    if requested is None or requested >= current:
        return GraceDecision(graceful=False, pending=True, obj=obj)
    due_ns = parse_time(metadata["deletionTimestamp"]) + (requested - current) * SECOND
    due = format_time(max(due_ns, 0))
    new_metadata = {**metadata, "deletionTimestamp": due, "deletionGracePeriodSeconds": requested, "resourceVersion": ""}
    return GraceDecision(graceful=True, pending=False, obj={**obj, "metadata": new_metadata})


def marked_for_deletion(obj: Object, now_ns: int, grace_seconds: int) -> Object:
    """A copy with deletionTimestamp and the grace period set, and with its generation incremented if it has one."""
    metadata = obj["metadata"].copy()
    metadata["resourceVersion"] = ""  # the write assigns the new one
    metadata["deletionTimestamp"] = format_time(min(now_ns + grace_seconds * SECOND, DURATION_NS_MAX))
    metadata["deletionGracePeriodSeconds"] = grace_seconds
    if metadata.get("generation"):
        metadata["generation"] += 1
    return {**obj, "metadata": metadata}


def finalizers_for(resource: Resource, obj: Object, options: Mapping[str, Any]) -> list[str] | None:
    """The object's finalizers after applying the propagation policy; None if they do not change."""
    current: list[str] = obj["metadata"].get("finalizers") or []
    if resource.name in NO_PROPAGATION:
        return None
    finalizers = [name for name in current if name not in (FOREGROUND, ORPHAN)] if current else []
    if _should_orphan(resource, current, options):
        finalizers.append(ORPHAN)
    elif _is_foreground(current, options):
        finalizers.append(FOREGROUND)
    return None if finalizers == current or set(finalizers) == set(current) else finalizers


def _should_orphan(resource: Resource, current: list[str], options: Mapping[str, Any]) -> bool:
    policy = options.get("propagationPolicy")
    if options.get("orphanDependents") is not None:
        return bool(options["orphanDependents"])
    if policy is not None:
        return bool(policy == "Orphan")
    if FOREGROUND in current:
        return False
    return ORPHAN in current or resource.name in ORPHANS_BY_DEFAULT


def _is_foreground(current: list[str], options: Mapping[str, Any]) -> bool:
    policy = options.get("propagationPolicy")
    if policy is not None:
        return bool(policy == "Foreground")
    return FOREGROUND in current and options.get("orphanDependents") is None


def is_removable(obj: Object) -> bool:
    """Whether a terminating object has neither finalizers nor a grace period left. An update that achieves this removes it."""
    metadata = obj["metadata"]
    if "deletionTimestamp" not in metadata or metadata.get("finalizers"):
        return False
    return not metadata.get("deletionGracePeriodSeconds") and not (obj["kind"] == "Namespace" and obj["spec"].get("finalizers"))


def parse_grace(options: Mapping[str, Any]) -> Mapping[str, Any]:
    """The options with ``gracePeriodSeconds`` converted to an int. Raises ApiError 400 if it is not a number."""
    grace = options.get("gracePeriodSeconds")
    if grace is None or isinstance(grace, int):
        return options
    try:
        return {**options, "gracePeriodSeconds": int(grace)}
    except ValueError:
        raise bad_request(f'gracePeriodSeconds: Invalid value: "{grace}": expected an integer') from None
