"""The registries of CEL functions and methods, filled by the sibling modules. A method takes its receiver first.

Functions take evaluated values. An unsupported type raises TypeError or the CelError "no such overload".
"""

from collections.abc import Callable
from typing import Any

from kubesim.api.cel.errors import CelError

FUNCTIONS: dict[str, Callable[..., Any]] = {}
METHODS: dict[str, Callable[..., Any]] = {}
NO_OVERLOAD = "no such overload"


def require_types(types_match: bool) -> None:
    """Raise the CelError "no such overload" unless ``types_match``, the result of a check of the argument types, is true."""
    if not types_match:
        raise CelError(NO_OVERLOAD)


def function(*names: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Register a function under these names."""

    def register(implementation: Callable[..., Any]) -> Callable[..., Any]:
        FUNCTIONS.update(dict.fromkeys(names, implementation))
        return implementation

    return register


def method(*names: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Register a method under these names."""

    def register(implementation: Callable[..., Any]) -> Callable[..., Any]:
        METHODS.update(dict.fromkeys(names, implementation))
        return implementation

    return register
