"""Field ownership rules for Update and Apply, as pure functions.

A ``Claim`` is one manager's set of field paths at one version. An update takes the fields that it changes away from all other managers. An
apply owns the fields in its configuration; changing another manager's field is a conflict unless forced. A field dropped from the
configuration is removed from the object, unless another manager owns it.

Upstream: structured-merge-diff/v6/merge/update.go. All versions of a kind share one schema here, so nothing is converted.
"""

from typing import NamedTuple

from kubesim.api.fields.paths import NOTHING, Path, Paths, set_order, without
from kubesim.api.fields.typed import compare, equal, field_set, merge, remove, with_named_fields
from kubesim.api.schema import Field
from kubesim.types import Object


class Claim(NamedTuple):
    """A manager's field set, with its apiVersion and operation (Apply or Update)."""

    paths: Paths
    version: str
    applied: bool


Claims = dict[str, Claim]


class Conflicts(Exception):
    """An apply would change fields of other managers: (manager, path) pairs in upstream's order."""

    def __init__(self, conflicts: list[tuple[str, Path]]) -> None:
        super().__init__(f"{len(conflicts)} conflicts")
        self.conflicts = conflicts


def updated(
    old: Object, new: Object, at: Field, claims: Claims, manager: str, version: str, ignored: tuple[Path, ...] = ()
) -> Claims:
    """The claims after ``manager`` updates ``old`` to ``new``. It does not acquire fields under ``ignored``."""
    difference = compare(old, new, at)
    changed = without(frozenset(difference.added | difference.modified), ignored)
    removed = without(frozenset(difference.removed), ignored)
    rest = _reduced(claims, manager, changed, removed)
    mine = rest.get(manager, Claim(NOTHING, version, False))
    paths = without((mine.paths - removed) | changed, ignored)
    if paths:
        rest[manager] = Claim(paths, version, False)
    else:
        rest.pop(manager, None)
    return rest


def applied(
    live: Object, config: Object, at: Field, claims: Claims, manager: str, version: str, force: bool, ignored: tuple[Path, ...] = ()
) -> tuple[Object | None, Claims]:
    """The object and the claims after ``manager`` has applied ``config``; no object when nothing changes. Raises Conflicts."""
    merged = merge(live, config, at)
    last = claims.get(manager)
    claims = {**claims, manager: Claim(without(field_set(config, at), ignored), version, True)}
    new = _pruned(merged, at, claims, last)
    difference = compare(live, new, at)
    changed = without(frozenset(difference.added | difference.modified), ignored)
    removed = without(frozenset(difference.removed), ignored)
    conflicts = [(other, path) for other, claim in claims.items() if other != manager for path in claim.paths & changed]
    if conflicts and not force:
        raise Conflicts(sorted(conflicts, key=lambda conflict: (conflict[0], set_order(conflict[1]))))
    rest = _reduced(claims, manager, changed, removed)
    if not rest[manager].paths:
        del rest[manager]
    return (None if equal(live, new) else new), rest


def _reduced(claims: Claims, manager: str, changed: Paths, removed: Paths) -> Claims:
    """Remove the fields that ``manager`` changed or deleted from the claims of all other managers."""
    lost = changed | removed
    rest: Claims = {}
    for name, claim in claims.items():
        if name != manager and not lost.isdisjoint(claim.paths):
            claim = claim._replace(paths=claim.paths - lost)
        if claim.paths or name == manager:
            rest[name] = claim
    return rest


def _pruned(merged: Object, at: Field, claims: Claims, last: Claim | None) -> Object:
    """Remove from ``merged`` the fields that this manager applied before and that no manager owns now."""
    if last is None or not last.paths:
        return merged
    before = with_named_fields(last.paths, at)
    pruned = remove(merged, before, at) or {}
    owned: set[Path] = set()
    for claim in claims.values():
        owned |= claim.paths
    had = with_named_fields(field_set(merged, at), at)
    keeps = with_named_fields(field_set(pruned, at), at) | with_named_fields(frozenset(owned), at)
    pruned = remove(merged, had - keeps, at) or {}
    keeps = with_named_fields(field_set(pruned, at), at)
    return remove(merged, (had - keeps) & before, at) or {}
