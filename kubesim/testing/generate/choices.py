"""Values with choices in them, such as ``{"replicas": OneOf(1, 3), "paused": maybe(True)}``."""

from typing import Any

from kubesim.kernel import Stream

ABSENT = object()  # a field or an item with this value is left out
MERGED = "..."  # the fields of a dict under this key join those beside it


class OneOf:
    """A uniform choice. Repeat a value to give it more weight."""

    def __init__(self, *values: Any) -> None:
        self.values = values


def maybe(*values: Any) -> OneOf:
    """One of the values, in half of the draws."""
    return OneOf(ABSENT, OneOf(*values))


def rarely(*values: Any) -> OneOf:
    """One of the values, in a quarter of the draws."""
    return maybe(maybe(*values))


def resolve(stream: Stream, value: Any) -> Any:
    """Return a copy of a value with each choice made. Tuples become lists."""
    if isinstance(value, OneOf):
        return resolve(stream, value.values[stream.below(len(value.values))])
    if isinstance(value, dict):
        drawn = {key: resolve(stream, each) for key, each in value.items()}
        fields = {key: each for key, each in drawn.items() if each is not ABSENT}
        merged = fields.pop(MERGED, {})
        return fields | merged
    if isinstance(value, list | tuple):
        items = [resolve(stream, each) for each in value]
        return [each for each in items if each is not ABSENT]
    return value
