"""How time passes for a program: in step with real time, or on the cluster's virtual clock."""

from collections.abc import Callable
from typing import Protocol

from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.kernel.loop import Kernel
from kubesim.kernel.wake import Wakeup
from kubesim.server.programs.leases import HeldLeases
from kubesim.server.programs.requests import Requests


class Clock(Protocol):
    """Decides when the cluster's clock may move on, and how far."""

    def seconds(self) -> float:
        """The program's monotonic time."""

    def turn(self) -> None:
        """Let the program react to what has happened, and plan its next turn."""

    def on_change(self, is_outside: bool) -> None:
        """Note a change of the cluster. ``is_outside`` if the user or a fault made it."""

    def before_run(self, until_ns: int) -> None:
        """Note that the cluster is about to run until a time."""

    def wait(self, until_seconds: float) -> None:
        """Let some of the program's time pass, and serve it, while the cluster's clock is paused."""

    def catch_up(self) -> None:
        """Give the program the cluster's time."""

    def busy_until_ns(self) -> int:
        """The time up to which the cluster has to run before it counts as converged."""

    def caveats(self) -> dict[str, str]:
        """What could not be checked on this clock, by name."""


class Program(Protocol):
    """What a clock uses of ``ProcessOperator``."""

    name: str
    kernel: Kernel
    supervisor: Supervisor
    wakeup: Wakeup
    requests: Requests
    leases: HeldLeases
    clock: Clock
    real_patience: float

    @property
    def is_up(self) -> bool:
        """Whether its process runs."""

    @property
    def is_in_webhook(self) -> bool:
        """Whether a call of one of its webhooks waits for the response."""

    @property
    def process_ids(self) -> frozenset[int]:
        """Its processes, as of the last time that it was idle."""

    def set_timer(self, time_ns: int | None, function: Callable[[], object] = bool) -> None:
        """Replace its one background timer in the cluster."""

    def serve_for(self, seconds: float) -> None:
        """Answer what arrives within so many real seconds, or until the cluster changes."""

    def serve_until_idle(self) -> bool:
        """Answer requests until all its threads sleep. False if it goes on asking, or has ended."""

    def waits_only_for_the_cluster(self) -> bool:
        """Whether it is certain that it has no timer, and no connection to another server."""

    def on_clock_lost(self) -> None:
        """The process that had the virtual clock has ended, or hangs. A script may still start another."""
