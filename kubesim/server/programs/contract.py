"""The interfaces between ``ProcessOperator``, which runs an external operator (the program), and its two clocks.

``RealClock`` lets the cluster's time pass in step with real time, and ``VirtualClock`` makes a Go program use the cluster's time. A turn is
a simulation event in which the cluster's clock is paused, the program gets its watch events, and its requests are served.
"""

from collections.abc import Callable
from typing import Protocol

from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.kernel.loop import Kernel
from kubesim.kernel.wake import Wakeup
from kubesim.server.programs.leases import HeldLeases
from kubesim.server.programs.requests import RequestMiddleware

_DO_NOTHING: Callable[[], object] = bool  # calling ``bool()`` has no effect


class Clock(Protocol):
    """Decides when the cluster's clock may move on, and how far."""

    def seconds(self) -> float:
        """Return the program's monotonic time."""

    def turn(self) -> None:
        """Serve the program until it is idle, and schedule its next turn."""

    def on_change(self, is_external: bool) -> None:
        """Record a change of the cluster. ``is_external`` is true if the user's test or a fault made it."""

    def before_run(self, until_ns: int) -> None:
        """Record that the cluster is about to run, at most until ``until_ns``."""

    def wait(self, until_seconds: float) -> None:
        """Serve the program while its own time passes, at most to ``until_seconds``. The cluster's clock stays paused."""

    def catch_up(self) -> None:
        """Set the program's clock to the cluster's time."""

    def busy_until_ns(self) -> int:
        """The time up to which the cluster has to run before it counts as converged."""

    def caveats(self) -> dict[str, str]:
        """Return a warning for each thing that could not be checked on this clock, keyed by the warning's name."""


class Program(Protocol):
    """The members of ``ProcessOperator`` that a clock uses."""

    name: str
    kernel: Kernel  # the simulation's event loop and clock
    supervisor: Supervisor  # manages all controllers that the user has added
    wakeup: Wakeup  # setting it schedules a turn at the current time
    requests: RequestMiddleware
    leases: HeldLeases
    clock: Clock
    patience_seconds: float  # the user's limit on the real time to wait for the program after a change

    @property
    def is_up(self) -> bool:
        """Whether the program's process is running."""

    @property
    def is_in_webhook(self) -> bool:
        """Whether the apiserver is waiting for a response from one of the program's webhooks."""

    @property
    def process_ids(self) -> frozenset[int]:
        """The ids of the program's process and its descendants, as of the last time that it was idle."""

    def set_timer(self, time_ns: int | None, function: Callable[[], object] = _DO_NOTHING) -> None:
        """Schedule ``function`` in the simulation, and cancel what an earlier call has scheduled. A ``time_ns`` of None only cancels."""

    def serve_for(self, seconds: float) -> None:
        """Serve requests for ``seconds`` of real time, or until the cluster changes."""

    def serve_until_idle(self) -> bool:
        """Serve requests until all threads of the program sleep. Return False if it keeps sending requests, or has exited."""

    def waits_only_for_the_cluster(self) -> bool:
        """Return True only if the program certainly has no timer, and no connection to another server."""

    def on_clock_lost(self) -> None:
        """Handle a process that no longer responds on the clock's socket. If the program is a script, it may start another process."""
