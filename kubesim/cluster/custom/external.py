"""The base class of a user's operator that runs as a separate OS process against a simulated cluster.

``Cluster`` uses this interface, and so does ``explore``, which reruns a test with different injected faults.
"""

from collections.abc import Callable

from kubesim.api.problems import Problem
from kubesim.cluster.custom.contract import Controller
from kubesim.kernel.time import HOUR


class ExternalProgram(Controller):
    """An external program. It may use ports and files, so only one instance can run at a time. Its runs are not deterministic.

    Attributes:
        wall_clock_ns: Returns the program's time if it runs on the real clock. None if it runs on the cluster's virtual clock.
    """

    is_deterministic = False
    combinations = 2  # how many combinations of faults ``explore`` tries by default
    wall_clock_ns: Callable[[], int] | None = None

    def listening_ports(self) -> frozenset[int]:
        """Return the TCP ports on which the program listens, or listened before it crashed."""
        raise NotImplementedError

    def date_warnings(self, now_ns: int) -> list[Problem]:
        """Return a warning if the program runs on the real clock and the cluster's time differs by an hour or more."""
        if self.wall_clock_ns is None or abs(self.wall_clock_ns() - now_ns) < HOUR:
            return []
        return [Problem(self.name, "it runs on the real clock, but the cluster has another date; pass start_time=datetime.now(UTC)")]

    def caveats(self) -> dict[str, str]:
        """Return the aspects of the program's behaviour that could not be checked so far, as a description by short name."""
        raise NotImplementedError
