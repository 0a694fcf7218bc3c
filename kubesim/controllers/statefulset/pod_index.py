"""An incrementally updated index of a StatefulSet's Pods, by ordinal and by state.

A sync applies the Pod changes since the last one, takes counts from list lengths, and visits only ordinals that need action. A Pod event
therefore costs about the same with 5,000 Pods as with five. All lists of ordinals are sorted.
"""

from bisect import bisect_left
from collections.abc import Hashable, Iterable
from typing import Any

from kubesim.api.selectors import from_object
from kubesim.client.owners import controller_uid_of
from kubesim.controllers.common.owned_pods import ready_since_ns
from kubesim.controllers.manager.contract import View
from kubesim.controllers.statefulset.claims import claim_rules
from kubesim.controllers.statefulset.pods import TERMINAL_PHASES, ordinal_in, pod_state_of
from kubesim.kernel.time import SECOND
from kubesim.types import Object, OrderedSet

NEVER = 1 << 63


class PodIndex:
    """A StatefulSet's Pods by ordinal. Pods that are not named ``<set>-<ordinal>`` are left out."""

    __slots__ = (
        "_claim_rules",
        "_selector",
        "_set_name",
        "_uid",
        "by_revision",
        "created",
        "mismatched",
        "needs_repair",
        "ordinals",
        "pods",
        "ready",
        "ready_times",
        "unchecked",
        "unhealthy",
    )

    def __init__(self, stateful_set: Object) -> None:
        self._set_name: str = stateful_set["metadata"]["name"]
        self._uid: str = stateful_set["metadata"]["uid"]
        self._selector = from_object(stateful_set["spec"]["selector"])
        self.mismatched: OrderedSet = {}  # keys of owned Pods that no longer match the (immutable) selector
        self.pods: dict[int, Object] = {}
        self.ordinals: list[int] = []  # of all Pods
        self.unhealthy: list[int] = []  # not running and ready, or terminating
        self.needs_repair: list[int] = []  # terminal, or with a wrong pod-name label: needs action under any podManagementPolicy
        self.ready: list[int] = []  # running and ready, also while being deleted
        self.ready_times: list[tuple[int, int]] = []  # (since when, ordinal) of those; NEVER if the time is missing
        self.unchecked: list[int] = []  # whose PVCs are not known to need nothing; empty without ``volumeClaimTemplates``
        self._claim_rules = claim_rules(stateful_set)
        self.created: int = 0  # number of Pods that have a phase
        self.by_revision: dict[str, list[int]] = {}  # revision name -> its Pods that have a phase and are not terminating

    def update(self, keys: Iterable[str], view: View, has_exact_ordinals: bool = False) -> None:
        """Refresh these Pods from the cache."""
        for key in keys:
            pod = view.get("pods", key)
            if pod is not None and controller_uid_of(pod) != self._uid:
                pod = None  # the StatefulSet no longer owns it
            if pod is None or self._selector.matches(pod["metadata"].get("labels") or {}):
                self.mismatched.pop(key, None)
            else:
                self.mismatched[key] = None
            ordinal = ordinal_in(key.rpartition("/")[2], self._set_name, has_exact_ordinals)
            if ordinal >= 0:
                self._replace(ordinal, pod)

    def _replace(self, ordinal: int, pod: Object | None) -> None:
        """An edit of a list moves all later entries, so only the lists that the Pod enters or leaves are touched."""
        old_pod = self.pods.pop(ordinal, None)
        before, after = self._entries(ordinal, old_pod), self._entries(ordinal, pod)
        for name, (entries, entry) in before.items():
            if name not in after:
                del entries[bisect_left(entries, entry)]
        for name, (entries, entry) in after.items():
            if name not in before:
                position = bisect_left(entries, entry)
                entries[position:position] = (entry,)  # unlike ``insert``, this moves them as one block
        self.created += _is_created(pod) - _is_created(old_pod)
        if pod is None:
            self.set_checked(ordinal)
        else:
            self.pods[ordinal] = pod
            self.set_unchecked(ordinal)

    def follow_spec(self, stateful_set: Object) -> None:
        """Have the PVCs of all Pods checked again if the spec now gives them other owners."""
        rules = claim_rules(stateful_set)
        if rules != self._claim_rules:
            self._claim_rules = rules
            self.unchecked = self.ordinals.copy()

    def set_unchecked(self, ordinal: int) -> None:
        """Note that a Pod or one of its PVCs has changed."""
        position = bisect_left(self.unchecked, ordinal)
        if self._claim_rules and ordinal in self.pods and self.unchecked[position : position + 1] != [ordinal]:
            self.unchecked.insert(position, ordinal)

    def set_checked(self, ordinal: int) -> None:
        """Note that a Pod's PVCs need nothing."""
        position = bisect_left(self.unchecked, ordinal)
        if self.unchecked[position : position + 1] == [ordinal]:
            del self.unchecked[position]

    def available_count(self, min_ready_seconds: int, now_ns: int) -> int:
        """How many Pods have been ready for longer than ``min_ready_seconds``. They are the first in ``ready_times``."""
        return bisect_left(self.ready_times, (now_ns - min_ready_seconds * SECOND,)) if min_ready_seconds else len(self.ready)

    def _entries(self, ordinal: int, pod: Object | None) -> dict[Hashable, tuple[list[Any], Any]]:
        """Return each list that a Pod belongs in, with its entry there, under a name that changes if either does."""
        if pod is None:
            return {}
        state = pod_state_of(pod)
        found: dict[Hashable, tuple[list[Any], Any]] = {"all": (self.ordinals, ordinal)}
        if not state.is_healthy:
            found["unhealthy"] = self.unhealthy, ordinal
        if state.phase in TERMINAL_PHASES or not state.has_identity:
            found["repair"] = self.needs_repair, ordinal
        if state.is_running_and_ready:
            since_ns = ready_since_ns(pod) or NEVER
            found["ready"] = self.ready, ordinal
            found["ready since", since_ns] = self.ready_times, (since_ns, ordinal)
        if state.phase and not state.is_terminating:
            found["revision", state.revision] = self.by_revision.setdefault(state.revision, []), ordinal
        return found


def _is_created(pod: Object | None) -> bool:
    return pod is not None and bool(pod_state_of(pod).phase)
