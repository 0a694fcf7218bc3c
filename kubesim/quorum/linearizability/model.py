"""Runs a user's model, an ordinary mutable object, as the function from a numbered state to the next that the search needs."""

from collections import deque
from collections.abc import Callable, Hashable, Iterator, Mapping, Set
from copy import deepcopy
from enum import Enum
from typing import NamedTuple

SCALARS = (int, float, str, bytes, type(None), Enum, type)


class Invocation(NamedTuple):
    """A call of one of the model's methods."""

    name: str
    arguments: tuple[object, ...]
    keywords: Mapping[str, object]

    def __str__(self) -> str:
        shown = [*map(shorten, self.arguments), *(f"{name}={shorten(value)}" for name, value in self.keywords.items())]
        return f"{self.name}({', '.join(shown)})"


class Transition(NamedTuple):
    """What an invocation does in a state. If the model raises, ``state`` is None and ``result`` is the exception."""

    state: int | None
    result: object


def shorten(value: object, length_max: int = 60) -> str:
    """Return the ``repr`` of a value, with its middle left out if it is long."""
    text = repr(value)
    return text if len(text) <= length_max else f"{text[: length_max // 2]}...{text[-length_max // 2 :]}"


def frozen(value: object) -> Hashable:
    """Return a hashable form that is equal for values that behave alike."""
    if isinstance(value, SCALARS):
        return type(value), value
    if isinstance(value, list | tuple | deque):
        return type(value), *map(frozen, value)
    if isinstance(value, Mapping):
        return type(value), *((frozen(key), frozen(item)) for key, item in value.items())
    if isinstance(value, Set):
        return type(value), frozenset(map(frozen, value))
    if isinstance(value, bytearray):
        return bytearray, bytes(value)
    has_own_equality = type(value).__eq__ is not object.__eq__
    if isinstance(value, Hashable) and (has_own_equality or callable(value)):
        return type(value), value
    return type(value), frozen(_attributes(value))


def _attributes(value: object) -> object:
    """Return what ``copy`` takes for the state of an object, including the items of a container."""
    return [list(part) if isinstance(part, Iterator) else part for part in value.__reduce_ex__(4)[1:]]


class Model:
    """The states of one model, numbered from 0, the new model. Each transition is computed once."""

    def __init__(self, create: Callable[[], object]) -> None:
        self._objects: list[object] = []
        self._numbers: dict[Hashable, int] = {}
        self._transitions: dict[tuple[int, Hashable], Transition] = {}
        self._number(create())

    def _number(self, model: object) -> int:
        number = self._numbers.setdefault(frozen(_attributes(model)), len(self._objects))
        if number == len(self._objects):
            self._objects.append(model)
        return number

    def apply(self, state: int, invocation: Invocation, key: Hashable) -> Transition:
        """Invoke a method on a copy of a state. ``key`` is equal for equal invocations."""
        transition = self._transitions.get((state, key))
        if transition is None:
            model, arguments, keywords = deepcopy((self._objects[state], invocation.arguments, invocation.keywords))
            try:
                result = getattr(model, invocation.name)(*arguments, **keywords)
            except Exception as error:  # the operation cannot take effect in this state
                transition = Transition(None, error)
            else:
                transition = Transition(self._number(model), result)
            self._transitions[state, key] = transition
        return transition
