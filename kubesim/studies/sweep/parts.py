"""Give a worker each large *part* of a study once, and not with every task. A part is the memory of an array, or a long pickle.

For workers on this machine, the parts are in one file. It has no name, so nothing is left of it if the study is killed. A worker inherits
its descriptor, and a run maps it copy-on-write. So a run pays only for the pages that it uses, and cannot change another run's.
"""

import ctypes
import mmap
import os
import weakref
from collections.abc import Callable
from ctypes import c_int, c_int64, c_size_t, c_void_p
from multiprocessing.reduction import DupFd
from typing import IO, Any, NamedTuple

ALIGNMENT_BYTES = 64

# ``mmap.mmap`` holds a descriptor for each mapping. A process would run out of them while earlier runs wait for the garbage collector.
_libc = ctypes.CDLL(None, use_errno=True)
_mmap = ctypes.CFUNCTYPE(c_void_p, c_void_p, c_size_t, c_int, c_int, c_int, c_int64, use_errno=True)(("mmap", _libc))
_munmap = ctypes.CFUNCTYPE(c_int, c_void_p, c_size_t)(("munmap", _libc))
_MAP_FAILED = c_void_p(-1).value


class Place(NamedTuple):
    """Where a part is in a ``PartFile``."""

    descriptor: int
    start: int
    size: int


Part = Place | bytes  # in a task for Dask, it is a future of the bytes
Share = Callable[[memoryview], Part]  # makes a part available to the workers


class PartFile:
    """The parts of a study for the workers on this machine. A new process that gets it as an argument inherits the file."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._size = 0

    def __reduce__(self) -> tuple[Any, ...]:
        # While a process is being started, ``DupFd`` marks a descriptor for it to inherit, under the same number.
        DupFd(self._file.fileno())
        return int, (self._file.fileno(),)

    def add(self, memory: memoryview) -> Part:
        """Write a part, and return its place. If the disk has no room for it, return its bytes, which then go with each task."""
        descriptor = self._file.fileno()
        start = self._size + -self._size % ALIGNMENT_BYTES
        written = 0
        try:
            while written < len(memory):
                written += os.pwrite(descriptor, memory[written:], start + written)
        except OSError:
            os.ftruncate(descriptor, self._size)  # the runs may need the remaining room
            return memory.tobytes()
        self._size = start + written
        return Place(descriptor, start, written)


def own_copy(part: Part) -> memoryview:
    """Return memory with the content of a part, which the caller may change."""
    if not isinstance(part, Place):
        return memoryview(bytearray(part))
    skipped = part.start % mmap.PAGESIZE  # a mapping must begin at a page
    size = skipped + part.size
    address = _mmap(None, size, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_PRIVATE, part.descriptor, part.start - skipped)
    if address == _MAP_FAILED:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    pages = (ctypes.c_char * size).from_address(address)
    weakref.finalize(pages, _munmap, address, size).atexit = False
    return memoryview(pages).cast("B")[skipped:]
