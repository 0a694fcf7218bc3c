"""Pause the scheduling loop at a popped Pod, so that other code can choose the Pod's node, or set the Pod aside.

A replay does this for a user's policy, and for the limits of a batch queue. The loop pauses once for all Pods of a gang.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from kubesim._core.scheduler.failure import Failure
from kubesim._core.scheduler.waiting import IN_FLIGHT, QueuedPod
from kubesim.scheduler.loop.dry_run import try_with_preemption
from kubesim.scheduler.loop.gang_cycle import GangTrial
from kubesim.scheduler.state import PodInfo

if TYPE_CHECKING:
    from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop


class Pause:
    """The pauses of one scheduling loop. Each ends with ``resume`` or ``park``.

    Attributes:
        pod: The popped Pod at which the loop has paused; None if it has not.
        on_begin: Called after ``pod`` is set. By default it stops the event loop. If it ends the pause, the batch simply goes on.
    """

    def __init__(self, loop: "SchedulingLoop") -> None:
        self._loop = loop
        self.pod: QueuedPod | None = None
        self.on_begin: Callable[[], object] = loop.kernel.stop
        self._is_in_batch = False  # whether ``on_begin`` is running

    def set_enabled(self, is_enabled: bool) -> None:
        """Set whether the loop pauses at each Pod that it pops."""
        self._loop.batches.may_pause = is_enabled

    def begin(self, popped: QueuedPod) -> int:
        """Pause the loop at a Pod. Return the number of ``pods``."""
        self.pod = popped
        count = len(self.pods()) if popped.info.facts.group else 1
        self._loop.batches.pause()
        self._is_in_batch = True
        try:
            self.on_begin()
        finally:
            self._is_in_batch = False
        return count

    def _end(self) -> None:
        self.pod = None
        self._loop.batches.become_ready()

    def pods(self) -> list[PodInfo]:
        """Return the Pod at which the loop has paused, or all Pods of its gang that are in the queue."""
        assert self.pod is not None
        loop = self._loop
        info = self.pod.info
        if not loop.required_gang_size(info):
            return [info]
        members = map(loop.queue.get, loop.engine.gangs.members(info.namespace, info.facts.group))
        return [queued.info for queued in members if queued is not None]

    def _entries(self) -> list[QueuedPod]:
        """Return the queue's entries for ``pods``."""
        assert self.pod is not None
        entries = (self._loop.queue.get(info.uid) for info in self.pods())
        return [queued for queued in entries if queued is not None] or [self.pod]  # it may have been deleted during the pause

    def resume(self, node_names: Sequence[str] | None, is_reserved: bool = False) -> None:
        """End the pause. Bind each of the ``pods`` to its entry in ``node_names``, or with None schedule them as usual.

        The caller must have checked that the Pods fit on those nodes. ``is_reserved`` says that it has also run Reserve for a gang there.
        """
        loop = self._loop
        loop.requeues.raise_if_reached()  # a policy can go from Pod to Pod without any event of the kernel
        popped = self.pod
        assert popped is not None
        if popped.info.facts.group and (required_count := loop.required_gang_size(popped.info)):
            self._resume_gang(popped, required_count, node_names, is_reserved)
        else:
            self._end()
            loop.attempt_alone(popped, None if node_names is None else node_names[0])
        self._go_on()

    def _go_on(self) -> None:
        if not self._is_in_batch:
            self._loop.batches.run()

    def _resume_gang(self, popped: QueuedPod, required_count: int, node_names: Sequence[str] | None, is_reserved: bool) -> None:
        loop = self._loop
        infos = self.pods()
        self._end()
        if node_names is None:
            loop.attempt_gang(popped, required_count)
            return
        bind = loop.bind_reserved if is_reserved else loop.outcomes.bind
        for info, node_name in zip(infos, node_names):
            queued = popped if info.uid == popped.info.uid else loop.queue.take(info.uid)
            if queued is not None:
                bind(queued, node_name)

    def dry_run(self) -> GangTrial:
        """Return the nodes and victims that ``resume(None)`` would choose for the ``pods``. No random number is used up."""
        members = self._entries()
        preempts_as_group = self._loop.preempts_as_group and bool(members[0].info.facts.group)
        return try_with_preemption(self._loop.engine, members, preempts_as_group)

    def park(self, trial: GangTrial) -> None:
        """End the pause, and set the ``pods`` aside until ``unpark``. If they would need victims in ``trial``, report that failure."""
        loop = self._loop
        for queued in self._entries():
            loop.queue.take(queued.info.uid)
            if queued.place == IN_FLIGHT:
                loop.queue.park(queued)
            if not trial.fits_now:
                loop.outcomes.report(queued, Failure(trial.reason().message, trial.rejecting_plugins(), nominated=""))
        self._end()
        self._go_on()

    def unpark(self, uids: Iterable[str]) -> None:
        """Try the Pods again that ``park`` has set aside."""
        self._loop.queue.activate(uids)
        self._loop.wakeup.set()
