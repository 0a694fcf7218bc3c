"""Type aliases that every layer uses."""

from collections.abc import Mapping
from typing import Any

Object = dict[str, Any]  # a Kubernetes object, or a part of one, as JSON-shaped data
ReadOnlyObject = Mapping[str, Any]
