"""What ``explore`` and a cluster need to know of an operator that runs as a process of its own."""

from collections.abc import Callable

from kubesim.api.problems import Problem
from kubesim.cluster.custom.contract import Controller
from kubesim.kernel.time import HOUR


class ExternalProgram(Controller):
    """A program. It may hold ports and files, so only one copy can run at a time, and two runs of it may differ.

    Attributes:
        wall_clock_ns: Reads the program's clock if that is the real one; None if it follows the cluster's.
    """

    is_deterministic = False
    combinations = 2
    wall_clock_ns: Callable[[], int] | None = None

    def listening_ports(self) -> frozenset[int]:
        """The TCP ports on which it listens, or did before a crash."""
        raise NotImplementedError

    def date_warnings(self, now_ns: int) -> list[Problem]:
        """A warning if the cluster's date is not the program's."""
        if self.wall_clock_ns is None or abs(self.wall_clock_ns() - now_ns) < HOUR:
            return []
        return [Problem(self.name, "it runs on the real clock, but the cluster has another date; pass start_time=datetime.now(UTC)")]

    def caveats(self) -> dict[str, str]:
        """What could not be checked so far, by name."""
        raise NotImplementedError
