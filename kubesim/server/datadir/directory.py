"""A locked data directory and its files. All calls block.

::

    lock                 locked while a process uses the directory
    wal/<number>.wal     log segments, in the format of kubesim.etcd.wal
    snap/<index>.snap    snapshots: magic, format version, CRC-32 of the payload, payload
"""

import fcntl
import os
import time
from pathlib import Path
from zlib import crc32

from kubesim.filesystem import FileSystem

SNAPSHOT_MAGIC = b"KSIMSNAP\x01"
SNAPSHOTS_KEPT = 2
RELEASE_SECONDS_MAX = 1.0  # a child forked just before its parent was killed briefly holds the parent's lock and sockets
RELEASE_LOOK_SECONDS = 0.02
NUMBERED = "[0-9a-f]" * 16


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
        """Create what is missing and take the lock. Raises BadDataDir."""
        try:
            for path in (self.path, self.wal, self.snap):
                path.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._lock = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise BadDataDir(f"cannot use the data directory {self.path}: {error.strerror}") from None
        deadline = time.monotonic() + RELEASE_SECONDS_MAX
        while not _lock(self._lock):
            if time.monotonic() > deadline:
                self.close()
                raise BadDataDir(f"the data directory {self.path} is in use by another process")
            time.sleep(RELEASE_LOOK_SECONDS)
        for part in (*self.path.glob("*.part"), *self.wal.glob("*.part"), *self.snap.glob("*.part")):
            self.files.delete(part)  # half-written by a crash

    def close(self) -> None:
        """Unlock it."""
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    def segments(self) -> list[tuple[int, Path]]:
        """Return the segments of the log, by number."""
        return sorted((int(path.stem, 16), path) for path in self.wal.glob(f"{NUMBERED}.wal"))

    def segment_path(self, number: int) -> Path:
        """Return the path of a segment."""
        return self.wal / f"{number:016x}.wal"

    def snapshots(self) -> list[tuple[int, Path]]:
        """Return the snapshots, by index."""
        return sorted((int(path.stem, 16), path) for path in self.snap.glob(f"{NUMBERED}.snap"))

    def snapshot_bytes(self) -> int:
        """Return the size of the newest snapshot, or 0 without one."""
        return max(self.snapshots())[1].stat().st_size if self.snapshots() else 0

    def save_snapshot(self, index: int, data: bytes) -> None:
        """Write a snapshot atomically."""
        self.files.write_whole(self.snap / f"{index:016x}.snap", SNAPSHOT_MAGIC + crc32(data).to_bytes(4, "big") + data)

    def read_snapshot(self, path: Path) -> bytes:
        """Return the payload of a snapshot. Raises BadDataDir."""
        data = path.read_bytes()
        head = len(SNAPSHOT_MAGIC)
        if data[: head - 1] == SNAPSHOT_MAGIC[:-1] and data[head - 1 : head] > SNAPSHOT_MAGIC[-1:]:
            raise BadDataDir(f"the snapshot {path} was written by a newer version")
        if data[:head] != SNAPSHOT_MAGIC or crc32(data[head + 4 :]).to_bytes(4, "big") != data[head : head + 4]:
            raise BadDataDir(f"the snapshot {path} is damaged: it does not match its checksum")
        return data[head + 4 :]

    def prune(self, first_segment: int) -> None:
        """Delete the segments before ``first_segment``, and all but the newest snapshots."""
        for _, path in (*(each for each in self.segments() if each[0] < first_segment), *self.snapshots()[:-SNAPSHOTS_KEPT]):
            self.files.delete(path)


def _lock(handle: int) -> bool:
    """Lock a file; False if another process holds the lock."""
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return False
    return True
