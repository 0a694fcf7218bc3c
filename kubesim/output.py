"""Write output so that a failure keeps what was there before, and the same command can be run again."""

import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import IO

from kubesim.filesystem import FileSystem

STAGING_PREFIX, STAGING_SUFFIX = ".kubesim-", ".tmp"


@contextmanager
def replacing(path: str | Path, *, is_private: bool = False) -> Iterator[IO[bytes]]:
    """Yield a file that takes the place of ``path`` once it is complete and synced.

    A private file is readable only by its owner; another keeps the mode of the file that it replaces. A symbolic link stays one, and
    a pipe or a device is written directly. Raises OSError.
    """
    place = Path(path)
    if place.exists() and not place.is_file():
        with place.open("wb") as special:
            yield special
        return
    place = place.resolve()
    with _staging(place.parent) as staging:
        part = staging / place.name
        part.touch(0o600 if is_private else 0o666)
        mode = stat.S_IMODE((place if place.exists() and not is_private else part).stat().st_mode)  # a new file follows the umask
        with FileSystem().replacing(place, part) as handle, open(handle, "wb", closefd=False) as file:
            os.fchmod(handle, mode)
            yield file


def write_file(path: str | Path, content: bytes) -> None:
    """Replace a file by this content, or leave it as it was. Raises OSError."""
    with replacing(path) as file:
        file.write(content)


@contextmanager
def filling(folder: Path, last: str) -> Iterator[Path]:
    """Yield a place for files that move into ``folder`` when all are complete. The file ``last``, which marks that, moves last."""
    folder.mkdir(parents=True, exist_ok=True)
    with _staging(folder) as staging:
        yield staging
        for path in sorted(staging.iterdir(), key=lambda path: path.name == last):
            path.replace(folder / path.name)


def is_staging(path: Path) -> bool:
    """Whether a path is unfinished output, which a killed process may leave behind."""
    return path.name.startswith(STAGING_PREFIX) and path.name.endswith(STAGING_SUFFIX)


@contextmanager
def _staging(parent: Path) -> Iterator[Path]:
    staging = mkdtemp(STAGING_SUFFIX, STAGING_PREFIX, parent)
    try:
        yield Path(staging)
    finally:
        shutil.rmtree(staging, ignore_errors=True)
