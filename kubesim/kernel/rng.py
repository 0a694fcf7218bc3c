"""Named streams of random numbers. Each purpose has its own stream, so that drawing an extra number in one place changes nothing elsewhere.

A stream's numbers depend only on the seed and the stream's name, and not on the order in which streams are created.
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
