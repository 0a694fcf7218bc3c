"""Named streams of random numbers. Each purpose has its own stream, so that drawing an extra number in one place changes nothing elsewhere.

A stream's numbers depend only on the seed and the stream's name, and not on the order in which streams are created.

**A Pod's name, uid, run times and exit codes depend only on the seed and on which Pod it is**, so that the variants of a comparison do the
same work. They never come from a stream that other Pods share, but from a ``keyed_stream`` of the seed in ``Series``.
"""

from collections.abc import Container

from kubesim._core.kernel.random import SUFFIX_ALPHABET, Stream, keyed_stream

__all__ = ["SUFFIX_ALPHABET", "Series", "Stream", "Streams", "keyed_stream"]

SERIES_MAX = 100_000  # docs/reference/limits.md names it
WORD_MASK = 2**64 - 1


class Series:
    """Numbers the members of each *series*, such as the Pods with one ``generateName``. All apiservers of a simulation share it.

    Attributes:
        seed: Decides the members' random values. A loaded cluster keeps it, whereas its kernel gets a new seed.
        counts: The number of members so far, by the key of their series.
        gaps: The numbers below a series' count that were given back, as by a refused Pod. The next members get those first.
        used_uids: The uids of the Pods that a restored cluster started with. No new Pod may get one.
        temporary: For each series that is forgotten once its Job is deleted, that Job's namespace, name and revision.
    """

    __slots__ = ("counts", "gaps", "seed", "temporary", "used_uids")

    def __init__(self, seed: int) -> None:
        self.seed = seed & WORD_MASK
        self.counts: dict[str, int] = {}
        self.gaps: dict[str, set[int]] = {}
        self.used_uids: Container[str] = ()
        self.temporary: dict[str, tuple[str, str, int]] = {}

    def make_room(self) -> None:
        """Forget all series if there are too many. They begin again with another seed, so that no uid is repeated."""
        if len(self.counts) >= SERIES_MAX:
            self.seed = keyed_stream(self.seed, "forgotten", 0).u64()
            self.counts.clear()
            self.gaps.clear()
            self.temporary.clear()

    def forget(self, key: str) -> None:
        self.counts.pop(key, None)
        self.gaps.pop(key, None)
        self.temporary.pop(key, None)

    def give_back(self, key: str, number: int) -> None:
        """Make a number available again."""
        gaps = self.gaps.pop(key, set()) | {number}
        while self.counts[key] - 1 in gaps:
            self.counts[key] -= 1
            gaps.remove(self.counts[key])
        if gaps:
            self.gaps[key] = gaps
        elif not self.counts[key]:
            self.forget(key)

    def fill_gap(self, key: str) -> int:
        """Take the lowest number that was given back."""
        number = min(self.gaps[key])
        self.gaps[key].remove(number)
        if not self.gaps[key]:
            del self.gaps[key]
        return number


class Streams:
    """The streams of one seed. Each name has one stream, which all its users share."""

    __slots__ = ("_streams", "seed")

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self._streams: dict[str, Stream] = {}

    def stream(self, name: str) -> Stream:
        stream = self._streams.get(name)
        if stream is None:
            stream = self._streams[name] = Stream(self.seed, name)
        return stream

    def adopt(self, name: str, stream: Stream) -> None:
        """Restart a stream of an earlier simulation as the one of this name."""
        stream.reseed(self.seed, name)
        self._streams[name] = stream

    def reseed(self, seed: int) -> None:
        """Restart every stream from a new seed.

        The new seed is derived from both ``seed`` and the old seed, so that reusing a seed does not repeat earlier draws, such as uids.
        """
        self.seed = Stream(seed, f"reseed/{self.seed}").u64()
        for name, stream in self._streams.items():
            stream.reseed(self.seed, name)
