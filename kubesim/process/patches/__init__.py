"""Changes to the standard library while any process is alive. They act in the threads of processes only."""

import atexit
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from kubesim.process.patches import clocks, leftovers, locks, sockets
from kubesim.process.patches.redirect import SharedPatches, redirected


@contextmanager
def _installed() -> Iterator[None]:
    with clocks.installed(), locks.installed(), redirected([*sockets.REPLACEMENTS, *leftovers.REPLACEMENTS]):
        yield


_shared = SharedPatches(_installed)
atexit.register(_shared.remove)  # the hooks cannot run while the interpreter takes their modules apart


def patched() -> AbstractContextManager[None]:
    """Keep the changes in place. Blocks may overlap in any order."""
    return _shared.use()
