"""Encode and decode ``metadata.managedFields``, and build upstream's conflict errors.

A manager is identified by its name, operation and subresource, and for Update also by its apiVersion. The identifier is the JSON string
that upstream sorts by. A ``Claim`` is the set of field paths that one manager owns. ``_as_stored`` translates paths from the
manager's apiVersion to the storage version, and ``_as_served`` translates them back.

Upstream: apimachinery/pkg/util/managedfields/internal/{managedfields,conflict,capmanagers}.go.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

import orjson

from kubesim.api.errors import ApiError
from kubesim.api.field import quote
from kubesim.api.fields.ownership import Claim, Claims
from kubesim.api.fields.paths import Path, Paths, from_fields, shown, to_fields
from kubesim.api.memo import IdentityMemo
from kubesim.api.views import EVENT_FIELDS
from kubesim.types import Object

APPLY, UPDATE = "Apply", "Update"
UPDATE_MANAGERS_MAX = 10
ANCIENT_MANAGER = "ancient-changes"  # upstream's name for the manager into which the oldest updaters are merged
ENTRIES_MAX = 4096  # the size of the caches of encoded and decoded entries
_SCALE_TARGET_PATH = ("f:spec", "f:scaleTargetRef")
# An entry names its fields in the version that its manager used, but ownership is computed in the stored version. Of the built-in kinds,
# that concerns Events and HorizontalPodAutoscalers.
# apiVersion -> (path prefix in that version, path prefix in the stored version) pairs. "f:" marks a field name, as in FieldsV1.
_PREFIXES: dict[str, list[tuple[Path, Path]]] = {
    "events.k8s.io/v1": [((f"f:{served}",), (f"f:{stored}",)) for served, stored in EVENT_FIELDS.items()],
    "autoscaling/v1": [
        (("f:spec", "f:targetCPUUtilizationPercentage"), ("f:spec", "f:metrics")),
        (("f:status", "f:currentCPUUtilizationPercentage"), ("f:status", "f:currentMetrics")),
        *((_SCALE_TARGET_PATH, (*_SCALE_TARGET_PATH, f"f:{name}")) for name in ("apiVersion", "kind", "name")),  # one atomic field in v1
    ],
}


class ManagedFields(NamedTuple):
    """Decoded ``managedFields``: each manager's field set and the time of its last change (RFC 3339, if recorded), by identifier."""

    claims: Claims
    times: dict[str, str]


@lru_cache(ENTRIES_MAX)
def identity(manager: str, operation: str, version: str, subresource: str = "") -> str:
    """Return the identifier of a manager, such as ``{"manager":"kubectl","operation":"Apply"}``."""
    entry: Object = {"manager": manager} if manager else {}
    entry["operation"] = operation
    if operation != APPLY:
        entry["apiVersion"] = version
    if subresource:
        entry["subresource"] = subresource
    return orjson.dumps(entry).decode()


def decode(entries: Any) -> ManagedFields:
    """Parse ``managedFields``, with the paths converted to the stored version. Raises ValueError if an entry is malformed."""
    managed = ManagedFields({}, {})
    for manager, claim, time in map(_decoded_entries, entries or ()):
        managed.claims[manager] = claim
        if time:
            managed.times[manager] = time
    return managed


def _decode_entry(entry: Object) -> tuple[str, Claim, str | None]:
    """Return the manager's identifier, its claim, and the time of its last change."""
    if entry.get("operation") not in (APPLY, UPDATE):
        raise ValueError(f"operation is `{entry.get('operation', '')}` but expected `Apply` or `Update`")
    if not entry.get("apiVersion"):
        raise ValueError("apiVersion must not be empty")
    if entry.get("fieldsType") != "FieldsV1":
        raise ValueError("missing fieldsType in managed fields entry" if not entry.get("fieldsType") else "invalid fieldsType")
    version = entry["apiVersion"]
    paths = _as_stored(from_fields(entry.get("fieldsV1") or {}), version)
    return _identity_of(entry), Claim(paths, version, entry["operation"] == APPLY), entry.get("time")


def _identity_of(entry: Object) -> str:
    return identity(entry.get("manager", ""), entry["operation"], entry["apiVersion"], entry.get("subresource", ""))


_decoded_entries = IdentityMemo(_decode_entry, ENTRIES_MAX)
_shared_fields = lru_cache(ENTRIES_MAX)(to_fields)


def encode(managed: ManagedFields) -> list[Object]:
    """Return the ``managedFields`` of an object. Apply entries come before Update entries, and each are sorted by time and manager."""
    return sorted([_encode_entry(manager, claim, managed.times.get(manager)) for manager, claim in managed.claims.items()], key=_sort_key)


@lru_cache(ENTRIES_MAX)
def _encode_entry(manager: str, claim: Claim, time: str | None) -> Object:
    """Return an entry, which objects share. Its decoded form is kept for their next write."""
    parts, paths = orjson.loads(manager), _as_served(claim.paths, claim.version)
    entry: Object = {"manager": parts.get("manager", ""), "operation": parts["operation"], "apiVersion": claim.version}
    if time is not None:
        entry["time"] = time
    entry |= {"fieldsType": "FieldsV1", "fieldsV1": _shared_fields(paths)}
    if parts.get("subresource"):
        entry["subresource"] = parts["subresource"]
    if paths is claim.paths:  # a translation between versions may lose paths
        _decoded_entries.remember(entry, (_identity_of(entry), claim, time))  # not ``manager``: a Scale has another version
    return entry


def _sort_key(entry: Mapping[str, Any]) -> tuple[str, ...]:
    return entry["operation"], entry.get("time", ""), entry["manager"], entry["apiVersion"], entry.get("subresource", "")


def cap_update_managers(managed: ManagedFields) -> ManagedFields:
    """Limit Update managers to ``UPDATE_MANAGERS_MAX`` by merging the oldest into one entry per version."""
    update_managers = [manager for manager, claim in managed.claims.items() if not claim.applied]
    if len(update_managers) <= UPDATE_MANAGERS_MAX:
        return managed
    claims, times = dict(managed.claims), dict(managed.times)
    oldest_by_version: dict[str, str] = {}
    count = len(update_managers)
    for manager in sorted(update_managers, key=lambda each: (times.get(each, ""), each)):
        if count <= UPDATE_MANAGERS_MAX:
            break
        claim = claims[manager]
        oldest = oldest_by_version.setdefault(claim.version, manager)
        if oldest == manager:
            continue
        merged_manager = identity(ANCIENT_MANAGER, UPDATE, claim.version)
        if merged_manager not in claims:
            claims[merged_manager] = claims.pop(oldest)
        claims[merged_manager] = claims[merged_manager]._replace(paths=claims[merged_manager].paths | claim.paths)
        del claims[manager]
        count -= 1
        if manager in times:
            times[merged_manager] = times[manager]
    return ManagedFields(claims, times)


def conflict_error(conflicts: Sequence[tuple[str, Path]]) -> ApiError:
    """Return the 409 for an apply with these (manager identifier, path) conflicts. It has one cause per conflict."""
    causes = [
        {"reason": "FieldManagerConflict", "message": f"conflict with {_describe_manager(manager)}", "field": shown(path)}
        for manager, path in conflicts
    ]
    if len(conflicts) == 1:
        manager, path = conflicts[0]
        message = f"Apply failed with 1 conflict: conflict with {_describe_manager(manager)}: {shown(path)}"
    else:
        lines: list[str] = []
        for manager in sorted({owner for owner, _ in conflicts}):
            lines.append(f"conflicts with {_describe_manager(manager)}:")
            lines += [f"- {shown(path)}" for owner, path in conflicts if owner == manager]
        message = f"Apply failed with {len(conflicts)} conflicts: " + "\n".join(lines)
    return ApiError(409, "Conflict", message, {"causes": causes})


def _describe_manager(manager: str) -> str:
    parts = orjson.loads(manager)
    text = quote(parts.get("manager", ""))
    if parts.get("subresource"):
        text += f" with subresource {quote(parts['subresource'])}"
    return f"{text} using {parts['apiVersion']}" if parts["operation"] == UPDATE else text


def _as_stored(paths: Paths, version: str) -> Paths:
    """Translate paths from the apiVersion ``version`` to the stored version."""
    return _replace_prefixes(paths, _PREFIXES[version]) if version in _PREFIXES else paths


def _as_served(paths: Paths, version: str) -> Paths:
    """The inverse of ``_as_stored``."""
    return _replace_prefixes(paths, [(stored, served) for served, stored in _PREFIXES[version]]) if version in _PREFIXES else paths


def _replace_prefixes(paths: Paths, prefixes: list[tuple[Path, Path]]) -> Paths:
    found: list[Path] = []
    for path in paths:
        found += [(*new, *path[len(old) :]) for old, new in prefixes if path[: len(old)] == old] or [path]
    return frozenset(found)
