"""Read a cluster dump's files into memory, from plain or compressed files, folders, and tar or zip archives."""

import io
import sys
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path, PurePath
from typing import Any

from kubesim import compression
from kubesim.api.files import STDIN, source_name
from kubesim.snapshot.model import SnapshotError

SUFFIXES = (".json", ".yaml", ".yml")
ZIP_MAGIC = b"PK\x03\x04"
TAR_MAGIC, TAR_MAGIC_OFFSET = b"ustar", 257


class DumpFiles:
    """Reads the files of one dump, up to ``bytes_max`` in all after decompression."""

    def __init__(self, bytes_max: int, progress: Callable[[str], object]) -> None:
        self._bytes_max = bytes_max
        self._bytes_read = 0
        self._progress = progress

    def read(self, path: str | Path) -> Iterator[tuple[str, bytes]]:
        """Yield the name and content of each file at ``path``. Raises SnapshotError.

        A plain file is named after ``path``. Files in a folder or archive have longer names, so the caller can tell them apart.
        """
        location, source = Path(path).expanduser(), source_name(path)
        try:
            if path != STDIN and location.is_dir():
                for child in sorted(location.rglob("*")):
                    if _may_contain_objects(child.relative_to(location)) and child.is_file():
                        yield from self.read(child)
                return
            with nullcontext(sys.stdin.buffer) if path == STDIN else location.open("rb") as file:
                content = self._read_limited(file, source)
            if content.startswith(TAR_MAGIC, TAR_MAGIC_OFFSET):
                yield from self._tar_members(content, source)
            elif content.startswith(ZIP_MAGIC):
                yield from self._zip_members(content, source)
            else:
                yield source, content
        except (EOFError, zlib.error, tarfile.TarError, zipfile.BadZipFile) as error:
            raise SnapshotError(f"{source}: the archive is truncated or damaged ({str(error).splitlines()[0]})") from None
        except OSError as error:
            raise SnapshotError(f"{source}: cannot be read: {error.strerror or error}") from None

    def _read_limited(self, file: Any, source: str) -> bytes:
        content = io.BytesIO()
        for chunk in _chunks(file, source):
            self._bytes_read += content.write(chunk)
            if self._bytes_read > self._bytes_max:
                raise SnapshotError(f"{source}: the dump is too large; expected at most {self._bytes_max / 2**20:,g} MiB, uncompressed")
            self._progress(f"reading {source}: {self._bytes_read >> 20:,} MiB")
        return content.getvalue()

    def _tar_members(self, content: bytes, source: str) -> Iterator[tuple[str, bytes]]:
        if not content.endswith(bytes(2 * tarfile.BLOCKSIZE)):  # tarfile misses a truncation between members
            raise EOFError("no end-of-archive marker")
        self._bytes_read -= len(content)  # its members are counted instead
        with tarfile.open(fileobj=io.BytesIO(content), mode="r:") as archive:
            for member in archive:
                if member.isfile() and _may_contain_objects(PurePath(member.name)):
                    name = f"{source}:{member.name}"
                    yield name, self._read_limited(archive.extractfile(member), name)

    def _zip_members(self, content: bytes, source: str) -> Iterator[tuple[str, bytes]]:
        self._bytes_read -= len(content)
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            for member in archive.infolist():
                if not member.is_dir() and _may_contain_objects(PurePath(member.filename)):
                    name = f"{source}:{member.filename}"
                    # Flag bit 0 means encrypted. With other compression methods, zipfile does not limit the size of a decompressed chunk.
                    if member.flag_bits & 1 or member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                        raise SnapshotError(f"{name}: it is encrypted or compressed by a rare method; unpack the archive first")
                    yield name, self._read_limited(archive.open(member), name)


def _chunks(file: Any, source: str) -> Iterator[bytes]:
    try:
        yield from compression.chunks(file)
    except compression.Unreadable as error:
        raise SnapshotError(f"{source}: {error}") from None


def _may_contain_objects(path: PurePath) -> bool:
    """Whether a file may contain objects. Logs do not, nor do hidden files such as the ``._nodes.json`` that macOS adds to archives."""
    is_hidden = any(part.startswith(".") and part != ".." for part in path.parts)
    return not is_hidden and compression.without_suffix(path.name).lower().endswith(SUFFIXES)
