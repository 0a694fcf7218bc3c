"""Decompress input files: manifests, cluster dumps and workload traces.

The codec (gzip, bzip2, xz or zstd) is detected from the first bytes of the data, not from the file name.
"""

import io
import zlib
from collections.abc import Iterator
from importlib import import_module
from typing import Any

from kubesim.extras import advice

CHUNK_BYTES = 1 << 20
CODECS = {b"\x1f\x8b": "gzip", b"BZh": "bz2", b"\xfd7zXZ\0": "lzma", b"\x28\xb5\x2f\xfd": "zstd"}  # magic bytes -> codec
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
    reader, errors = _open(codec, file)
    # read1 returns the intact data before it raises, so that an error message can name the line at which the damage begins.
    read = getattr(reader, "read1", reader.read)
    try:
        yield from iter(lambda: read(CHUNK_BYTES), b"")
    except errors as error:
        raise Unreadable(f"the {codec.replace('lzma', 'xz')} data is damaged or truncated: {error}") from error


def _open(codec: str, file: Any) -> tuple[Any, tuple[type[Exception], ...]]:
    """Return a decompressing reader, and the exception types that it raises for bad data.

    The codec's module is imported only here, because Python can be built without it.
    """
    try:
        module = import_module("pyarrow" if codec == "zstd" else codec)
    except ImportError:
        remedy = advice("tables") if codec == "zstd" else "unpack it first"
        raise Unreadable(f"it is compressed with {codec}, and the module for that is not installed; {remedy}") from None
    if codec == "zstd":
        return module.CompressedInputStream(module.BufferReader(file.read()), "zstd"), (OSError, module.ArrowException)
    return module.open(file), (OSError, EOFError, zlib.error, getattr(module, "LZMAError", OSError))
