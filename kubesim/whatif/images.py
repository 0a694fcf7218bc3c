"""What the Pods of a dump show about their images, for ``whatif.preflight``: which fail, and which no Pod has started yet."""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from kubesim.api.documents import value_at
from kubesim.api.meta import key_of
from kubesim.cluster.cluster import Cluster
from kubesim.kernel.time import SECOND
from kubesim.kubelet.models.contract import CrashLoop, PodBehaviour
from kubesim.kubelet.pod_machine import PULL_ERRORS
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.start_ups import Workload, own_behaviour, workload_key
from kubesim.types import Object
from kubesim.whatif.caveats import list_warnings
from kubesim.whatif.comparison import Comparison
from kubesim.whatif.pods import is_active

ENDLESS_CRASHES = CrashLoop(starts=1 << 30, after_ns=SECOND, code=1)


class Pull(NamedTuple):
    """An image with the credentials for it. With others, a pull that has failed may succeed."""

    image: str
    secrets: frozenset[str]


class FailingImages:
    """Lets new Pods fail on the images on which the Pods of a snapshot fail. The kubelets call it with each Pod and its behaviour.

    A pull fails if it does in the snapshot, and no Pod has got the image. A container crashes if it does in the snapshot, and the Pods of
    its workload that work all have another image. Any other failure may lie with the Pod or its node, and is not inherited.
    """

    def __init__(self, snapshot: Snapshot) -> None:
        self._failed: dict[Pull, str] = {}  # each with a Pod that shows it
        self._pulled: set[Pull] = set()
        crashing = set()
        working = defaultdict(set)
        for pod in filter(is_active, snapshot.all("pods")):
            for container, status in _statuses(pod):
                reason = value_at(status, "state.waiting.reason")
                if reason in PULL_ERRORS:
                    self._failed[_pull(pod, container)] = key_of(pod)
                elif reason is None or status.get("restartCount"):
                    self._pulled.add(_pull(pod, container))
                if status.get("ready"):
                    working[workload_key(pod), container["name"]].add(container["image"])
                elif reason == "CrashLoopBackOff":
                    crashing.add((workload_key(pod), container["name"], container["image"]))
        self._missing = self._failed.keys() - self._pulled
        self._crashing: set[tuple[Workload, str]] = set()
        for workload, name, image in crashing:
            if working[workload, name] and image not in working[workload, name]:
                self._crashing.add((workload, image))

    def install(self, cluster: Cluster) -> None:
        """Apply the failures to the new Pods of a cluster."""
        overrides = cluster.parts.kubelets.behaviour_overrides
        if (self._missing or self._crashing) and self not in overrides:
            overrides.append(self)

    def __call__(self, pod: Object, behaviour: PodBehaviour) -> PodBehaviour:
        """Return the behaviour with the failures of the Pod's images."""
        for container in _containers(pod):
            pull = _pull(pod, container)
            if pull in self._missing:
                behaviour = behaviour.copy()
                own_behaviour(behaviour, container).pull_error = f"the dumped Pod {self._failed[pull]} cannot pull it either"
            elif (workload_key(pod), pull.image) in self._crashing:
                behaviour = behaviour.copy()
                own_behaviour(behaviour, container).crashes = ENDLESS_CRASHES
        return behaviour

    @property
    def warnings(self) -> list[str]:
        """A warning that names the images that fail, if there are any."""
        images = {pull.image for pull in self._missing} | {image for _, image in self._crashing}
        return list_warnings({"no replacement becomes ready with an image that fails in the dump": sorted(images)})

    @property
    def unchecked(self) -> dict[str, str]:
        """A condition for each image that some Pods run and others cannot pull: it may be gone from its registry."""
        effect = "{} cannot pull it, though other Pods run it; fresh nodes are taken to get it"
        return {f"image {pull.image}": effect.format(pod) for pull, pod in self._failed.items() if pull in self._pulled}


def untried_images(comparison: Comparison) -> dict[str, str]:
    """Return a condition for each image that waits in a template that is updated on deletion. The upgrade is the first to start it."""
    conditions = {}
    for name, workload in comparison.workloads.items():
        for owner in workload.owners.values():
            if value_at(owner, "spec.updateStrategy.type") != "OnDelete" or not workload.alive:
                continue
            running = {container["image"] for pod in workload.alive.values() for container in _containers(pod)}
            waiting = {container["image"] for container in _containers(owner["spec"]["template"])} - running
            for image in sorted(waiting):
                conditions[f"image {image}"] = f"no Pod of {name} runs it yet, but their replacements will; it is taken to work"
    return conditions


def _containers(pod: Object) -> list[Object]:
    return [*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"]]


def _statuses(pod: Object) -> Iterator[tuple[Object, Object]]:
    """Yield each container of a Pod that has a status, with that status."""
    by_name = {container["name"]: container for container in _containers(pod)}
    for status in (*pod["status"].get("initContainerStatuses", ()), *pod["status"].get("containerStatuses", ())):
        if status.get("name") in by_name:
            yield by_name[status["name"]], status


def _pull(pod: Object, container: Object) -> Pull:
    secrets = frozenset(each.get("name", "") for each in pod["spec"].get("imagePullSecrets", ()))
    return Pull(container["image"], secrets)
