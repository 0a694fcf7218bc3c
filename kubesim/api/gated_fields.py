"""Find and drop the fields that a release does not store.

The schema is the union of all versions. In one release a field may be *unknown*, because its version lacks it, or *gated off*, because a
feature gate that it needs is off. The apiserver drops both, unless the stored object already uses the same feature.

Upstream: the dropDisabledFields functions of pkg/api and pkg/registry.
"""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from kubesim._core.api.screens import lacks_gated_fields
from kubesim.api import data, gates
from kubesim.api.memo import NAMES_CACHED, RELEASES_CACHED
from kubesim.api.release import DEFAULT_RELEASE, Release
from kubesim.types import Object

Path = tuple[str | int, ...]


class Rule(NamedTuple):
    """What a release does with a field. ``feature`` is the gate that is off, or else the name of the field."""

    feature: str
    warning: str
    is_dropped: bool = True
    is_unknown: bool = False


class Use(NamedTuple):
    """A place in an object that sets a field with a rule."""

    path: Path
    rule: Rule

    @property
    def field(self) -> str:
        """The path as in messages, such as ``spec.volumes[0].image``."""
        return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in self.path)[1:]


def rule_of(definition: str, name: str, release: Release) -> Rule | None:
    """Return the rule for a field of a definition, or None if the release stores and simulates it."""
    history = data.load("field-history")["fields"].get(definition, {}).get(name)
    if history is None:
        return None
    needed = history.get("gates", ())
    gate_off = next((gate for gate in needed if not release.has(gate)), "")
    is_too_new = release.minor < history.get("first", 0) and (gate_off or not needed)
    if is_too_new or release.minor > history.get("last", release.minor):
        rule = Rule(gate_off or name, f"Kubernetes {release.version} does not have this field", is_unknown=True)
    elif gate_off:
        rule = Rule(gate_off, f"Kubernetes {release.version} drops this field, because the feature gate {gate_off} is off")
    else:
        warning = "; ".join(filter(None, map(gates.field_warning, needed)))
        return Rule(name, warning, is_dropped=False) if warning else None
    if release.is_inferred and rule_of(definition, name, DEFAULT_RELEASE) is None:  # a guess must not make a manifest fail
        return Rule(name, f"{rule.warning}; it is kept, since the version is only that of the dump", is_dropped=False)
    return rule


def is_unknown(definition: str, name: str, release: Release) -> bool:
    """Whether the version of a release lacks a field of a definition."""
    rule = rule_of(definition, name, release)
    return rule is not None and rule.is_unknown


class GatedFields:
    """Applies the rules of one release to objects. ``gated_fields`` returns a shared instance."""

    def __init__(self, release: Release) -> None:
        self._release = release
        self._steps = lru_cache(NAMES_CACHED)(self._steps_of)

    def _steps_of(self, definition: str) -> dict[str, Rule | str]:
        """Return the fields to look at: each with its rule, or with its own definition if a rule may apply inside."""
        history = data.load("field-history")
        steps: dict[str, Rule | str] = dict(history["routes"].get(definition, {}))
        for name in history["fields"].get(definition, ()):
            if rule := rule_of(definition, name, self._release):
                steps[name] = rule
        return steps

    def uses(self, value: Any, definition: str) -> list[Use]:
        """Return the places where a value of a definition sets a field that has a rule."""
        if not isinstance(value, dict) or lacks_gated_fields(value, definition, self._steps):
            return []
        steps = self._steps(definition)
        found: list[Use] = []
        for name in filter(steps.__contains__, value):
            step, inner = steps[name], value[name]
            if not isinstance(step, str):
                if step.is_dropped or inner is not False:  # a switch that is off needs no warning
                    found.append(Use((name,), step))
            elif inner_uses := self._uses_inside(inner, step):
                found += _under(name, inner_uses)
        return found

    def _uses_inside(self, value: Any, step: str) -> list[Use]:
        """``step`` is the definition of the value or of its items, after "m" if the value is a map."""
        if step[0] == "m":
            return [use for key, item in value.items() for use in _under(key, self.uses(item, step[1:]))]
        if not isinstance(value, list):
            return self.uses(value, step)
        return [use for index, item in enumerate(value) for use in _under(index, self.uses(item, step))]

    def new_uses(self, obj: Object, old: Object | None, definition: str) -> list[Use]:
        """Return the uses in ``obj`` of features that ``old``, the stored object, does not use."""
        uses = self.uses(obj, definition)
        if not uses or old is None:
            return uses
        in_use = {use.rule.feature for use in self.uses(old, definition)}
        return [use for use in uses if use.rule.feature not in in_use]


gated_fields = lru_cache(RELEASES_CACHED)(GatedFields)


def _under(step: str | int, uses: Sequence[Use]) -> Iterator[Use]:
    return (Use((step, *use.path), use.rule) for use in uses)


def without(value: Any, path: Path) -> Any:
    """Return a copy of an object without the field at a path. It shares the other parts."""
    copy = value.copy()
    if len(path) == 1:
        del copy[path[0]]
    else:
        copy[path[0]] = without(value[path[0]], path[1:])
    return copy
