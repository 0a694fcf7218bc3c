"""Decompress input files: manifests, cluster dumps and workload traces.

The codec (gzip, bzip2, xz or zstd) is detected from the first bytes of the data, not from the file name.
"""

import io
import zlib
from collections.abc import Callable, Iterator
from functools import partial
from importlib import import_module
from typing import Any

CHUNK_BYTES = 1 << 18  # a chunk and its text stay in the processor's cache
CODECS = {b"\x1f\x8b": "gzip", b"BZh": "bz2", b"\xfd7zXZ\0": "lzma", b"\x28\xb5\x2f\xfd": "zstd"}  # magic bytes -> codec
CODECS |= {(0x184D2A50 + number).to_bytes(4, "little"): "zstd" for number in range(16)}  # skippable frames, with which pzstd begins
MAGIC = tuple(CODECS)
SUFFIXES = (".gz", ".bz2", ".xz", ".zst")


class Unreadable(ValueError):
    """Compressed data cannot be read: it is truncated or damaged, or the module for its codec is not installed."""


def without_suffix(name: str) -> str:
    """Return a file name without its compression suffix, such as ".gz"."""
    return name.rpartition(".")[0] if name.lower().endswith(SUFFIXES) else name


def chunks(file: Any) -> Iterator[bytes]:
    """Yield the content of a binary file in chunks, decompressed if necessary. The caller must limit the total size. Raises Unreadable."""
    file = file if hasattr(file, "peek") else io.BufferedReader(file)
    head = file.peek(max(map(len, MAGIC)))
    codec = next((codec for magic, codec in CODECS.items() if head.startswith(magic)), None)
    if codec is None:
        yield from iter(lambda: file.read(CHUNK_BYTES), b"")
        return
    content, errors = _open(codec, file)
    try:
        yield from content
    except errors as error:
        raise Unreadable(f"the {codec.replace('lzma', 'xz')} data is damaged or truncated: {error}") from error


def _open(codec: str, file: Any) -> tuple[Iterator[bytes], tuple[type[Exception], ...]]:
    """Return the decompressed chunks, and the exception types that they raise for bad data.

    The codec's module is imported only here, because Python can be built without it.
    """
    try:
        module = import_module(f"compression.{codec}")
    except ImportError:
        raise Unreadable(f"it is compressed with {codec}, and the module for that is not installed; unpack it first") from None
    if codec == "zstd":
        return _all_streams(file, module.ZstdDecompressor), (OSError, EOFError, module.ZstdError)
    if codec == "gzip":
        # read1 returns the intact data before it raises, so that an error message can name the line at which the damage begins.
        return iter(partial(module.open(file).read1, CHUNK_BYTES), b""), (OSError, EOFError, zlib.error)
    new_decompressor = module.BZ2Decompressor if codec == "bz2" else partial(module.LZMADecompressor, module.FORMAT_XZ)
    return _all_streams(file, new_decompressor), (OSError, EOFError, getattr(module, "LZMAError", OSError))


def _all_streams(file: Any, new_decompressor: Callable[[], Any]) -> Iterator[bytes]:
    """Decompress consecutive streams, which zero bytes may follow. ``bz2.open`` and ``lzma.open`` silently stop at a bad later stream."""
    data = file.read(CHUNK_BYTES)
    while data:
        decompressor = new_decompressor()
        while not decompressor.eof:
            if not data and decompressor.needs_input and not (data := file.read(CHUNK_BYTES)):
                raise EOFError("the file ends in the middle of a stream")
            chunk, data = decompressor.decompress(data, CHUNK_BYTES), b""
            if chunk:
                yield chunk
        data = decompressor.unused_data.lstrip(b"\0")
        while not data and (more := file.read(CHUNK_BYTES)):
            data = more.lstrip(b"\0")
