"""Which unschedulable Pods an event may help: the plugins' queueing hints.

Upstream: pkg/scheduler/backend/queue (isPodWorthRequeuing).
"""

from collections.abc import Callable, Mapping

from kubesim._core.scheduler.hints import Listeners
from kubesim.scheduler.framework.contract import ClusterEvent, Hint
from kubesim.scheduler.plugins.volumes.claims import OWN_CLAIM_HINTS, claim_keys
from kubesim.scheduler.queue.queued_pod import QueuedPod
from kubesim.scheduler.state.objects import key_of
from kubesim.scheduler.state.pod_facts import DEVICES, PodFacts, PodInfo
from kubesim.scheduler.state.pod_index import GroupKey
from kubesim.types import Object

Hints = Mapping[str, Mapping[ClusterEvent, list[tuple[str, Hint]]]]  # scheduler name -> event -> (plugin, hint)
Group = tuple[PodFacts, tuple[str, ...], GroupKey, str]


class HintGroups(Listeners):
    """Waiting Pods, grouped where no hint can tell them apart: one template, namespace, labels and set of rejecting plugins.

    An event calls each hint once per group, and only for the groups that its plugin rejected; an event of a claim, for those that use it.
    ``hints`` may be a function, which is called when the first is needed.
    """

    groups: dict[Group, dict[str, QueuedPod]]

    def __init__(self, hints: Hints | Callable[[], Hints]) -> None:
        super().__init__(hints, OWN_CLAIM_HINTS, DEVICES)

    def _claims_of(self, info: PodInfo) -> tuple[str, ...]:
        return tuple(claim_keys(info))

    def _key_of_claim(self, claim: Object) -> str:
        return key_of("persistentvolumeclaims", claim)

    def check(self, waiting: list[QueuedPod]) -> None:
        """Verify that exactly these Pods are grouped and can be found. Raises AssertionError."""
        assert {queued for pods in self.groups.values() for queued in pods.values()} == set(waiting)
        topics = {(topic, self.group_of(each)) for each in waiting for topic in self.topics_of(each)}
        assert topics == {(topic, group) for topic, groups in self.listening.items() for group in groups}
