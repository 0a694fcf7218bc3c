"""Find out whether the function that a user passes to ``Cluster.run_until``, the *condition*, checks for a stale status itself.

Each change to an object's spec raises ``metadata.generation``. The controller copies that number to ``status.observedGeneration`` when it
has seen the change. Until then the status is *stale*, so ``run_until`` normally runs the controllers before it trusts a condition
(condition_wait.py). But a condition such as ``observedGeneration < generation`` waits for that very moment, and would then miss it.

A function cannot be inspected, so it is called with an ``observedGeneration`` that records its comparisons.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from kubesim.api.documents import value_at
from kubesim.types import Object


def _recording(compare: Callable[[int, Any], Any]) -> Callable[["_StaleGeneration", Any], Any]:
    """Wrap a comparison method of ``int``, so that a comparison with the current generation sets ``was_compared``."""

    def method(self: "_StaleGeneration", other: Any) -> Any:
        if type(other) is int and other == self.current:
            self.was_compared = True
        return compare(self, other)

    return method


class _StaleGeneration(int):
    """An ``observedGeneration`` that records whether it was compared with the object's ``current`` generation."""

    current = 0
    was_compared = False

    # Python turns ``current > self`` into ``self < current``, and ``current <= self`` into ``self >= current``.
    # ``self > current`` and ``self <= current`` are not recorded, since they cannot tell a stale status from a fresh one.
    __eq__ = _recording(int.__eq__)
    __ne__ = _recording(int.__ne__)
    __lt__ = _recording(int.__lt__)
    __ge__ = _recording(int.__ge__)
    __sub__ = _recording(int.__sub__)
    __rsub__ = _recording(int.__rsub__)  # as in ``current - self > 0``
    __hash__ = int.__hash__


def _is_unobserved(obj: Object) -> bool:
    """Return whether an object's status says that it describes an earlier spec."""
    observed = value_at(obj, "status.observedGeneration")
    return type(observed) is int and observed < obj["metadata"].get("generation", 0)


class GenerationProbe:
    """Records how a condition uses the objects that it reads.

    ``Cluster.get`` and ``Cluster.list`` pass the copies that they return to ``prepare``, which changes them only during ``is_compared_by``.
    """

    def __init__(self) -> None:
        self._is_active = False
        self._replaced: list[tuple[Object, _StaleGeneration]] = []  # each status, with the number that was put into it

    def prepare(self, copies: Iterable[Object]) -> None:
        """Replace each stale ``observedGeneration`` with a number that records comparisons."""
        if not self._is_active:
            return
        for obj in filter(_is_unobserved, copies):
            status = obj["status"]
            number = _StaleGeneration(status["observedGeneration"])
            number.current = obj["metadata"]["generation"]
            status["observedGeneration"] = number
            self._replaced.append((status, number))

    def is_compared_by(self, condition: Callable[[], object]) -> bool:
        """Call a condition. Return whether it has compared a stale ``observedGeneration`` with its object's generation."""
        self._is_active = True
        try:
            with suppress(Exception):  # a library may refuse a subclass of int, as yaml.safe_dump does
                condition()
            return any(number.was_compared for _, number in self._replaced)
        finally:
            self._is_active = False
            for status, number in self._replaced:  # the function may have kept the objects
                status["observedGeneration"] = int(number)
            self._replaced.clear()
