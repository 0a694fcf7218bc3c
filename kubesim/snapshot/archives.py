"""The files of a dump, as bytes: plain or compressed files, folders, and tar or zip archives. Nothing is unpacked to disk."""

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

BYTES_MAX = 2 << 30
SUFFIXES = (".json", ".yaml", ".yml")
ZIP_MAGIC = b"PK\x03\x04"
TAR_MAGIC, TAR_MAGIC_AT = b"ustar", 257


class DumpFiles:
    """Reads the files of one dump, up to ``bytes_max`` in all after decompression."""

    def __init__(self, bytes_max: int, progress: Callable[[str], object]) -> None:
        self._bytes_max = bytes_max
        self._bytes = 0
        self._progress = progress

    def read(self, path: str | Path) -> Iterator[tuple[str, bytes]]:
        """Yield the name and content of each file at ``path``; only a single file has the name of the path. Raises SnapshotError."""
        place, source = Path(path).expanduser(), source_name(path)
        try:
            if path != STDIN and place.is_dir():
                for child in sorted(place.rglob("*")):
                    if _holds_objects(child.relative_to(place)) and child.is_file():
                        yield from self.read(child)
                return
            with nullcontext(sys.stdin.buffer) if path == STDIN else place.open("rb") as file:
                content = self._content(file, source)
            if content.startswith(TAR_MAGIC, TAR_MAGIC_AT):
                yield from self._members(content, source)
            elif content.startswith(ZIP_MAGIC):
                yield from self._zip_members(content, source)
            else:
                yield source, content
        except (EOFError, zlib.error, tarfile.TarError, zipfile.BadZipFile) as error:
            raise SnapshotError(f"{source}: the archive is truncated or damaged ({str(error).splitlines()[0]})") from None
        except OSError as error:
            raise SnapshotError(f"{source}: cannot be read: {error.strerror or error}") from None

    def _content(self, file: Any, source: str) -> bytes:
        content = io.BytesIO()
        for chunk in _chunks(file, source):
            self._bytes += content.write(chunk)
            if self._bytes > self._bytes_max:
                raise SnapshotError(f"{source}: the dump is too large; expected at most {self._bytes_max / 2**20:,g} MiB, uncompressed")
            self._progress(f"reading {source}: {self._bytes >> 20:,} MiB")
        return content.getvalue()

    def _members(self, content: bytes, source: str) -> Iterator[tuple[str, bytes]]:
        if not content.endswith(bytes(2 * tarfile.BLOCKSIZE)):  # tarfile misses a truncation between members
            raise EOFError("no end-of-archive marker")
        self._bytes -= len(content)  # its members are counted instead
        with tarfile.open(fileobj=io.BytesIO(content), mode="r:") as archive:
            for member in archive:
                if member.isfile() and _holds_objects(PurePath(member.name)):
                    name = f"{source}:{member.name}"
                    yield name, self._content(archive.extractfile(member), name)

    def _zip_members(self, content: bytes, source: str) -> Iterator[tuple[str, bytes]]:
        self._bytes -= len(content)
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            for member in archive.infolist():
                if not member.is_dir() and _holds_objects(PurePath(member.filename)):
                    name = f"{source}:{member.filename}"
                    # zipfile does not bound what it decompresses at once by other methods
                    if member.flag_bits & 1 or member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                        raise SnapshotError(f"{name}: it is encrypted or compressed by a rare method; unpack the archive first")
                    yield name, self._content(archive.open(member), name)


def _chunks(file: Any, source: str) -> Iterator[bytes]:
    try:
        yield from compression.chunks(file)
    except compression.Unreadable as error:
        raise SnapshotError(f"{source}: {error}") from None


def _holds_objects(path: PurePath) -> bool:
    """Whether a file may contain objects. Logs do not, nor do hidden files such as the ``._nodes.json`` that macOS adds to archives."""
    is_hidden = any(part.startswith(".") and part != ".." for part in path.parts)
    return not is_hidden and compression.without_suffix(path.name).lower().endswith(SUFFIXES)
