"""Which unschedulable Pods an event may help: the plugins' queueing hints.

Upstream: pkg/scheduler/backend/queue (isPodWorthRequeuing).
"""

from collections.abc import Iterable, Mapping
from typing import Any

from kubesim.scheduler.contract import ClusterEvent, Hint
from kubesim.scheduler.objects import key_of
from kubesim.scheduler.pod_facts import DEVICES, PodFacts, PodInfo
from kubesim.scheduler.pod_index import GroupKey
from kubesim.scheduler.queued_pod import QueuedPod
from kubesim.scheduler.volumes import OWN_CLAIM_HINTS, claim_keys

Hints = Mapping[str, Mapping[ClusterEvent, list[tuple[str, Hint]]]]  # scheduler name -> event -> (plugin, hint)
Group = tuple[PodFacts, tuple[str, ...], GroupKey, str]
Event = tuple[ClusterEvent, Any, Any]


class HintGroups:
    """Waiting Pods, grouped where no hint can tell them apart: one template, namespace, labels and set of rejecting plugins.

    An event calls each hint once per group, and only for the groups that its plugin rejected; an event of a claim, for those that use it.
    """

    def __init__(self, hints: Hints) -> None:
        self._hints = hints
        self.events = {event for events in hints.values() for event in events}  # for membership only
        self._groups: dict[Group, dict[str, QueuedPod]] = {}
        self._listening: dict[str, dict[Group, None]] = {}  # by ``_topics_of``

    def add(self, queued: QueuedPod) -> None:
        """A Pod begins to wait. Its ``info`` and ``plugins`` must not change until it is removed."""
        group = _group_of(queued.info, queued.plugins)
        if group not in self._groups:
            for topic in _topics_of(queued.info, queued.plugins):
                self._listening.setdefault(topic, {})[group] = None
        self._groups.setdefault(group, {})[queued.info.uid] = queued

    def remove(self, queued: QueuedPod) -> None:
        """A Pod stops waiting."""
        group = _group_of(queued.info, queued.plugins)
        pods = self._groups[group]
        del pods[queued.info.uid]
        if not pods:
            del self._groups[group]
            for topic in _topics_of(queued.info, queued.plugins):
                del self._listening[topic][group]
                if not self._listening[topic]:
                    del self._listening[topic]

    def helped_by(self, happened: Event) -> list[QueuedPod]:
        """The Pods that an event may make schedulable. O(groups asked + these Pods)."""
        event, _, new = happened
        asked: dict[Group, None] = {}
        for hints in self._hints.values() if self._groups else ():
            for plugin, hint in hints.get(event, ()):
                asked.update(self._listening.get(key_of("persistentvolumeclaims", new) if hint in OWN_CLAIM_HINTS else plugin, ()))
        groups = [self._groups[group].values() for group in asked]
        return [queued for pods in groups if self.may_help(next(iter(pods)), happened) for queued in pods]

    def may_help(self, queued: QueuedPod, event: Event) -> bool:
        """Whether a plugin that rejected the Pod says that the event may help."""
        hints = self._hints.get(queued.info.facts.scheduler_name, {}).get(event[0], ())
        return any(plugin in queued.plugins and hint(queued.info, event[1], event[2]) for plugin, hint in hints)

    def check(self, waiting: list[QueuedPod]) -> None:
        """Verify that exactly these Pods are grouped and can be found. Raises AssertionError."""
        assert {queued for pods in self._groups.values() for queued in pods.values()} == set(waiting)
        topics = {(topic, _group_of(each.info, each.plugins)) for each in waiting for topic in _topics_of(each.info, each.plugins)}
        assert topics == {(topic, group) for topic, groups in self._listening.items() for group in groups}


def _topics_of(info: PodInfo, plugins: tuple[str, ...]) -> Iterable[str]:
    """What a waiting Pod is found by: the plugins that rejected it, and the keys of its claims."""
    return dict.fromkeys((*plugins, *(claim_keys(info) if info.facts.has_claims else ())))


def _group_of(info: PodInfo, plugins: tuple[str, ...]) -> Group:
    """Claims that are made for a Pod bear its name: such a Pod is a group of its own."""
    return info.facts, plugins, info.group_key(), info.uid if info.facts.has_claims or info.facts.features & DEVICES else ""
