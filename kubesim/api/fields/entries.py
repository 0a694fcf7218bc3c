"""Encode and decode ``metadata.managedFields``, and build upstream's conflict errors.

A manager is identified by its name, operation and subresource, and for Update also by its apiVersion. The identifier is the JSON string
that upstream sorts by.

Upstream: apimachinery/pkg/util/managedfields/internal/{managedfields,conflict,capmanagers}.go.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import orjson

from kubesim._core.support.memo import IdentityMemo
from kubesim.api.errors import ApiError
from kubesim.api.field import quote
from kubesim.api.fields.ownership import Claim, Claims
from kubesim.api.fields.paths import SETS_MAX, Path, Paths, from_fields, shown, to_fields
from kubesim.api.fields.versions import as_served, as_stored
from kubesim.types import Object

APPLY, UPDATE = "Apply", "Update"
UPDATERS_MAX = 10
ANCIENT = "ancient-changes"
paths_of: IdentityMemo[Paths] = IdentityMemo(from_fields, SETS_MAX)


class Managed(NamedTuple):
    """Each manager's field set and the time of its last change (RFC 3339, if recorded)."""

    claims: Claims
    times: dict[str, str]


def identity(manager: str, operation: str, version: str, subresource: str = "") -> str:
    """The identifier of a manager."""
    entry: Object = {"manager": manager} if manager else {}
    entry["operation"] = operation
    if operation != APPLY:
        entry["apiVersion"] = version
    if subresource:
        entry["subresource"] = subresource
    return orjson.dumps(entry).decode()


def decode(entries: Any) -> Managed:
    """The claims of ``managedFields``. Raises ValueError when an entry is broken."""
    managed = Managed({}, {})
    for entry in entries or ():
        if entry.get("operation") not in (APPLY, UPDATE):
            raise ValueError(f"operation is `{entry.get('operation', '')}` but expected `Apply` or `Update`")
        if not entry.get("apiVersion"):
            raise ValueError("apiVersion must not be empty")
        if entry.get("fieldsType") != "FieldsV1":
            raise ValueError("missing fieldsType in managed fields entry" if not entry.get("fieldsType") else "invalid fieldsType")
        version = entry["apiVersion"]
        name = identity(entry.get("manager", ""), entry["operation"], version, entry.get("subresource", ""))
        managed.claims[name] = Claim(as_stored(paths_of(entry.get("fieldsV1") or {}), version), version, entry["operation"] == APPLY)
        if entry.get("time"):
            managed.times[name] = entry["time"]
    return managed


def encode(managed: Managed) -> list[Object]:
    """The ``managedFields`` of an object: appliers first, then by time and name."""
    entries = []
    for name, claim in managed.claims.items():
        known = orjson.loads(name)
        entry: Object = {"manager": known.get("manager", ""), "operation": known["operation"], "apiVersion": claim.version}
        if name in managed.times:
            entry["time"] = managed.times[name]
        entry |= {"fieldsType": "FieldsV1", "fieldsV1": to_fields(as_served(claim.paths, claim.version))}
        if known.get("subresource"):
            entry["subresource"] = known["subresource"]
        entries.append(entry)
    return sorted(entries, key=_order)


def _order(entry: Mapping[str, Any]) -> tuple[str, ...]:
    return entry["operation"], entry.get("time", ""), entry["manager"], entry["apiVersion"], entry.get("subresource", "")


def capped(managed: Managed) -> Managed:
    """Limit Update managers to UPDATERS_MAX by merging the oldest into one entry per version."""
    updaters = [name for name, claim in managed.claims.items() if not claim.applied]
    if len(updaters) <= UPDATERS_MAX:
        return managed
    claims, times = dict(managed.claims), dict(managed.times)
    first_of: dict[str, str] = {}
    count = len(updaters)
    for name in sorted(updaters, key=lambda each: (times.get(each, ""), each)):
        if count <= UPDATERS_MAX:
            break
        claim = claims[name]
        first = first_of.setdefault(claim.version, name)
        if first == name:
            continue
        bucket = identity(ANCIENT, UPDATE, claim.version)
        if bucket not in claims:
            claims[bucket] = claims.pop(first)
        claims[bucket] = claims[bucket]._replace(paths=claims[bucket].paths | claim.paths)
        del claims[name]
        count -= 1
        if name in times:
            times[bucket] = times[name]
    return Managed(claims, times)


def conflict_error(conflicts: Sequence[tuple[str, Path]]) -> ApiError:
    """409 with a cause per conflict, and all of them in one message."""
    causes = [
        {"reason": "FieldManagerConflict", "message": f"conflict with {_shown(manager)}", "field": shown(path)}
        for manager, path in conflicts
    ]
    if len(conflicts) == 1:
        manager, path = conflicts[0]
        message = f"Apply failed with 1 conflict: conflict with {_shown(manager)}: {shown(path)}"
    else:
        lines: list[str] = []
        for manager in sorted({name for name, _ in conflicts}):
            lines.append(f"conflicts with {_shown(manager)}:")
            lines += [f"- {shown(path)}" for name, path in conflicts if name == manager]
        message = f"Apply failed with {len(conflicts)} conflicts: " + "\n".join(lines)
    return ApiError(409, "Conflict", message, {"causes": causes})


def _shown(manager: str) -> str:
    known = orjson.loads(manager)
    text = quote(known.get("manager", ""))
    if known.get("subresource"):
        text += f" with subresource {quote(known['subresource'])}"
    return f"{text} using {known['apiVersion']}" if known["operation"] == UPDATE else text
