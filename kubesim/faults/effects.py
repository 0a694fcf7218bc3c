"""Reference counting for the effects of injected faults, so that faults can overlap.

An effect is a lasting change such as "this node is powered off", identified by a key. Several faults can hold a reference to the same
effect. The first fault applies the effect, and it is undone only when the last fault has ended.
"""

from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

CONTROL_PLANE = ("kube-controller-manager", "kube-scheduler", "kube-apiserver", "etcd")
Undo = Callable[[], object]  # a function that ends a fault or one of its effects


@dataclass(slots=True)
class _Effect:
    apply: Callable[[Any], object]
    undo: Undo
    levels: dict[object, Any] = field(default_factory=dict)  # the level that each fault has requested, by a unique token


class ActiveEffects:
    """The effects that faults currently have on one cluster or set of hosts, by key."""

    def __init__(self) -> None:
        self._effects: dict[Hashable, _Effect] = {}

    def __contains__(self, key: Hashable) -> bool:
        return key in self._effects

    def hold(self, key: Hashable, begin: Callable[[], object], undo: Undo) -> Undo:
        """Take a reference to an effect, and call ``begin`` if it is the first. Return a function that drops the reference.

        When the last reference is dropped, the ``undo`` that was given with the first reference is called.
        """
        # All references have the same dummy level, so only the first one calls ``apply``.
        return self.hold_level(key, level=True, apply=lambda level: begin(), undo=undo)

    def hold_level(self, key: Hashable, level: Any, apply: Callable[[Any], object], undo: Undo) -> Undo:
        """Like ``hold``, for an effect with a level, such as a latency. ``apply(level)`` is called when the highest level changes."""
        effect = self._effects.setdefault(key, _Effect(apply, undo))
        is_higher = not effect.levels or level > max(effect.levels.values())
        token = object()
        effect.levels[token] = level
        if is_higher:
            effect.apply(level)
        return partial(self._drop_reference, key, token)

    def _drop_reference(self, key: Hashable, token: object) -> None:
        effect = self._effects.get(key)
        if effect is None or token not in effect.levels:
            return
        level = effect.levels.pop(token)
        if not effect.levels:
            self.release(key)
            return
        highest = max(effect.levels.values())
        if highest < level:
            effect.apply(highest)

    def release(self, key: Hashable) -> None:
        """Undo an effect now, however many faults refer to it. Manual repairs use this."""
        if (effect := self._effects.pop(key, None)) is not None:
            effect.undo()

    def release_all(self) -> None:
        """Undo all effects, the newest first."""
        for key in reversed(list(self._effects)):
            self.release(key)


def combine_undos(undos: Iterable[Undo]) -> Undo:
    """Return one function that calls all of ``undos`` in order. The iterable is consumed immediately."""
    functions = list(undos)

    def undo_all() -> None:
        for undo in functions:
            undo()

    return undo_all
