"""The data directory in which ``kubesim etcd`` and ``kubesim serve`` persist their state. All calls block.

It contains these files::

    lock                 locked while a process uses the directory
    wal/<number>.wal     segments of the write-ahead log, in the format of kubesim.etcd.wal
    snap/<index>.snap    snapshots: magic, format version, CRC-32 of the payload, payload
"""

import fcntl
import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from kubesim._base.filesystem import FileSystem
from kubesim._core.etcd.entries import crc32

SNAPSHOT_MAGIC = b"KSIMSNAP\x01"
SNAPSHOTS_KEPT = 2
# A process that was just killed, or a child that it forked, may briefly still hold the lock. ``open`` therefore polls for its release.
RELEASE_SECONDS_MAX = 1.0  # the timeout
RELEASE_LOOK_SECONDS = 0.02  # the polling interval
NUMBER_GLOB = "[0-9a-f]" * 16  # the stem of a segment's or a snapshot's file name
# What a crash leaves of an atomic write: the name of one of the servers' files, and the writer's process ID.
HALF_WRITTEN = re.compile(r"([0-9a-f]{16}\.(wal|snap)|(kubesim-etcd|backend-size|kubernetes)\.json)\.\d+\.part")


class BadDataDir(Exception):
    """A data directory that a server cannot start on; the message is for the user."""


class Directory:
    """A data directory, locked by this process between ``open`` and ``close``."""

    def __init__(self, path: Path, files: FileSystem | None = None) -> None:
        self.path = path
        self.files = files or FileSystem()
        self.wal = path / "wal"
        self.snap = path / "snap"
        self._lock: int | None = None

    def open(self) -> None:
        """Create the directories if necessary, take the lock, and delete half-written files. Raises BadDataDir."""
        try:
            for path in (self.path, self.wal, self.snap):
                path.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._lock = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise BadDataDir(f"cannot use the data directory {self.path}: {error.strerror}") from None
        deadline = time.monotonic() + RELEASE_SECONDS_MAX
        while not _try_lock(self._lock):
            if time.monotonic() > deadline:
                self.close()
                raise BadDataDir(f"the data directory {self.path} is in use by another process")
            time.sleep(RELEASE_LOOK_SECONDS)
        for part in (*self.path.glob("*.part"), *self.wal.glob("*.part"), *self.snap.glob("*.part")):
            if HALF_WRITTEN.fullmatch(part.name):  # the user may keep other files here
                self.files.delete(part)

    def close(self) -> None:
        """Release the lock."""
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    def segments(self) -> list[tuple[int, Path]]:
        """Return (number, path) of each log segment, oldest first."""
        return sorted((int(path.stem, 16), path) for path in self.wal.glob(f"{NUMBER_GLOB}.wal"))

    def segment_path(self, number: int) -> Path:
        return self.wal / f"{number:016x}.wal"

    def snapshots(self) -> list[tuple[int, Path]]:
        """Return (index, path) of each snapshot, oldest first."""
        return sorted((int(path.stem, 16), path) for path in self.snap.glob(f"{NUMBER_GLOB}.snap"))

    def snapshot_bytes(self) -> int:
        """Return the size of the newest snapshot, or 0 without one."""
        return max(self.snapshots())[1].stat().st_size if self.snapshots() else 0

    def save_snapshot(self, index: int, data: bytes) -> None:
        """Write a snapshot atomically."""
        with self.writing_snapshot(index) as append:
            append(data)

    @contextmanager
    def writing_snapshot(self, index: int) -> Iterator[Callable[[bytes], None]]:
        """Like ``save_snapshot``, but yield a function that appends a chunk."""
        offset, checksum = len(SNAPSHOT_MAGIC) + 4, 0

        def append(chunk: bytes) -> None:
            nonlocal offset, checksum
            self.files.write_all(handle, chunk, offset)
            offset += len(chunk)
            checksum = crc32(chunk, checksum)

        with self.files.writing_atomically(self.snap / f"{index:016x}.snap") as handle:
            yield append
            self.files.write_all(handle, SNAPSHOT_MAGIC + checksum.to_bytes(4, "big"))

    def read_snapshot(self, path: Path) -> bytes:
        """Return the payload of a snapshot. Raises BadDataDir."""
        data = path.read_bytes()
        magic_size = len(SNAPSHOT_MAGIC)
        magic, checksum, payload = data[:magic_size], data[magic_size : magic_size + 4], data[magic_size + 4 :]
        # The last byte of the magic is the format version.
        if magic[: magic_size - 1] == SNAPSHOT_MAGIC[:-1] and magic[magic_size - 1 :] > SNAPSHOT_MAGIC[-1:]:
            raise BadDataDir(f"the snapshot {path} was written by a newer version")
        if magic != SNAPSHOT_MAGIC or crc32(payload).to_bytes(4, "big") != checksum:
            raise BadDataDir(f"the snapshot {path} is damaged: it does not match its checksum")
        return payload

    def prune(self, first_segment: int) -> None:
        """Delete the segments before ``first_segment``, and all but the newest snapshots."""
        old_segments = [(number, path) for number, path in self.segments() if number < first_segment]
        for _, path in (*old_segments, *self.snapshots()[:-SNAPSHOTS_KEPT]):
            self.files.delete(path)


def _try_lock(handle: int) -> bool:
    """Lock a file; False if another process holds the lock."""
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return False
    return True
