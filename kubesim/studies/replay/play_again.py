"""Bring a new loop to where a stepped replay is. The caller's choices are recorded, so none of its code runs again."""

from collections.abc import Callable, Sequence

from kubesim.kernel.loop import Kernel


def play_again[Position](
    kernel: Kernel, play_to: Callable[[Position], object], reseeds: Sequence[tuple[Position, int]], end: Position
) -> None:
    """Replay up to ``end``. ``reseeds`` has the position and the seed of each branch on the way."""
    for position, seed in reseeds:
        play_to(position)
        kernel.reseed(seed)
    play_to(end)
