"""One wait for a condition, in ``Cluster.run_until`` or ``Embedded.wait_for``."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, NamedTuple, Protocol

from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.cluster.programs.supervisor import Supervisor
from kubesim.cluster.reports.inspection import timeout_causes
from kubesim.cluster.waiting import polling
from kubesim.cluster.waiting.catch_up import BRIEF_STATE_ADVICE, CatchUp
from kubesim.cluster.waiting.conditions import StateCondition, checked_predicate
from kubesim.drive import virtual
from kubesim.kernel.durations import Duration, duration_ns
from kubesim.kernel.time import format_duration
from kubesim.observe.waits import Wait


class AwaitedCluster(Protocol):
    """What a wait reads of a ``Cluster``."""

    parts: ControlPlane
    supervisor: Supervisor

    def waits(self) -> list[Wait]:
        """Return the objects that do not run, each with its cause."""


class WaitFailure(NamedTuple):
    """The arguments of ``NotConverged``."""

    message: str
    waiting: list[Wait]
    advice: str = ""


class ConditionWait:
    """A condition, and whether the controllers react before its first check. ``option`` is the user's keyword ``catch_up``.

    Raises ValueError or TypeError for an invalid condition or option.
    """

    def __init__(self, cluster: AwaitedCluster, condition: str | Callable[[Any], object], catch_up: CatchUp, option: bool | None) -> None:
        self.condition = condition
        self.holds: Callable[[], object]
        if isinstance(condition, str):
            self.holds = StateCondition(condition, cluster.parts.apiserver, cluster.parts)
        else:
            self.holds = partial(checked_predicate(condition), cluster)
        self.catches_up = catch_up.is_needed(self.holds, option)
        self._cluster = cluster
        self._catch_up = catch_up
        self._is_timeout_strict = option is None

    def catch_up_steps(self, timeout_ns: int | None) -> Iterator[tuple[int, bool]]:
        """Yield each time up to which the cluster must run while the controllers react, and whether the condition must hold then."""
        strict_timeout_ns = timeout_ns if self._is_timeout_strict else None
        for step_end_ns in self._catch_up.steps(lambda: self._cluster.supervisor.is_idle, strict_timeout_ns):
            yield step_end_ns, step_end_ns == strict_timeout_ns

    def run(
        self,
        drive: Callable[..., str],
        progress: Callable[[], object] | None,
        until_ns: int,
        interval_ns: int | None,
        clock_reads: Callable[[], int],
    ) -> bool:
        """Run the cluster with ``drive`` until the condition holds or the time is ``until_ns``; return whether it became true."""
        plane = self._cluster.parts
        start_ns = plane.kernel.now_ns

        def run_cluster(deadline_ns: int, should_stop: Callable[[], bool]) -> bool:
            if progress is not None:
                progress()
            return drive(deadline_ns, progress, predicate=should_stop) == virtual.STOPPED

        timeout_ns = until_ns if interval_ns is None else None
        if self.catches_up and self._let_controllers_react(partial(drive, progress=progress), timeout_ns):
            return False
        if interval_ns is not None:
            return polling.run_at_intervals(plane, run_cluster, self.holds, start_ns, interval_ns, until_ns)
        reads = None if isinstance(self.condition, str) else clock_reads  # a condition string reads only stored objects
        return polling.run_until(plane, run_cluster, self.holds, max(until_ns, plane.kernel.now_ns), reads)

    def _let_controllers_react(self, run_to: Callable[[int], object], timeout_ns: int | None) -> bool:
        """Run the steps of ``CatchUp``. Return True if they reached the time ``timeout_ns`` and the condition was false then."""
        self._catch_up.forget_writes()
        is_late = False
        for step_end_ns, must_hold in self.catch_up_steps(timeout_ns):
            run_to(step_end_ns)
            if must_hold:
                is_late = not self.holds()
        return is_late

    def failure(self, timeout: Duration, limits: str) -> WaitFailure:
        """Return why the condition does not hold. ``limits`` is text to append to the first line, such as how often it was checked."""
        cluster = self._cluster
        is_string = isinstance(self.condition, str)
        what = str(self.condition) if is_string else "the condition"
        hint = StateCondition(what, cluster.parts.apiserver, cluster.parts).hint() if is_string else ""
        message = f"{not_reached(what, timeout)}{limits}{cluster.supervisor.errors()}{hint}"
        return WaitFailure(message, timeout_causes(cluster.parts, cluster.waits()), BRIEF_STATE_ADVICE if self.catches_up else "")


def not_reached(what: str, timeout: Duration) -> str:
    """Return the start of the message for a wait whose timeout has passed."""
    span = format_duration(duration_ns("timeout", timeout))
    return f"{what} was not reached within {span} of virtual time"
