"""The controller manager: shared informers, and a ``Worker`` with a work queue for each controller.

A change in a cache is mapped to keys (worker.py), a key is reconciled into actions, and the actions become requests (execution.py).
All keys that are ready are reconciled one after another in one kernel event, so upstream's worker counts have no counterpart.

Upstream: cmd/kube-controller-manager.
"""

from __future__ import annotations  # else each closure evaluates and keeps its own

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import filterfalse

from kubesim.client.contract import Link
from kubesim.client.informer import Informer, InformerFactory
from kubesim.controllers.contract import Controller
from kubesim.controllers.discovery import Discovery
from kubesim.controllers.ration import Ration
from kubesim.controllers.view import Caches
from kubesim.controllers.worker import AddKey, Worker
from kubesim.kernel import MILLISECOND, Kernel
from kubesim.types import Object

BUSY_NS = 10 * MILLISECOND  # how long a key stays in progress after a write
REPORTS_PER_SECOND, REPORTS_BURST = 100, 100  # --kube-api-qps and --kube-api-burst as upstream's scalability tests set them
# "1.36": a key is not reconciled until the caches show all of its writes (KEP-5647).
# "pre-1.36": only the controllers with Pod expectations wait, for the Pods that they created or deleted, and for five minutes at most.
MODES = ("1.36", "pre-1.36")
Observer = Callable[[int, str, str, str], object]  # (time_ns, controller, resource, key)


class ControllerManager:
    """Runs controllers over one API client and one set of informers.

    >>> ControllerManager(kernel, link, controllers).start()  # doctest: +SKIP
    """

    def __init__(
        self,
        kernel: Kernel,
        link: Link,
        controllers: Sequence[Controller],
        *,
        busy_ns: int = BUSY_NS,
        reports_per_second: int = REPORTS_PER_SECOND,
        reports_burst: int = REPORTS_BURST,
        mode: str = MODES[0],
    ) -> None:
        if mode not in MODES:
            raise ValueError(f"mode is {mode!r}; expected one of {', '.join(MODES)}")
        self.mode = mode
        self.reads_own_writes = mode == MODES[0]
        self.kernel = kernel
        self.link = link
        self.busy_ns = busy_ns
        self.new_ration: Callable[[], Ration] = partial(Ration, reports_per_second, reports_burst)
        self.informers = InformerFactory(link)
        self.caches = Caches(self.informers.informer, self.informers.when_needed)
        self.observers: list[Observer] = []  # called before each reconcile
        self.workers = [Worker(self, controller) for controller in controllers]
        # By watched resource: each (controller, key) that waits for its cache to change, with the function that requeues it.
        self.blocked: dict[str, dict[tuple[str, str], AddKey]] = {}
        self._watched: dict[str, None] = {}  # by any controller
        self._is_started = False
        names = [controller.name for controller in controllers]
        if len(set(names)) < len(names):
            raise ValueError(f"controllers: every name may occur once, got {names}")

    def start(self) -> None:
        """Start the informers. Reconciling begins once all caches have synced."""
        for worker in self.workers:
            worker.wire()
        self._is_started = True
        self.informers.when_needed(list(self._watched), self._release_with)
        discovery = self.caches.built(Discovery)
        if discovery is not None:  # some controller handles every kind
            discovery.on_new.append(self._watch_custom)
        self.informers.start()
        self.informers.when_synced(self._start_workers)

    def stop(self) -> None:
        """Stop all controllers and cancel their timers. The caller closes the API client."""
        for worker in self.workers:
            worker.stop()

    def _watch_custom(self, resource: str) -> None:
        """Make the controllers that handle every kind, such as the garbage collector, watch a new custom resource."""
        if resource in self._watched:
            return
        for worker in self.workers:
            mapper = worker.controller.custom(resource)
            if mapper is not None:
                worker.watch({resource: mapper}, worker.queue.add)

    def note_watched(self, resources: Iterable[str]) -> None:
        """Register watched resources, so that keys can wait for their caches."""
        new = dict.fromkeys(filterfalse(self._watched.__contains__, resources))
        self._watched |= new
        if self._is_started:
            self.informers.when_needed(new, self._release_with)

    def _release_with(self, informer: Informer) -> None:
        """Requeue the keys that wait for a cache at its next change, after the other handlers have run."""
        blocked = self.blocked[informer.resource] = {}
        informer.add_handler(partial(_release, blocked), blocked)

    def _start_workers(self) -> None:
        for worker in self.workers:
            worker.go()

    def worker(self, name: str) -> Worker:
        """The worker of a controller. Raises KeyError."""
        for worker in self.workers:
            if worker.controller.name == name:
                return worker
        raise KeyError(f"no controller named {name!r}")


def _release(blocked: dict[tuple[str, str], AddKey], old: Object | None, new: Object | None) -> None:
    waiting = list(blocked.items())
    blocked.clear()
    for (_, key), add in waiting:
        add(key)
