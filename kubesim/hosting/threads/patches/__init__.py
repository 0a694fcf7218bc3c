"""Monkeypatches that make the standard library use virtual time in simulated processes.

The patches are installed while any such process is alive. Threads that belong to no process keep the original behaviour.
"""

import atexit
from collections.abc import Iterator
from contextlib import AbstractContextManager

from kubesim.hosting.threads.patches import (
    cleanup,
    clocks,
    gevent_locks,
    locks,
    randomness,
    real_clusters,
    sockets,
    thread_pools,
    threads,
)
from kubesim.hosting.threads.patches.redirect import Redirects, SharedPatches, patched_attributes

_WAITING_MODULES = (locks, threads, thread_pools, randomness)
_waits = Redirects((each for module in _WAITING_MODULES for each in module.REPLACEMENTS), spares_trace_functions=True)
# These also apply to an expression at a breakpoint, which may send a request or start a subprocess for the process.
_resources = Redirects(each for module in (clocks, sockets, cleanup) for each in module.REPLACEMENTS)


@SharedPatches
def patched() -> Iterator[None]:
    """Keep the patches installed in a block."""
    with (
        clocks.installed(),
        locks.installed(),
        gevent_locks.installed(),
        patched_attributes(threads.CLASSES),
        randomness.installed(),
        cleanup.ports_recorded(),
        real_clusters.installed(),
        sockets.handovers_noted(),
        thread_pools.installed(),
        _waits,
        _resources,
    ):
        yield


atexit.register(patched.remove)  # the patches would fail once interpreter shutdown has cleared their modules


def for_round() -> AbstractContextManager[None]:
    """Return the context of one round of a process, in which the patches hold whatever the test has mocked since the last one."""
    _waits.renew()
    _resources.renew()
    thread_pools.renew()
    return clocks.without_mocks()
