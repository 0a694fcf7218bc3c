"""The system calls that write files, behind an interface that tests replace with a failing disk; and the one atomic writer."""

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path


def sync(handle: int) -> None:
    """Make a file's data durable. macOS has no fdatasync, and its fsync leaves data in the drive's cache."""
    if hasattr(fcntl, "F_FULLFSYNC"):
        with contextlib.suppress(OSError):  # not every file system supports it
            fcntl.fcntl(handle, fcntl.F_FULLFSYNC)
            return
    getattr(os, "fdatasync", os.fsync)(handle)


class FileSystem:
    """Blocking calls; all raise OSError."""

    def create(self, path: Path) -> int:
        """Create a file, or empty it; its handle."""
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)

    def write(self, handle: int, data: memoryview, offset: int) -> int:
        """Write at an offset; how many bytes it took."""
        return os.pwrite(handle, data, offset)

    def sync(self, handle: int) -> None:
        """Make what was written durable."""
        sync(handle)

    def cut(self, handle: int, size: int) -> None:
        """Make a file shorter."""
        os.ftruncate(handle, size)

    def close(self, handle: int) -> None:
        """Close a file."""
        os.close(handle)

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file over another."""
        os.rename(source, target)

    def delete(self, path: Path) -> None:
        """Delete a file, if it is there."""
        path.unlink(missing_ok=True)

    def sync_dir(self, path: Path) -> None:
        """Make what was created, renamed or deleted in a directory durable."""
        handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fsync(handle)
        finally:
            os.close(handle)

    def write_all(self, handle: int, data: bytes, offset: int = 0) -> None:
        """Write all of it."""
        view = memoryview(data)
        while view:
            count = self.write(handle, view, offset)
            view, offset = view[count:], offset + count

    @contextlib.contextmanager
    def replacing(self, path: Path, part: Path) -> Iterator[int]:
        """Yield the handle of the file ``part``, which takes the place of ``path`` once it is complete and synced."""
        handle = self.create(part)
        try:
            yield handle
            self.sync(handle)
            self.rename(part, path)
        finally:
            self.close(handle)
            self.delete(part)

    def write_whole(self, path: Path, data: bytes) -> None:
        """Write a file of mode 600 so that after a crash it is there whole or not at all."""
        part = Path(f"{path}.{os.getpid()}.part")  # a child of a killed member may still write the same file
        with self.replacing(path, part) as handle:
            self.write_all(handle, data)
        self.sync_dir(path.parent)


Door = FileSystem  # its name in 0.1.0
