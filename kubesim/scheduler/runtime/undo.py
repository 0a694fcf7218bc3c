"""The undo records behind the scheduler's ``Trial``: a dry run that changes the scheduler's state and then rolls it back.

Before a Pod, a reservation or another object changes, ``UndoRecorder`` appends the calls that restore it to the node table's undo log. A
rollback makes those calls in reverse order. A ``PodInfo`` is the scheduler's record of a Pod, and its ``facts`` are the parsed spec.
"""

from collections.abc import Mapping
from typing import NamedTuple

from kubesim._core.scheduler.cache import Cache
from kubesim._core.scheduler.nominator import Nominator
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.state import Gangs, Objects, PodInfo, key_of
from kubesim.types import Object


class _Placement(NamedTuple):
    """The saved state of a Pod that is on a node. ``row`` is the node's index in the node table."""

    info: PodInfo
    obj: Object
    node_name: str
    row: int
    gpus: tuple[tuple[int, ...], int] | None  # (indexes of its GPUs, thousandths that it takes of each)
    is_assumed: bool


class UndoRecorder:
    """Writes undo entries for one engine. Each ``save_*`` method is called before the change, and only while a trial is open."""

    def __init__(self, cache: Cache, objects: Objects, nominator: Nominator, gangs: Gangs, frameworks: Mapping[str, Framework]) -> None:
        self._cache = cache
        self._table = cache.table
        self._log = cache.table.undo_log
        self._objects = objects
        self._nominator = nominator
        self._gangs = gangs
        self._frameworks = frameworks
        self._reserved: dict[str, PodInfo] = {}  # by uid: the Pods that went through Reserve in the open trials
        self.remembers_reservations = False  # whether those of kept trials stay in ``_reserved``, instead of counting as bound

    def keep_all(self) -> None:
        """Make all recorded changes permanent."""
        self._log.keep_all()
        if not self.remembers_reservations:
            self._reserved.clear()

    def save_object(self, resource: str, obj: Object) -> None:
        """Record the currently stored state of the object with the same key."""
        old = self._objects.get(resource, key_of(resource, obj))
        if old is None:
            self._log.record(self._objects.remove, resource, obj)
        else:
            self._log.record(self._objects.set, resource, old)

    def save_pod(self, pod: PodInfo) -> None:
        """Record the current node, nomination and gang membership of the Pod with the same uid."""
        if pod.facts.group:
            self._log.record(self._gangs.restore, pod, self._gangs.membership(pod))
        self._log.record(self._restore_nomination, pod.uid, self._nominator.nomination(pod.uid))
        cached = self._cache.get(pod.uid)
        if cached is not None:
            self._table.save_pods(cached.row)  # records the order of the node's Pods
            is_assumed = self._cache.is_assumed(pod.uid)
            self._log.record(self._restore_placement, _Placement(cached, cached.obj, cached.node_name, cached.row, cached.gpus, is_assumed))
        self._log.record(self._remove_from_cache, pod.uid)  # recorded last, so a rollback removes the Pod before it restores the above

    def _restore_nomination(self, uid: str, nomination: tuple[PodInfo, str] | None) -> None:
        if nomination is None:
            self._nominator.remove(uid)
        elif nomination != self._nominator.nomination(uid):
            self._nominator.add(*nomination)

    def _remove_from_cache(self, uid: str) -> None:
        cached = self._cache.get(uid)
        if cached is not None and self._cache.is_assumed(uid):
            self._cache.forget(cached)
        else:
            self._cache.remove(uid)

    def _restore_placement(self, saved: _Placement) -> None:
        info = saved.info
        info.obj = saved.obj
        info.node_name = saved.node_name
        info.gpus = saved.gpus
        self._table.reclaim(saved.row, saved.node_name)  # if the node's row was freed meanwhile, give it the same row again
        if saved.is_assumed:
            self._cache.assume(info, saved.node_name)
        else:
            self._cache.add(info)

    # ---- Reserve -------------------------------------------------------------------------------------------------------------

    def after_reserve(self, pod: PodInfo) -> None:
        """Record that a Pod was assumed and has passed Reserve."""
        framework = self._frameworks[pod.facts.scheduler_name]
        if framework.has_post_selection_plugins(pod):  # some plugin acts on the Pod at Reserve, Permit or PreBind
            self._reserved[pod.uid] = pod
            self._log.record(self._unreserve, pod)

    def release(self, uid: str) -> None:
        """Run Unreserve for a Pod that is about to be removed, if it was reserved in an open trial.

        A Pod that was reserved before the trial is treated as bound, so nothing is run for it.
        """
        pod = self._reserved.get(uid)
        if pod is not None:
            self._log.record(self._reserve_again, pod, pod.gpus)
            self._unreserve(pod)

    def _unreserve(self, pod: PodInfo) -> None:
        del self._reserved[pod.uid]
        self._frameworks[pod.facts.scheduler_name].run_unreserve(pod, pod.row)

    def _reserve_again(self, pod: PodInfo, gpus: tuple[tuple[int, ...], int] | None) -> None:
        self._reserved[pod.uid] = pod
        reserve_again(self._frameworks[pod.facts.scheduler_name], pod, gpus)


def reserve_again(framework: Framework, pod: PodInfo, gpus: tuple[tuple[int, ...], int] | None) -> None:
    """Repeat Reserve for a Pod that is on its node, and give it the GPUs that it had, which Reserve might not choose now."""
    framework.repeat_reserve(pod)
    if pod.gpus != gpus:
        table, row = framework.table, pod.row
        # Take the Pod off the node to free the GPUs that Reserve chose. Then restore the node's Pods in their original order.
        pods_on_node = dict(table.pods[row])
        table.remove_pod(pod)
        pod.gpus = gpus
        table.restore_pods(row, pod.node_name, pods_on_node)
