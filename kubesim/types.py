"""Type aliases that every layer uses."""

from collections.abc import Mapping
from typing import Any

Object = dict[str, Any]  # a Kubernetes object, or a part of one, as JSON-shaped data
ReadOnlyObject = Mapping[str, Any]
Labels = Mapping[str, str]
OrderedSet = dict[str, None]  # unlike a set, it has the same order in every process
# As in typeshed, ``X | MaybeNone`` is an X or None, for a caller who usually knows which. A type checker then demands no test for None.
MaybeNone = Any
