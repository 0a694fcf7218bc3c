"""Monkeypatches that make the standard library use virtual time in simulated processes.

The patches are installed while any such process is alive. Threads that belong to no process keep the original behaviour.
"""

import atexit
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from kubesim.hosting.process.patches import cleanup, clocks, locks, sockets
from kubesim.hosting.process.patches.redirect import SharedPatches, redirected


@contextmanager
def _installed() -> Iterator[None]:
    with clocks.installed(), locks.installed(), redirected([*sockets.REPLACEMENTS, *cleanup.REPLACEMENTS]):
        yield


_shared = SharedPatches(_installed)
atexit.register(_shared.remove)  # the patches would fail once interpreter shutdown has cleared their modules


def patched() -> AbstractContextManager[None]:
    """Return a context manager that keeps the patches installed. Several may be open at once, and may exit in any order."""
    return _shared.use()
