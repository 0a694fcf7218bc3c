"""States that several faults can hold at once. A state lasts until the last of them has ended."""

from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

End = Callable[[], object]


@dataclass(slots=True)
class _State:
    apply: Callable[[Any], object]
    undo: End
    values: dict[object, Any] = field(default_factory=dict)  # by a token for each holder


class Holds:
    """The held states of one target, by key."""

    def __init__(self) -> None:
        self._states: dict[Hashable, _State] = {}

    def __contains__(self, key: Hashable) -> bool:
        return key in self._states

    def hold(self, key: Hashable, begin: End, undo: End) -> End:
        """Call ``begin`` unless the state is held already. Returns what ends this hold; the last to end calls the first's ``undo``."""
        return self.hold_level(key, True, lambda level: begin(), undo)

    def hold_level(self, key: Hashable, level: Any, apply: Callable[[Any], object], undo: End) -> End:
        """Like ``hold`` for a state with a level, such as a latency. ``apply`` is called whenever the highest level changes."""
        state = self._states.setdefault(key, _State(apply, undo))
        is_higher = not state.values or level > max(state.values.values())
        token = object()
        state.values[token] = level
        if is_higher:
            state.apply(level)
        return partial(self._end, key, token)

    def _end(self, key: Hashable, token: object) -> None:
        state = self._states.get(key)
        if state is None or token not in state.values:
            return
        level = state.values.pop(token)
        if not state.values:
            self.release(key)
        elif (highest := max(state.values.values())) < level:
            state.apply(highest)

    def release(self, key: Hashable) -> None:
        """End a state for all its holders, as a manual repair does."""
        if (state := self._states.pop(key, None)) is not None:
            state.undo()

    def release_all(self) -> None:
        """End every state, the latest first."""
        for key in reversed(list(self._states)):
            self.release(key)


def end_all(ends: Iterable[End]) -> End:
    """Combine ends into one. ``ends`` is consumed now."""
    listed = list(ends)

    def end() -> None:
        for each in listed:
            each()

    return end
