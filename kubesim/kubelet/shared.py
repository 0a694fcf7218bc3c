"""The state that all simulated kubelets of a cluster share.

That is the configuration, the model of how containers behave, the caches of the ConfigMaps and Secrets that Pods refer to, and the queue of
Pod status updates.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Protocol

from kubesim.api.problems import Problem
from kubesim.client.contract import Link
from kubesim.client.informer import InformerFactory
from kubesim.kernel.loop import PRIORITY_LATE, Kernel
from kubesim.kernel.wake import Wakeup
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.eviction.thresholds import parse_thresholds
from kubesim.kubelet.facts import ObjectRef, ParsedSpecCache
from kubesim.kubelet.interfaces.volumes import MissingObject
from kubesim.kubelet.models.behaviors import Behaviors
from kubesim.kubelet.models.contract import Model, PodBehaviour
from kubesim.kubelet.models.default import DefaultModel
from kubesim.kubelet.rejections import Rejections
from kubesim.kubelet.shell.environment import Objects
from kubesim.kubelet.shell.files import WrittenFiles
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.kubelet.contract import Worker


class Application(Protocol):
    """Code that stands for what runs in the containers of some Pods, such as the jobs of a replayed trace."""

    def started(self, worker: "Worker", index: int, planned_exit: tuple[int, int] | None) -> bool:
        """Handle the start of a container, with its (run time, exit code) by the model. Return True to end the container instead."""

    def exited(self, worker: "Worker") -> None:
        """Handle the exit of a container."""


class SharedState:
    """The base class of ``Kubelets``, with everything that the kubelet of a single node needs from it."""

    nodes: Mapping[str, object]  # the current kubelet of each node
    shutdown_periods: tuple[tuple[int, int], ...]  # (lowest priority, grace period in ns)

    def __init__(self, kernel: Kernel, link: Link, config: KubeletConfig, factory: InformerFactory) -> None:
        self.kernel = kernel  # the simulation's event loop
        self.link = link  # the API client
        self.config = config
        self.model: Model = self.config.model or DefaultModel(kernel.seed)
        self.thresholds = parse_thresholds(config.eviction_hard, config.eviction_soft, config.eviction_soft_grace, config.eviction_reclaim)
        self.factory = factory
        self.rejections = Rejections(kernel)  # detects a controller that creates Pods as fast as a kubelet rejects them
        # When the last scheduled retry of a refused write of a Node is due. The refusal may be permanent, so such retries use background
        # timers. ``run_until_converged`` waits for a few of them.
        self.node_retry_ns = -1
        self.spec_cache = ParsedSpecCache()
        self.image_refs: dict[str, str] = {}  # image name -> the imageID that its containers report
        self.existing_images: tuple[str, ...] = ()  # if there are any, the pull of every other image fails
        self.image_errors: dict[str, str] = {}  # image pattern -> the error of its pulls, while a fault lasts
        self.behaviour_overrides: list[Callable[[Object, PodBehaviour], PodBehaviour]] = []  # installed by faults such as crash-loop
        self.stop_listeners: list[Callable[[str, str], object]] = []  # called with the node and the uid of a Pod that stops a container
        self.resizes_pod_resources = True  # whether Pod-level resources can be resized, and so are reported in a Pod's status
        self.unknown_port_error = 'strconv.Atoi: parsing "{}": invalid syntax'  # for a probe's port name that its container lacks
        self.resizes_preempt = False  # whether the scheduler preempts for a deferred resize
        self.application: Application | None = None
        self.objects: Objects = self  # what containers see of the API; a cluster sets its apiserver here
        self.written = WrittenFiles(self._owner_exists)
        self.on_warning: list[Callable[[Problem], object]] = []
        self._warned: set[tuple[str, ...]] = set()
        self.isolated: set[str] = set()  # nodes that run, but that a partition cuts off from clients
        # These are called with the name of a node that has stopped, booted, been cut off or joined.
        self.reachability_listeners: list[Callable[[str], object]] = []
        # The uids of the Pods that are not ready, whatever the API shows. Only a Pod whose status could not be written at once is entered.
        self.unready_pods: set[str] = set()
        self.readiness_listeners: list[Callable[[str], object]] = []  # called with each uid that enters or leaves that set
        # These are called with a Pod whose simulated behaviour or applied resources have changed, either of which decides its usage.
        self.usage_listeners: list[Callable[[Object], object]] = []
        self._waiters: dict[tuple[str, str], list[Callable[[], None]]] = {}  # (resource, namespace/name) -> what to call on a change
        self._watched: set[str] = set()  # the resources whose informer has been started
        self._pending_writes: list[Callable[[], None]] = []
        self._flush = Wakeup(kernel, self._write_all, priority=PRIORITY_LATE)
        # The custom resources of the kind Behavior (spelled so in the API), which set Pods' behaviour. None until their CRD is established.
        self.behaviors: Behaviors | None = None
        self.stages_run_pods: Callable[[], bool] = lambda: False  # whether kwok's Stage objects, not the kubelets, drive new Pods

    def reachability_changed(self, node: str) -> None:
        """Call the ``reachability_listeners`` with a node's name."""
        for listener in self.reachability_listeners:
            listener(node)

    def usage_changed(self, pod: Object) -> None:
        """Call the ``usage_listeners`` with a Pod."""
        for listener in self.usage_listeners:
            listener(pod)

    def warn_once(self, key: tuple[str, ...], problem: Problem) -> None:
        """Call the ``on_warning`` listeners, unless a problem with this key has been reported."""
        if key not in self._warned:
            self._warned.add(key)
            for listener in self.on_warning:
                listener(problem)

    def _owner_exists(self, uid: str) -> bool:
        owners = (*self.objects.peek_all("persistentvolumeclaims"), *self.objects.peek_all("pods"))
        return any(each["metadata"]["uid"] == uid for each in owners)

    def queue(self, write: Callable[[], None]) -> None:
        """Queue a Pod's status update. ``write`` is called after the ordinary events of the current virtual time."""
        self._pending_writes.append(write)
        self._flush.set()

    def _write_all(self) -> None:
        writes, self._pending_writes = self._pending_writes, []
        for write in writes:
            write()

    # The ConfigMaps and Secrets that Pods refer to

    def caches(self, refs: Iterable[ObjectRef]) -> Mapping[str, Mapping[str, Object]]:
        """Return the informer cache of each resource that ``refs`` mention, by resource. Starts the informer on first use."""
        caches = {}
        for ref in refs:
            if ref.resource not in caches:
                informer = self.factory.informer(ref.resource)
                if ref.resource not in self._watched:
                    self._watched.add(ref.resource)
                    informer.start()
                    informer.add_handler(self._make_handler(ref.resource))
                caches[ref.resource] = informer.objects
        return caches

    def peek(self, resource: str, namespace: str, name: str) -> Object | None:
        """Return a Node, ConfigMap or Secret from a cache that the kubelets have already."""
        is_cached = resource == "nodes" or resource in self._watched
        return self.factory.informer(resource).objects.get(f"{namespace}/{name}" if namespace else name) if is_cached else None

    def peek_all(self, resource: str, namespace: str = "") -> Iterable[Object]:
        """Return nothing: a container's environment lists only Services, which the kubelets do not watch."""
        return ()

    def caches_synced(self, refs: Iterable[ObjectRef]) -> bool:
        """Whether the informer caches for ``refs`` have synced. If not, wait with ``factory.when_synced``."""
        self.caches(refs)
        return all(self.factory.informer(ref.resource).synced for ref in refs)

    def await_object(self, missing: MissingObject, function: Callable[[], None]) -> None:
        """Call ``function`` once when the object that is missing has appeared or changed."""
        self._waiters.setdefault((missing.resource, missing.key), []).append(function)

    def _make_handler(self, resource: str) -> Callable[[Object | None, Object | None], None]:
        def on_object(old: Object | None, new: Object | None) -> None:
            if new is not None:
                metadata = new["metadata"]
                for function in self._waiters.pop((resource, f"{metadata['namespace']}/{metadata['name']}"), ()):
                    function()

        return on_object
