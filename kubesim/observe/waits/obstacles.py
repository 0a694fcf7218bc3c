"""Group pending Pods by their obstacle. Equal Events do not prove equal obstacles: each replica may have its volume in another zone."""

from collections.abc import Callable, Iterable, Sequence
from itertools import groupby
from typing import NamedTuple

from kubesim.api.meta import controller_of, name_of
from kubesim.api.resources import pod_requests
from kubesim.observe.waits.wait import Diagnoser
from kubesim.scheduler.pending import PendingCause, describe, obstacle_key
from kubesim.types import Object

DIAGNOSES_MAX = 100  # each costs O(nodes), and a trace can leave thousands of Pods without an owner pending
DESCRIBED_MAX = 3  # the most obstacles of one workload that a finding describes
RULE_FIELDS = ("nodeSelector", "affinity", "tolerations", "topologySpreadConstraints")


class Obstacle(NamedTuple):
    """Pods that the same causes block, with the diagnosis of one of them."""

    pods: list[Object]
    causes: tuple[PendingCause, ...]


class ObstacleFinder:
    """Diagnoses up to ``DIAGNOSES_MAX`` workloads, and as many further replicas that differ from the first."""

    def __init__(self, diagnose: Diagnoser) -> None:
        self._diagnose = diagnose
        self._workloads_left = DIAGNOSES_MAX
        self._replicas_left = DIAGNOSES_MAX

    def of(self, pods: list[Object]) -> list[Obstacle]:
        """Return the obstacles of the pending Pods of one workload."""
        if not self._workloads_left:
            return [Obstacle(pods, ())]
        self._workloads_left -= 1
        groups = list(_groups_with_equal_needs(pods))
        further_count = min(len(groups) - 1, self._replicas_left)
        self._replicas_left -= further_count
        obstacles = self._diagnose_groups(groups[: 1 + further_count])
        undiagnosed = [pod for group in groups[1 + further_count :] for pod in group]
        if len(obstacles) == 1:  # no difference was seen, so the workload keeps one entry
            obstacles[0].pods.extend(undiagnosed)
        elif undiagnosed:
            obstacles.append(Obstacle(undiagnosed, ()))
        return obstacles

    def _diagnose_groups(self, groups: list[list[Object]]) -> list[Obstacle]:
        """Diagnose one Pod of each group, and merge the groups that have the same blocking causes."""
        by_key: dict[object, Obstacle] = {}
        for group in groups:
            causes = tuple(self._diagnose(_representative(group)))
            obstacle = by_key.setdefault(obstacle_key(causes), Obstacle([], causes))
            obstacle.pods.extend(group)
        return list(by_key.values())


def _representative(pods: list[Object]) -> Object:
    """Return the first Pod, or the newest if their controllers differ: only a new Pod's diagnosis considers its rollout."""
    newest = max(pods, key=lambda pod: pod["metadata"].get("creationTimestamp") or "")
    return pods[0] if controller_of(newest) == controller_of(pods[0]) else newest


def _groups_with_equal_needs(pods: list[Object]) -> Iterable[list[Object]]:
    """Group consecutive Pods that have the same requests, claims and placement rules."""
    # The Event of a DaemonSet's Pod is about its one node, and a row for each node would bury the answer.
    if (controller_of(pods[0]) or {}).get("kind") == "DaemonSet":
        return [pods]
    return (list(run) for _, run in groupby(pods, _needs))


def _needs(pod: Object) -> tuple[object, ...]:
    spec = pod["spec"]
    claims = [name_of(pod) if "ephemeral" in each else each.get("persistentVolumeClaim") for each in spec.get("volumes") or ()]
    return pod_requests(spec), claims, *map(spec.get, RULE_FIELDS)


def describe_obstacles(obstacles: list[Obstacle], word: Callable[[Sequence[PendingCause], str], str] = describe) -> str:
    """Return the diagnoses of one workload, as ``word`` puts them. If there are several, the first few each name a Pod."""
    diagnosed = [each for each in obstacles if each.causes]
    if len(diagnosed) == 1:
        return word(diagnosed[0].causes, "The Pod")
    sentences = [word(each.causes, f"The Pod {name_of(each.pods[0])}") for each in diagnosed[:DESCRIBED_MAX]]
    if len(diagnosed) > DESCRIBED_MAX:
        sentences.append("Further Pods have other obstacles.")
    return " ".join(sentences)
