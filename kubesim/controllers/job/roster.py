"""The Pods of a Job as its sync needs them, kept by difference: who is active, and who has ended and is not done with.

A Pod that has ended and lost its finalizer is counted, and nobody looks at it again; so a sync costs what has changed, not what the Job is.
"""

from collections.abc import Iterable, Iterator

from kubesim.api.selectors import from_object
from kubesim.controllers.contract import View
from kubesim.controllers.job.indexes import index_of
from kubesim.controllers.job.pods import is_tracked, phase_of, restarts_of
from kubesim.controllers.owned_pods import ENDED, is_ready
from kubesim.types import Object


class Roster:
    """Pods by key, those that changed last at the end. ``update`` brings it up to date."""

    __slots__ = ("_selector", "active", "active_of_index", "ended", "ready", "restarts", "strangers", "tracked")

    def __init__(self, job: Object) -> None:
        self._selector = from_object(job["spec"]["selector"])
        self.active: dict[str, Object] = {}
        self.active_of_index: dict[int, int] = {}  # index -> its active Pods
        self.ready = 0  # active ones
        self.ended: dict[str, Object] = {}  # or being deleted; without those that are done with
        self.strangers: dict[str, Object] = {}  # not matched by the selector, which cannot change
        self.tracked: dict[str, None] = {}  # uids of Pods with the finalizer
        self.restarts: dict[str, int] = {}  # of the containers of a Pod that runs or waits to, if there were any

    def update(self, keys: Iterable[str], view: View) -> None:
        """Take in the present state of some Pods. O(1) each."""
        for key in keys:
            self._forget(key)
            pod = view.get("pods", key)
            if pod is not None:
                self._note(key, pod)

    def all(self) -> Iterator[Object]:
        """Every Pod that is not done with."""
        yield from self.ended.values()
        yield from self.active.values()

    def _note(self, key: str, pod: Object) -> None:
        metadata, tracked = pod["metadata"], is_tracked(pod)
        if not self._selector.matches(metadata.get("labels") or {}):
            self.strangers[key] = pod
        if tracked:
            self.tracked[metadata["uid"]] = None
        if phase_of(pod) in ENDED:
            if tracked:
                self.ended[key] = pod
            return
        if metadata.get("deletionTimestamp"):
            self.ended[key] = pod
        else:
            self.active[key] = pod
            self._count(pod, 1)
        restarts = restarts_of(pod)
        if restarts and phase_of(pod) in ("Running", "Pending"):
            self.restarts[key] = restarts

    def _forget(self, key: str) -> None:
        pod = self.active.pop(key, None)
        if pod is not None:
            self._count(pod, -1)
        pod = pod or self.ended.pop(key, None)
        if pod is not None:
            self.tracked.pop(pod["metadata"]["uid"], None)
        self.strangers.pop(key, None)
        self.restarts.pop(key, None)

    def _count(self, pod: Object, sign: int) -> None:
        """Count an active Pod, or take it back."""
        self.ready += sign * is_ready(pod)
        index = index_of(pod)
        count = self.active_of_index.get(index, 0) + sign
        if count:
            self.active_of_index[index] = count
        else:
            del self.active_of_index[index]
