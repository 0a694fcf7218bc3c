"""The last part of a volume's expansion: the file system grows on a node where a Pod uses it, and the claim says what it has.

Upstream: pkg/volume/util/operationexecutor (node_expander.go, operation_generator.go), where it is a part of mounting.
"""

from kubesim.apiserver.requests import update
from kubesim.client.informer import InformerFactory
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MILLISECOND
from kubesim.kubelet.doors.csi_in_use import Agents
from kubesim.types import Object

CLAIMS, VOLUMES = "persistentvolumeclaims", "persistentvolumes"
PENDING, IN_PROGRESS = "NodeResizePending", "NodeResizeInProgress"
CONDITIONS = ("Resizing", "FileSystemResizePending")
GROW_NS = 100 * MILLISECOND


def claim_key(pod: Object, volume: Object) -> str:
    """The claim behind a Pod's volume; one that was made for the Pod is named after both."""
    source = volume.get("persistentVolumeClaim")
    name = source["claimName"] if source else f"{pod['metadata']['name']}-{volume['name']}"
    return f"{pod['metadata']['namespace']}/{name}"


class FileSystems:
    """Who uses which claim where, and the claims that wait for a node."""

    def __init__(self, kernel: Kernel, factory: InformerFactory, agents: Agents) -> None:
        self._kernel = kernel
        self._factory = factory
        self._agents = agents
        self._users: dict[str, dict[str, tuple[Object, str]]] = {}  # claim -> uid of a Pod -> (Pod, node)
        self._busy: set[str] = set()  # never iterated
        self._is_watched = False

    def use(self, pod: Object, volume: Object, node: str) -> None:
        """A Pod has mounted a volume."""
        if "persistentVolumeClaim" not in volume and "ephemeral" not in volume:
            return
        key = claim_key(pod, volume)
        self._users.setdefault(key, {})[pod["metadata"]["uid"]] = pod, node
        if not self._is_watched:
            self._is_watched = True
            self._factory.informer(CLAIMS).add_keyed_handler(self._on_claim)
        else:
            self._look(key)

    def leave(self, pod: Object) -> None:
        """A Pod is gone."""
        for volume in pod["spec"].get("volumes") or ():
            if "persistentVolumeClaim" in volume or "ephemeral" in volume:
                self._users.get(claim_key(pod, volume), {}).pop(pod["metadata"]["uid"], None)

    def _on_claim(self, key: str, old: Object | None, new: Object | None) -> None:
        if new is None:
            self._users.pop(key, None)
        else:
            self._look(key)

    def _look(self, key: str) -> None:
        """Begin to grow the file system of a claim that waits for it, on the node of its first user."""
        claim, users = self._factory.informer(CLAIMS).objects.get(key), self._users.get(key)
        if claim is None or not users or _step(claim) not in (PENDING, IN_PROGRESS) or key in self._busy:
            return
        self._busy.add(key)
        pod, node = next(iter(users.values()))
        status = {**claim["status"], "allocatedResourceStatuses": {"storage": IN_PROGRESS}}
        self._factory.link.send(update(CLAIMS, {**claim, "status": status}, "status"))
        self._kernel.after(GROW_NS, self._grown, key, pod, node)

    def _grown(self, key: str, pod: Object, node: str) -> None:
        self._busy.discard(key)
        claim = self._factory.informer(CLAIMS).objects.get(key)
        volume = None if claim is None else self._factory.informer(VOLUMES).objects.get(claim["spec"]["volumeName"])
        if claim is None or volume is None or _step(claim) not in (PENDING, IN_PROGRESS):
            return
        status = {name: value for name, value in claim["status"].items() if name not in ("allocatedResourceStatuses", "conditions")}
        others = [each for each in claim["status"].get("conditions") or () if each["type"] not in CONDITIONS]
        status |= {"capacity": volume["spec"]["capacity"], **({"conditions": others} if others else {})}
        text = f'MountVolume.NodeExpandVolume succeeded for volume "{volume["metadata"]["name"]}" {node}'
        agent = self._agents(node)
        if agent is None or not agent.alive:
            return  # the next Pod that mounts it does it again
        for regarding in (pod, claim):
            agent.recorder.event(regarding, "Normal", "FileSystemResizeSuccessful", text)
        self._factory.link.send(update(CLAIMS, {**claim, "status": status}, "status"))  # after a conflict the informer brings it back


def _step(claim: Object) -> str:
    step: str = ((claim.get("status") or {}).get("allocatedResourceStatuses") or {}).get("storage", "")
    return step
