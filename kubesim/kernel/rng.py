"""Named random streams, one per purpose, so that an extra draw in one place changes nothing elsewhere.

The seed and the name decide a stream's draws; the order in which streams are created does not.
"""

from kubesim._core.kernel.random import SUFFIX_ALPHABET, Stream

__all__ = ["SUFFIX_ALPHABET", "Stream", "Streams"]


class Streams:
    """The streams of one seed. Each name has one stream, which all its users share."""

    __slots__ = ("_streams", "seed")

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self._streams: dict[str, Stream] = {}

    def stream(self, name: str) -> Stream:
        """Return the stream of this name."""
        stream = self._streams.get(name)
        if stream is None:
            stream = self._streams[name] = Stream(self.seed, name)
        return stream

    def reseed(self, seed: int) -> None:
        """Restart every stream from a seed that is derived from this one and the old one, so that no uid is drawn twice."""
        self.seed = Stream(seed, f"reseed/{self.seed}").u64()
        for name, stream in self._streams.items():
            stream.reseed(self.seed, name)
