"""Name the parts of an object that a strategic merge patch can remove one by one.

A *path* is a tuple of steps. A *step* is the name of a field, or the ``ListItem`` of a list that patches merge. Other lists are one value.
``definition`` names an object's schema, and is empty for a custom resource, none of whose lists are merged.
"""

from collections.abc import Container, Iterator
from typing import Any, NamedTuple

from kubesim.api import schema
from kubesim.api.schema import Field
from kubesim.types import Object


class ListItem(NamedTuple):
    """The item whose merge ``key`` has this value. In a set of scalars, the key is empty."""

    key: str
    value: str | int


Step = str | ListItem
Path = tuple[Step, ...]


class Part(NamedTuple):
    """A value in an object, with its schema if that is known."""

    path: Path
    value: Any
    field: Field | None

    def children(self) -> Iterator["Part"]:
        """Yield the fields of a mapping, or the items of a merged list."""
        if isinstance(self.value, dict):
            for name, value in self.value.items():
                yield Part((*self.path, name), value, child_field(self.field, name))
        elif isinstance(self.value, list) and self.field is not None and "merge" in self.field.patch_strategies:
            key = self.field.merge_key
            for item in self.value:
                identity = item.get(key) if isinstance(item, dict) else item
                if isinstance(identity, str | int):
                    yield Part((*self.path, ListItem(key, identity)), item, self.field.item)

    def walk(self) -> Iterator["Part"]:
        """Yield this part and all below it, each before its children."""
        yield self
        for child in self.children():
            yield from child.walk()

    def outline(self, paths: Container[Path]) -> Any:
        """Return the parts at ``paths`` without their values. Only what identifies the item of a list stays; the rest is null."""
        children = {child.path[-1]: child.outline(paths) for child in self.children() if child.path in paths}
        step = self.path[-1] if self.path else ""
        if isinstance(step, ListItem):
            return {**children, step.key: step.value} if step.key else step.value
        if isinstance(self.value, list):
            return list(children.values())
        return children if isinstance(self.value, dict) else None


def root_of(obj: Object, definition: str) -> Part:
    """Return an object as a ``Part``."""
    return Part((), obj, Field("@", ref=definition))


def values_by_path(obj: Object, definition: str) -> dict[Path, Any]:
    """Return every part of an object, each before its children."""
    return {part.path: part.value for part in root_of(obj, definition).walk()}


def shown(path: Path) -> str:
    """Format a path for a message.

    >>> shown(("spec", "containers", ListItem("name", "main"), "env"))
    'spec.containers[main].env'
    """
    steps = (f"[{step.value}]" if isinstance(step, ListItem) else f".{step}" for step in path)
    return "".join(steps).removeprefix(".")


def child_field(field: Field | None, key: str) -> Field | None:
    """Return the schema of ``key`` within a map (code "m") or a named type (code "@"), or None if it is unknown."""
    if field is None:
        return None
    if field.code == "m":
        return field.item
    known = schema.definition(field.ref) if field.code == "@" else None
    return known.fields.get(key) if known else None
