"""How time passes for a program: in step with real time, or on the cluster's virtual clock."""

from typing import Protocol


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
