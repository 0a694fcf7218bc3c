"""The subprocesses of a simulated process: those that still run are killed with it, and those that have ended are released."""

import os
import signal
import sys
from contextlib import suppress
from subprocess import Popen
from typing import Any

from kubesim.hosting.external import procfs


class _Entry:
    """kubesim's only reference to a ``Popen``."""

    def __init__(self, popen: Any) -> None:
        self.popen = popen

    def reference_count(self) -> int:
        """Return the references to the ``Popen``. Only compare this with another entry, since Python versions count differently."""
        return sys.getrefcount(self.popen)

    def has_ended(self) -> bool:
        """Whether the subprocess is known to have ended."""
        # ``poll`` reaps a subprocess, after which ``os.waitpid`` and ``os.getpgid`` fail for it, also in asyncio. So only a ``Popen``
        # that the program has dropped is polled, as Python itself does whenever a subprocess starts.
        only_entry_count = _Entry(object()).reference_count()  # of an object to which nothing else refers
        is_dropped = self.reference_count() == only_entry_count
        if is_dropped:
            self.popen.poll()
        return getattr(self.popen, "returncode", None) is not None


class Children:
    """Holds each ``Popen`` of one process until it has ended. Holding it longer would keep its pipes open.

    Several threads may use this at once, so each loop runs over a copy.
    """

    def __init__(self) -> None:
        self._entries: dict[int, _Entry] = {}  # by the ``id`` of the ``Popen``, oldest first

    def add(self, child: "Popen[Any]") -> None:
        """Hold a subprocess that is about to start, and release the earlier ones that have ended."""
        self._release_ended()
        self._entries[id(child)] = _Entry(child)

    def _release_ended(self) -> None:
        for entry in [*self._entries.values()]:
            if entry.has_ended():
                self.release(entry.popen)

    def release(self, child: "Popen[Any]") -> None:
        """Forget a subprocess that has ended, or could not be started."""
        self._entries.pop(id(child), None)

    def running(self) -> "list[Popen[Any]]":
        """Return the subprocesses that have started, and are not known to have ended."""
        children = [entry.popen for entry in [*self._entries.values()]]
        return [each for each in children if getattr(each, "pid", None) and each.returncode is None]

    def kill(self) -> None:
        """Kill the running subprocesses, the newest first, wait for them, and release them.

        On Linux their descendants are killed too. A kubectl behind a shell would outlive its kubeconfig, and use its default address.
        """
        for child in reversed(self.running()):
            if child.poll() is not None:  # the program may have reaped it with ``os.waitpid``, and another process may have its pid now
                continue
            descendants = _attached_descendants(child.pid)  # first, since the end of a process gives its children another parent
            child.kill()
            for pid in descendants:
                with suppress(ProcessLookupError, PermissionError):
                    os.kill(pid, signal.SIGKILL)
            child.wait()
        self._release_ended()


def _attached_descendants(pid: int) -> list[int]:
    """Return the descendants of a process that are in its session. One in another session has been detached in order to live on."""
    _, *descendants = procfs.descendants(pid)
    attached = []
    for descendant in descendants:
        with suppress(ProcessLookupError, PermissionError):
            if os.getsid(descendant) == os.getsid(pid):
                attached.append(descendant)
    return attached
