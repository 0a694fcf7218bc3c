"""What all kubelets of a cluster share: configuration, the model, caches of referenced objects, and the status queue."""

from collections.abc import Callable, Iterable, Mapping

from kubesim.client.contract import Link
from kubesim.client.informer import InformerFactory
from kubesim.kernel.loop import PRIORITY_LATE, Kernel
from kubesim.kernel.wake import Wakeup
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.eviction.thresholds import parse_thresholds
from kubesim.kubelet.facts import FactsCache, Need
from kubesim.kubelet.interfaces.volumes import Missing
from kubesim.kubelet.models.behaviors import Behaviors
from kubesim.kubelet.models.contract import Model, PodBehaviour
from kubesim.kubelet.models.default import DefaultModel
from kubesim.kubelet.rejections import Rejections
from kubesim.types import Object


class Shared:
    """The part of ``Kubelets`` that a single node uses."""

    nodes: Mapping[str, object]  # the current kubelet of each node
    shutdown_periods: tuple[tuple[int, int], ...]  # (lowest priority, grace period in ns)

    def __init__(self, kernel: Kernel, link: Link, config: KubeletConfig, factory: InformerFactory) -> None:
        self.kernel = kernel
        self.link = link
        self.config = config
        self.model: Model = self.config.model or DefaultModel(kernel.seed)
        limits = (config.eviction_hard, config.eviction_soft, config.eviction_soft_grace, config.eviction_reclaim)
        self.thresholds = parse_thresholds(*limits)
        self.factory = factory
        self.rejections = Rejections(kernel)
        self.facts = FactsCache()
        self.image_refs: dict[str, str] = {}
        self.image_errors: dict[str, str] = {}  # image pattern -> the error of its pulls, while a fault lasts
        self.tampers: list[Callable[[Object, PodBehaviour], PodBehaviour]] = []  # faults that change how containers behave
        self.isolated: set[str] = set()  # nodes that run, but that a partition cuts off from clients
        self.on_reachability: list[Callable[[str], object]] = []  # called with a node that has stopped, booted, been cut off or joined
        self.on_usage: list[Callable[[Object], object]] = []  # called with a Pod whose behaviour has changed
        self._awaited: dict[tuple[str, str], list[Callable[[], None]]] = {}
        self._watched: set[str] = set()
        self._changed: list[Callable[[], None]] = []
        self._flush = Wakeup(kernel, self._write_all, priority=PRIORITY_LATE)
        self.behaviors: Behaviors | None = None  # once the kind is served
        self.is_staged: Callable[[], bool] = lambda: False  # whether kwok Stages run new Pods instead of the kubelets

    def reachability_changed(self, node: str) -> None:
        """Notify ``on_reachability``."""
        for listener in self.on_reachability:
            listener(node)

    def queue(self, write: Callable[[], None]) -> None:
        """Have a Pod's status written at the end of this instant."""
        self._changed.append(write)
        self._flush.set()

    def _write_all(self) -> None:
        changed, self._changed = self._changed, []
        for write in changed:
            write()

    # The ConfigMaps and Secrets that Pods refer to

    def caches(self, needs: Iterable[Need]) -> Mapping[str, Mapping[str, Object]]:
        """The cached objects by key, for each resource in ``needs``. A resource is watched from its first use on."""
        caches = {}
        for need in needs:
            if need.resource not in caches:
                informer = self.factory.informer(need.resource)
                if need.resource not in self._watched:
                    self._watched.add(need.resource)
                    informer.start()
                    informer.add_handler(self._make_handler(need.resource))
                caches[need.resource] = informer.objects
        return caches

    def knows(self, needs: Iterable[Need]) -> bool:
        """Whether the caches for ``needs`` have synced. If not, wait with ``factory.when_synced``."""
        self.caches(needs)
        return all(self.factory.informer(need.resource).synced for need in needs)

    def await_object(self, missing: Missing, function: Callable[[], None]) -> None:
        """Call ``function`` once when the object that is missing has appeared or changed."""
        self._awaited.setdefault((missing.resource, missing.key), []).append(function)

    def _make_handler(self, resource: str) -> Callable[[Object | None, Object | None], None]:
        def on_object(old: Object | None, new: Object | None) -> None:
            if new is not None:
                metadata = new["metadata"]
                for function in self._awaited.pop((resource, f"{metadata['namespace']}/{metadata['name']}"), ()):
                    function()

        return on_object
