"""A three-way merge for the Pods that controllers create in a simulation of a dumped cluster.

A dumped Pod can differ from its template, for example because a webhook added a sidecar. The merge repeats those differences on a new Pod.
"""

from typing import Any

from kubesim.types import Object

ATOMIC_FIELDS = frozenset(("resources", "nodeSelectorTerms", "command", "args"))  # a merged value would be invalid or wrong
LISTS_MERGED_BY_NAME = frozenset(("containers", "initContainers", "volumes", "env", "resourceClaims"))


def merged(template: Any, dumped: Any, new: Any, field: str = "") -> Any:
    """Return ``new`` with the changes from ``template`` to ``dumped``. In a conflict, ``new`` wins. None stands for an absent value.

    ``field`` is the name under which the three values stand in their parents.

    >>> merged({"a": 1, "b": 1}, {"a": 2, "b": 2, "c": 2}, {"a": 1, "b": 3})
    {'a': 2, 'b': 3, 'c': 2}
    """
    if new == template:
        return dumped
    if dumped == template or field in ATOMIC_FIELDS or type(dumped) is not type(new):
        return new
    if isinstance(new, dict):
        # For an item of a list, ``field`` is the list's name. A volume is not merged, because it must have only one source.
        return new if field == "volumes" else _merged_fields(template or {}, dumped, new)
    if not isinstance(new, list):
        return new
    template = template or []
    if field in LISTS_MERGED_BY_NAME:
        in_template, in_dumped, in_new = ({each["name"]: each for each in items} for items in (template, dumped, new))
        items = (merged(in_template.get(name), in_dumped.get(name), in_new.get(name), field) for name in {**in_new, **in_dumped})
        return [each for each in items if each is not None]
    # In any other list, drop the items that the dumped Pod has lost, and append those that it has gained.
    kept = [each for each in new if each in dumped or each not in template]
    return kept + [each for each in dumped if each not in template and each not in new]


def _merged_fields(template: Object, dumped: Object, new: Object) -> Object:
    fields = ((key, merged(template.get(key), dumped.get(key), new.get(key), key)) for key in {**new, **dumped})
    return {key: value for key, value in fields if value is not None}
