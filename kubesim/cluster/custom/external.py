"""The interface of an operator that runs as a separate OS process. ``Cluster`` and the fault explorer (``explore``) use it."""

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
    combinations = 2
    wall_clock_ns: Callable[[], int] | None = None

    def listening_ports(self) -> frozenset[int]:
        """The TCP ports on which it listens, or did before a crash."""
        raise NotImplementedError

    def date_warnings(self, now_ns: int) -> list[Problem]:
        """Return a warning if the program runs on the real clock and the cluster's time differs by an hour or more."""
        if self.wall_clock_ns is None or abs(self.wall_clock_ns() - now_ns) < HOUR:
            return []
        return [Problem(self.name, "it runs on the real clock, but the cluster has another date; pass start_time=datetime.now(UTC)")]

    def caveats(self) -> dict[str, str]:
        """Return a description of each aspect that could not be checked so far, keyed by a short name."""
        raise NotImplementedError
