"""Equality of objects as Go sees it, where an absent field and its zero value are the same.

Objects are stored as they were sent, but served with the zero values that Go always writes (``always.complete``). When a client sends
such an object back, ``unchanged_from`` restores the stored spelling, so that plain ``==`` finds only the real edits.

Upstream: apimachinery/pkg/api/equality (Semantic.DeepEqual).
"""

from typing import Any

from kubesim.api.always import is_pointer
from kubesim.api.schema import Definition, Field, canonical_time, definition
from kubesim.types import Object

POD_SPEC = "io.k8s.api.core.v1.PodSpec"


def equal(one: Object, other: Object, name: str) -> bool:
    """Whether two values of a definition mean the same.

    >>> equal({"resource": "limits.cpu"}, {"resource": "limits.cpu", "divisor": "0"}, "io.k8s.api.core.v1.ResourceFieldSelector")
    True
    """
    return one == other or unchanged_from(one, other, name) == other


def unchanged_from(new: Object, old: Object, name: str) -> Object:
    """Return ``new`` with each semantically unchanged part replaced by that of ``old``. The result is equivalent to ``new``."""
    restored: Object = _restore(new, old, Field("@", ref=name))
    return restored


def _restore(new: Any, old: Any, at: Field) -> Any:
    if new is old or new == old:
        return new
    if at.code in "tu" and isinstance(new, str) and isinstance(old, str):
        return old if canonical_time(new, at.code) == canonical_time(old, at.code) else new
    if at.item is not None and isinstance(new, list) and isinstance(old, list):
        return [_restore(item, former, at.item) for item, former in zip(new, old)] + new[len(old) :]
    if not isinstance(new, dict) or not isinstance(old, dict):
        return new
    if at.item is not None:
        return {key: _restore(item, old.get(key), at.item) for key, item in new.items()}
    known = definition(at.ref) if at.code == "@" else None
    return _restore_struct(new, old, known) if known is not None and known.fields else new


def _restore_struct(new: Object, old: Object, known: Definition) -> Object:
    restored = dict(new)
    for name in new | old:
        at, value, former = known.fields.get(name), new.get(name), old.get(name)
        if at is None or (known.is_custom and name != "metadata") or name == "managedFields":  # where [] and null have a meaning
            continue
        if value is not None and former is not None:
            restored[name] = value if value is former else _restore(value, former, at)
        elif _is_zero(former if value is None else value, known, name) or (at.code == "y" and former == ""):  # served as absent
            if name in old:
                restored[name] = former
            else:
                del restored[name]
    return restored


def _is_zero(value: Any, owner: Definition, name: str) -> bool:
    """Whether a field with this value is the same as an absent one."""
    at = owner.fields.get(name)
    if value is None or at is None:
        return value is None
    if at.code in "tu":
        return canonical_time(value, at.code) is None
    if is_pointer(owner.name, name) or at.code == "y":  # empty bytes in place of nil are a change
        return False
    inner = definition(at.ref) if at.code == "@" else None
    if inner is not None and inner.fields and isinstance(value, dict):
        return all(_is_zero(item, inner, key) for key, item in value.items())
    return bool(value == {"q": "0", "x": 0}[at.code]) if at.code in "qx" else not value
