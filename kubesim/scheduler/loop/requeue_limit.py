"""Detect a scheduler that keeps itself busy at one instant.

One event of the kernel makes hundreds of attempts, so the kernel's own limit (kernel/standstill.py) would take hours to reach. Without a
change in the cluster, only three things bring a Pod back at once: a plugin activates it, the binding of another Pod fails, or it has an
error while the back-off is 0.
"""

from collections.abc import Sized

from kubesim._core.scheduler.outcomes import Outcomes
from kubesim.errors import Standstill
from kubesim.kernel.loop import PRIORITY_EARLY, Kernel

REQUEUES_MIN, REQUEUES_PER_POD = 1000, 20


class RequeueLimit:
    """Counts those causes since time has last passed, the cluster has changed, or a Pod was bound.

    Attributes:
        is_half_used: Whether so many attempts were futile that refused Pods should stop waking each other. It lasts until the cluster
            changes or a Pod is bound, since otherwise each periodic retry would repeat all those attempts.
    """

    def __init__(self, kernel: Kernel, queue: Sized, outcomes: Outcomes) -> None:
        self._kernel, self._queue, self._outcomes = kernel, queue, outcomes
        self._progress = (0, 0)
        self._count = 0
        self.is_half_used = False
        self._futile_work = ""  # for the message of a Standstill that has yet to be raised

    def reset(self) -> None:
        """Handle a change in the cluster."""
        self._count = 0
        self.is_half_used = False

    def count(self, cause: str) -> None:
        """Count one cause. At the limit, end the run with Standstill after this event, since raising here would lose a Pod."""
        progress = (self._kernel.now_ns, self._outcomes.scheduled_count)
        if progress[1] != self._progress[1]:
            self.reset()
        if progress != self._progress:
            self._progress, self._count = progress, 0
        self._count += 1
        limit = REQUEUES_MIN + REQUEUES_PER_POD * len(self._queue)
        self.is_half_used |= 2 * self._count > limit
        if self._count > limit and not self._futile_work:
            self._futile_work = f"has requeued its Pods {self._count:,} times and bound none ({cause})"
            self._kernel.after(0, self.raise_if_reached, priority=PRIORITY_EARLY)

    def raise_if_reached(self) -> None:
        """Raise Standstill once after the limit was reached."""
        if work := self._futile_work:
            self._futile_work = ""
            self.reset()
            raise Standstill.of("kube-scheduler", work)
