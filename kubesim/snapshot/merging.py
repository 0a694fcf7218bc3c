"""A three-way merge that applies to a new Pod the differences between a template and a Pod from a cluster dump."""

from typing import Any

from kubesim.types import Object

ATOMIC_FIELDS = frozenset(("resources", "nodeSelectorTerms", "command", "args"))  # a merged value would be invalid or wrong
LISTS_MERGED_BY_NAME = frozenset(("containers", "initContainers", "volumes", "env", "resourceClaims"))


def merged(template: Any, dumped: Any, new: Any, field: str = "") -> Any:
    """Return ``new`` with the changes from ``template`` to ``dumped``. In a conflict, ``new`` wins. None stands for an absent value.

    >>> merged({"a": 1, "b": 1}, {"a": 2, "b": 2, "c": 2}, {"a": 1, "b": 3})
    {'a': 2, 'b': 3, 'c': 2}
    """
    if new == template:
        return dumped
    if dumped == template or field in ATOMIC_FIELDS or type(dumped) is not type(new):
        return new
    if isinstance(new, dict):
        return _merged_fields(template or {}, dumped, new, field == "volumes")
    if not isinstance(new, list):
        return new
    template = template or []
    if field in LISTS_MERGED_BY_NAME:
        old, theirs, ours = ({each["name"]: each for each in items} for items in (template, dumped, new))
        items = (merged(old.get(name), theirs.get(name), ours.get(name), field) for name in {**ours, **theirs})
        return [each for each in items if each is not None]
    kept = [each for each in new if each in dumped or each not in template]
    return kept + [each for each in dumped if each not in template and each not in new]


def _merged_fields(template: Object, dumped: Object, new: Object, is_atomic: bool) -> Object:
    if is_atomic:
        return new
    fields = ((key, merged(template.get(key), dumped.get(key), new.get(key), key)) for key in {**new, **dumped})
    return {key: value for key, value in fields if value is not None}
