"""The Pods that wait at the Permit extension point, between Reserve and Bind. They stay assumed on their node meanwhile.

A Pod is bound once every plugin that returned ``Wait`` for it has called ``allow``, and fails when one calls ``reject``. The binding cycle,
or a library user, sets the callback ``on_decided`` to be notified of either outcome.

Upstream: pkg/scheduler/framework/runtime/waiting_pods_map.go.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kubesim.scheduler.state.pod_facts import PodInfo


class WaitingPod:
    """An assumed Pod, with its ``row`` in the node table. ``plugins`` maps each plugin that it waits for to that wait's deadline (ns)."""

    __slots__ = ("info", "plugins", "refusal", "row")

    def __init__(self, info: "PodInfo", row: int, plugins: Mapping[str, int]) -> None:
        self.info = info
        self.row = row
        self.plugins = dict(plugins)
        self.refusal: tuple[str, str] | None = None  # (plugin name, message), once it is rejected

    @property
    def deadline_ns(self) -> int:
        """The earliest timeout."""
        return min(self.plugins.values())

    def __repr__(self) -> str:
        return f"<WaitingPod {self.info.key} for {', '.join(self.plugins)}>"


class WaitingPods:
    """The waiting Pods by uid, in the order of their arrival."""

    __slots__ = ("_pods", "on_decided")

    def __init__(self) -> None:
        self._pods: dict[str, WaitingPod] = {}
        self.on_decided: Callable[[WaitingPod], object] = lambda pod: None  # the Pod's ``refusal`` is None if it was allowed

    def __len__(self) -> int:
        return len(self._pods)

    def __iter__(self) -> Iterator[WaitingPod]:
        return iter(list(self._pods.values()))

    def get(self, uid: str) -> WaitingPod | None:
        """The Pod if it waits, or None."""
        return self._pods.get(uid)

    def among(self, uids: Collection[str]) -> list[str]:
        """Return those of ``uids`` that wait. O(the smaller of both sets)."""
        fewer, more = sorted((uids, self._pods), key=len)
        return [uid for uid in fewer if uid in more]

    def add(self, pod: WaitingPod) -> None:
        """Register a waiting Pod."""
        self._pods[pod.info.uid] = pod

    def remove(self, uid: str) -> WaitingPod | None:
        """Remove and return a waiting Pod without calling ``on_decided``; None if it does not wait."""
        return self._pods.pop(uid, None)

    def snapshot(self) -> list[WaitingPod]:
        """Return copies of the waiting Pods, for ``restore``."""
        return [WaitingPod(pod.info, pod.row, pod.plugins) for pod in self._pods.values()]

    def restore(self, snapshot: list[WaitingPod]) -> None:
        """Replace the waiting Pods by those of a snapshot."""
        self._pods = {pod.info.uid: pod for pod in snapshot}

    def allow(self, uid: str, plugin: str) -> None:
        """Record that a plugin allows a Pod. Does nothing if the Pod does not wait for that plugin."""
        pod = self._pods.get(uid)
        if pod is not None and pod.plugins.pop(plugin, None) is not None and not pod.plugins:
            del self._pods[uid]
            self.on_decided(pod)

    def reject(self, uid: str, plugin: str, why: str) -> None:
        """Fail a waiting Pod. It loses its node and is queued again."""
        pod = self._pods.pop(uid, None)
        if pod is not None:
            pod.refusal = (plugin, why)
            self.on_decided(pod)
