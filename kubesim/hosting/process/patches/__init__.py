"""Monkeypatches that make the standard library use virtual time in simulated processes.

The patches are installed while any such process is alive. Threads that belong to no process keep the original behaviour.
"""

import atexit
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from kubesim.hosting.process.patches import cleanup, clocks, locks, randomness, sockets
from kubesim.hosting.process.patches.redirect import Redirects, SharedPatches

_redirects = Redirects(each for module in (clocks, locks, randomness, sockets, cleanup) for each in module.REPLACEMENTS)


@contextmanager
def _installed() -> Iterator[None]:
    with clocks.installed(), locks.installed(), randomness.installed(), cleanup.ports_recorded(), _redirects:
        yield


_shared = SharedPatches(_installed)
atexit.register(_shared.remove)  # the patches would fail once interpreter shutdown has cleared their modules


def patched() -> AbstractContextManager[None]:
    """Return a context manager that keeps the patches installed. Several may be open at once, and may exit in any order."""
    return _shared.use()


def for_round() -> AbstractContextManager[None]:
    """Return the context of one round of a process, in which the patches hold whatever the test has mocked since the last one."""
    _redirects.renew()
    return clocks.without_mocks()
