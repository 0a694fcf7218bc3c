"""The patch that turns what was applied last into what is applied now: client-side apply's half of a three-way merge.

Everything in the new manifest is in the patch; what only the old one had becomes a null, or a ``$patch: delete`` in a list whose items
have a merge key. The other half, merging into the live object, is the apiserver's strategic merge patch.

Upstream: apimachinery/pkg/util/strategicpatch (CreateThreeWayMergePatch). Simpler here: unchanged fields are sent too.
"""

from typing import Any

import orjson

from kubesim.api import schema
from kubesim.types import Object
from kubesim.workload.exported import SERVER_FIELDS, without

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
AS_KUBECTL = orjson.OPT_SORT_KEYS | orjson.OPT_APPEND_NEWLINE
ANNOTATION_BYTES_MAX = 120 << 10  # it repeats the other annotations, and all of them together may have 256 KiB


class LastApplied:
    """What was last applied to each object: in kubectl's annotation, or here for an object too large for one."""

    def __init__(self) -> None:
        self._large: dict[str, Object] = {}  # by uid

    def create_body(self, obj: Object) -> Object:
        """Return the body that creates ``obj``."""
        text = _annotation(obj)
        return without(obj, "metadata.annotations", (LAST_APPLIED,)) if text is None else _annotated(obj, text)

    def patch_body(self, obj: Object, live: Object, definition: str) -> Object:
        """Return the patch that applies ``obj`` to ``live``: a strategic one, or a merge patch without a ``definition``."""
        try:
            before = orjson.loads((live["metadata"].get("annotations") or {}).get(LAST_APPLIED, ""))
        except orjson.JSONDecodeError:
            before = self._large.get(live["metadata"]["uid"], {})
        return _annotated(patch_of(_declared(before), _annotated(obj, None), definition), _annotation(obj))

    def record(self, obj: Object, stored: Object) -> None:
        """Note that ``obj`` was applied and became ``stored``."""
        if LAST_APPLIED not in (stored["metadata"].get("annotations") or ()):
            self._large[stored["metadata"]["uid"]] = obj


def _declared(obj: Any) -> Any:
    return without(without(obj, "metadata", SERVER_FIELDS), "metadata.annotations", (LAST_APPLIED,))


def _annotation(obj: Object) -> str | None:
    declared = _declared(obj)
    text = orjson.dumps({**declared, "metadata": {"annotations": {}, **declared["metadata"]}}, option=AS_KUBECTL)
    return text.decode() if len(text) <= ANNOTATION_BYTES_MAX else None


def _annotated(obj: Object, text: str | None) -> Object:
    metadata = obj["metadata"]
    return {**obj, "metadata": {**metadata, "annotations": {**(metadata.get("annotations") or {}), LAST_APPLIED: text}}}


def patch_of(before: Any, after: Any, definition: str) -> Any:
    """The strategic merge patch from ``before`` to ``after``, two objects of the type ``definition``.

    >>> patch_of({"metadata": {"labels": {"a": "1", "b": "2"}}}, {"metadata": {"labels": {"a": "3"}}}, "io.k8s.api.core.v1.Pod")
    {'metadata': {'labels': {'a': '3', 'b': None}}}
    """
    return _patch(before, after, schema.Field("@", ref=definition))


def _patch(before: Any, after: Any, at: schema.Field | None) -> Any:
    if isinstance(after, dict):
        before = before if isinstance(before, dict) else {}
        result = {key: _patch(before.get(key), value, _field(at, key)) for key, value in after.items()}
        for key, old in before.items():
            if key not in after:
                result[key] = None
            elif _is_merged_set(_field(at, key)) and isinstance(old, list) and (gone := [each for each in old if each not in after[key]]):
                result[f"$deleteFromPrimitiveList/{key}"] = gone
        if at is not None and "retainKeys" in at.patch_strategies and after and after != before:
            result["$retainKeys"] = list(after)  # a union: drops the defaults of the member that is no longer chosen
        return result
    if isinstance(after, list) and isinstance(before, list) and at is not None and at.merge_key:
        return _items(before, after, at, at.merge_key)
    return after


def _is_merged_set(at: schema.Field | None) -> bool:
    return at is not None and at.code == "a" and "merge" in at.patch_strategies and not at.merge_key


def _items(before: list[Any], after: list[Any], at: schema.Field, key: str) -> list[Any]:
    """Items are matched by the list's merge key."""
    old = {each[key]: each for each in before if isinstance(each, dict) and key in each}
    new = {each.get(key) for each in after if isinstance(each, dict)}
    kept = [_patch(old.get(each.get(key)), each, at.item) if isinstance(each, dict) else each for each in after]
    return [*kept, *({key: value, "$patch": "delete"} for value in old if value not in new)]


def _field(at: schema.Field | None, key: str) -> schema.Field | None:
    if at is None:
        return None
    if at.code == "m":
        return at.item
    known = schema.definition(at.ref) if at.code == "@" else None
    return known.fields.get(key) if known else None
