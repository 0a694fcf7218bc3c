"""The controller manager: from a change in a cache to a key in a queue, from a key to intents, from intents to requests.

One work queue per controller, one set of informers for all. Everything that is ready is worked off in one agenda event, one key after
another: with answers in place the worker count of upstream (ConcurrentDeploymentSyncs = 5 ...) decides nothing. A key is not
worked on until the caches show what was sent for it last (``client/expectations.py``). An ApiError, a conflict too, means another
try with back-off; a key that wrote stays busy for ``busy_ns``, the round trips of its requests, so that what happens meanwhile is one
more reconcile and not one each. Of upstream's client-side rate limit, which holds back every request, what remains is a ration of reports
(a controller's ``rationed`` updates: statuses, slices): beyond it a key stays busy until its turn, so under load a status lags, as
upstream, while Pods are created and deleted at once. Leader election and metrics are left out.

Upstream: cmd/kube-controller-manager, the processNextWorkItem of every controller, pkg/controller/controller_utils.go (slowStartBatch).
"""

from __future__ import annotations  # else each closure evaluates and keeps its own

from collections import deque
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from functools import partial
from itertools import filterfalse
from types import SimpleNamespace
from typing import Generic, TypeVar

from kubesim._core.support.delivery import KeyHandler
from kubesim.api import meta
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request
from kubesim.client.contract import Link
from kubesim.client.events import EventRecorder
from kubesim.client.expectations import Expectations
from kubesim.client.informer import ADDED, GONE, Informer, InformerFactory, told_by
from kubesim.client.workqueue import WorkQueue
from kubesim.controllers.contract import Again, Burst, Controller, EventIntent, Intent, Mapper, Result
from kubesim.controllers.discovery import Discovery
from kubesim.controllers.ration import Ration
from kubesim.controllers.view import Caches
from kubesim.kernel import MILLISECOND, Kernel, Wakeup
from kubesim.types import Object

BUSY_NS = 10 * MILLISECOND
REPORTS_PER_SECOND, REPORTS_BURST = 100, 100  # --kube-api-qps and --kube-api-burst as upstream's scalability tests set them
TURN_NS = 250 * MILLISECOND  # keys that wait longer than this for their turn are released together, at multiples of it
READS = ("get", "list")
# "1.36": a key waits until the caches show everything that was written for it (KEP-5647). "pre-1.36": only these controllers wait, for the
# Pods that they made or deleted, and for five minutes at most.
MODES = ("1.36", "pre-1.36")
EXPECTANT = ("daemonset-controller", "job-controller", "replicaset-controller", "replicationcontroller-controller")
T = TypeVar("T")
AddKey = Callable[[str], object]
Observer = Callable[[int, str, str, str], object]  # (time_ns, controller, resource, key)


class ControllerManager:
    """All controllers of a cluster, or the given ones, behind one link.

    >>> ControllerManager(kernel, link).start()  # doctest: +SKIP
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
        self.kernel = kernel
        self.link = link
        self.busy_ns = busy_ns
        self.new_ration = partial(Ration, reports_per_second, reports_burst)
        self.informers = InformerFactory(link)
        self.caches = Caches(self.informers.informer, self.informers.when_needed)
        self.observers: list[Observer] = []  # told of every reconcile before it happens
        self.workers = [_Worker(self, controller) for controller in controllers]
        # By watched resource: the keys that wait until its cache moves on, as (controller, key), and how each gets into its queue.
        self.blocked: dict[str, dict[tuple[str, str], AddKey]] = {}
        self._watched: dict[str, None] = {}  # by any controller
        self._is_started = False
        names = [controller.name for controller in controllers]
        if len(set(names)) < len(names):
            raise ValueError(f"controllers: every name may occur once, got {names}")

    def start(self) -> None:
        """List and watch; work begins when every cache has had its list."""
        for worker in self.workers:
            worker.wire()
        self._is_started = True
        self.informers.when_needed(list(self._watched), self._release_with)
        discovery = self.caches.built(Discovery)
        if discovery is not None:  # a controller is about every kind
            discovery.on_new.append(self._watch_custom)
        self.informers.start()
        self.informers.when_synced(self._go)

    def stop(self) -> None:
        """The process has ended: no controller works, and nobody waits for its timers. Its link is the caller's to close."""
        for worker in self.workers:
            worker.stop()

    def _watch_custom(self, resource: str) -> None:
        """A custom resource is served: the controllers that are about every kind watch it, too."""
        if resource in self._watched:
            return
        for worker in self.workers:
            mapper = worker.controller.custom(resource)
            if mapper is not None:
                worker.watch({resource: mapper}, worker.queue.add)

    def note_watched(self, resources: Iterable[str]) -> None:
        """Let keys wait for the caches of these resources."""
        new = dict.fromkeys(filterfalse(self._watched.__contains__, resources))
        self._watched |= new
        if self._is_started:
            self.informers.when_needed(new, self._release_with)

    def _release_with(self, informer: Informer) -> None:
        """Let go of the keys that wait for a cache with its next change, after whatever that is mapped to."""
        blocked = self.blocked[informer.resource] = {}
        informer.add_handler(partial(_release, blocked), blocked)

    def _go(self) -> None:
        for worker in self.workers:
            worker.go()

    def worker(self, name: str) -> _Worker:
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


class _Part(Generic[T]):
    """A part of a worker that is made on first use, since most controllers of a small cluster never work.

    Python 3.11's ``cached_property`` takes a lock, and makes all attributes of the worker slower to read.
    """

    def __init__(self, make: Callable[[_Worker], T]) -> None:
        self._make = make

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, worker: _Worker, owner: type) -> T:
        setattr(worker, self._name, part := self._make(worker))
        return part


class _Worker:
    """One controller with its queue, its expectations and its recorder."""

    def __init__(self, manager: ControllerManager, controller: Controller) -> None:
        self.manager = manager
        self.controller = controller
        self.kernel = manager.kernel
        self.link = manager.link
        self.user = controller.name
        self._watched: set[str] = set()  # for membership only
        self.reads_own_writes = manager.mode == MODES[0]
        self.reserved: set[str] = set()  # keys that wait for a turn, and may then write a status; for membership only
        self.reconcile_count = 0
        self._gathered: dict[str, int] = {}  # keys that wait for what else comes
        self._going = self._is_connected = False

    wakeup: _Part[Wakeup] = _Part(lambda self: Wakeup(self.kernel, self.process))
    queue: _Part[WorkQueue] = _Part(lambda self: WorkQueue(self.kernel, self.wakeup.set))
    recorder: _Part[EventRecorder] = _Part(lambda self: EventRecorder(self.link, self.controller.component or self.user, user=self.user))
    expectations: _Part[Expectations] = _Part(lambda self: Expectations(self._watched_informer, patient=self.reads_own_writes))
    ration: _Part[Ration] = _Part(lambda self: self.manager.new_ration())

    def _watched_informer(self, resource: str) -> Informer | None:
        return self.manager.caches.cached(resource) if resource in self._watched else None

    def wire(self) -> None:
        """Connect the controller to its caches: now, or for a dormant one at the first object that may give it work."""
        if self.controller.indexes:  # other controllers may read them too
            self.manager.caches.when_needed(self.controller.indexes, self._index)
        resources: tuple[str, ...] = getattr(self.controller, "dormant_without", ())
        if not resources or not self.manager.informers.can_defer:
            self._connect()
            return
        if Discovery in self.controller.derives:
            self.manager.caches.derived(Discovery)
        self.manager.caches.when_needed(resources, self._wake_with)

    def _wake_with(self, informer: Informer) -> None:
        informer.add_keyed_handler(self._wake)

    @told_by(ADDED)
    def _wake(self, key: str, old: Object | None, new: Object | None) -> None:
        self._connect()

    def _connect(self) -> None:
        """Ask for the derived views, and to be told of what is watched."""
        if self._is_connected:
            return
        self._is_connected = True
        caches, controller = self.manager.caches, self.controller
        for build in controller.derives:
            caches.derived(build)
        self.watch(controller.watches, self.queue.add)
        if controller.late_watches:
            self.watch(controller.late_watches, self.gather)
        if controller.resource in self._watched:
            caches.when_needed((controller.resource,), self._forget_with)

    def _index(self, informer: Informer) -> None:
        for name, function in self.controller.indexes[informer.resource].items():
            informer.add_index(name, function)

    def watch(self, mappers: Mapping[str, Mapper], add: AddKey) -> None:
        """Give ``add`` the keys to which each resource's mapper maps its changes."""
        self._watched.update(mappers)
        self.manager.caches.when_needed(mappers, partial(self._listen, mappers, add))
        self.manager.note_watched(mappers)

    def _listen(self, mappers: Mapping[str, Mapper], add: AddKey, informer: Informer) -> None:
        caches, mapper = self.manager.caches, mappers[informer.resource]
        condition: str | None = getattr(mapper, "only_while_any", None)
        declared: object = mapper
        if informer.resource in self.controller.only_deleted:
            declared = SimpleNamespace(told_by=GONE, only_for=getattr(mapper, "only_for", None))
        while_any = None if condition is None else caches.informer(condition).objects
        informer.add_handler(KeyHandler(mapper, caches, add), while_any, declared)

    def _forget_with(self, informer: Informer) -> None:
        informer.add_keyed_handler(self._forget)

    @told_by(GONE)
    def _forget(self, key: str, old: Object | None, new: Object | None) -> None:
        """An object of the controller's own resource is gone: nothing is expected of it."""
        self.expectations.forget(key)

    def go(self) -> None:
        """The caches are filled: work."""
        self._going = True
        if self._is_connected and len(self.queue):
            self.wakeup.set()

    def keep_only(self, keys: Container[str]) -> None:
        """Drop all other keys that wait for their first reconcile."""
        for key in [key for key in self._gathered if key not in keys]:
            self.kernel.cancel(self._gathered.pop(key))
        for _ in range(len(self.queue)):
            self.queue.done(key := self.queue.get())
            if key in keys:
                self.queue.add(key)

    def stop(self) -> None:
        """Work no more."""
        self._going = False
        self.wakeup.cancel()
        self.queue.close()

    def process(self) -> None:
        """Work off what is ready now."""
        if not self._going:
            return
        queue = self.queue
        for _ in range(len(queue)):
            self._work(queue.get())
        if len(queue):
            self.wakeup.set()

    def gather(self, key: str) -> None:
        """Queue a key after the controller's delay, together with what else comes until then."""
        # Not the queue's own delay: that is replaced when a reconcile ends, and this change may have come after it began.
        if key not in self._gathered:
            self._gathered[key] = self.kernel.after(self.controller.late_ns, self._gathered_up, key)

    def _gathered_up(self, key: str) -> None:
        del self._gathered[key]
        self.queue.add(key)

    def _work(self, key: str) -> None:
        now_ns = self.kernel.now_ns
        resource = self.expectations.waits_for(key, now_ns)
        if resource is not None:
            self.manager.blocked[resource][self.user, key] = self.queue.add
            self.queue.done(key)
            return
        self.reconcile_count += 1
        for observe in self.manager.observers:
            observe(now_ns, self.user, self.controller.resource, key)
        result = self.controller.reconcile(key, self.manager.caches, now_ns)
        has_turn = key in self.reserved
        self.reserved.discard(key)
        if result.intents:
            _Job(self, key, result, has_turn).step()
        else:
            self.queue.forget(key)
            self.queue.set_after(key, result.requeue_after_ns, result.is_standing)
            self.queue.done(key)


class _Job:
    """The intents of one reconcile on their way; answers may come in place or later. One at a time per key."""

    __slots__ = (
        "again",
        "batch_size",
        "burst",
        "burst_error",
        "error",
        "has_turn",
        "intents",
        "key",
        "outstanding",
        "position",
        "reports",
        "stepping",
        "wait_ns",
        "worker",
        "written",
        "wrote",
    )

    def __init__(self, worker: _Worker, key: str, result: Result, has_turn: bool) -> None:
        self.worker = worker
        self.key = key
        self.again = Again(result.requeue_after_ns, result.is_standing) if result.requeue_after_ns is not None else None
        self.intents: deque[Intent] = deque(result.intents)
        self.outstanding = 0
        self.wrote = False
        self.written: dict[str, int] = {}  # resource -> the highest revision of an answer
        self.has_turn = has_turn
        self.reports = 0  # rationed writes to reserve a turn for when the job ends
        self.wait_ns = 0  # until the turn of a deferred status
        self.error: ApiError | None = None  # the first failure: the key is tried again
        self.stepping = False
        self.burst: Burst | None = None
        self.burst_error: ApiError | None = None
        self.position = 0  # requests of the burst that were sent
        self.batch_size = 1

    def step(self) -> None:
        """Go on until an answer is missing or nothing is left."""
        if self.stepping:
            return
        self.stepping = True
        while not self.outstanding:
            if self.burst is not None:
                self._next_batch(self.burst)
            elif self.intents:
                self._begin(self.intents.popleft())
            else:
                self.stepping = False
                self._finish()
                return
        self.stepping = False

    def _begin(self, intent: Intent) -> None:
        if isinstance(intent, Request):
            if self.worker.controller.defers_status and self._defer(intent):
                return
            self.outstanding += 1
            self.worker.link.send(intent, self._answer_to(intent, None))
        elif isinstance(intent, EventIntent):
            self.worker.recorder.event(intent.regarding, intent.type, intent.reason, intent.message)
        elif isinstance(intent, Again):
            self.again = intent
        else:
            self.burst, self.burst_error, self.position, self.batch_size = intent, None, 0, 1

    def _defer(self, request: Request) -> bool:
        """Reserve a turn for the status update that ends a reconcile; whether that is later, when this status would be outdated."""
        worker = self.worker
        if self.has_turn or self.intents or self.error is not None or request.subresource != "status":
            return False
        cached = worker.manager.caches.get(request.resource, self.key)
        if cached is None or cached["metadata"] is not request.obj["metadata"]:  # it also sets an annotation
            return False
        self.wait_ns = worker.ration.reserve(1, worker.kernel.now_ns)
        if self.wait_ns:
            worker.queue.add(self.key)
        else:
            self.reports -= 1
        return self.wait_ns > 0

    def _next_batch(self, burst: Burst) -> None:
        """Send the next 1, 2, 4, ... requests; after a failure, or at the end, close the burst."""
        requests = burst.requests
        if self.burst_error is not None or self.position >= len(requests):
            self.burst = None
            if burst.after is not None:
                self.intents.extendleft(reversed(burst.after(self.burst_error)))
            return
        start, self.position = self.position, min(self.position + self.batch_size, len(requests))
        self.batch_size *= 2
        last = None
        for request in requests[start : self.position]:
            if request is not last:  # it is the same one for each of the Pods of a template
                last, answered = request, self._answer_to(request, burst)
            self.outstanding += 1
            self.worker.link.send(request, answered)

    def _answer_to(self, request: Request, burst: Burst | None) -> Callable[[Object | ApiError], None]:
        """Who takes the answer to a request that is about to be sent."""
        worker = self.worker
        request.user = worker.user
        if request.verb not in READS:
            self.wrote = True
            if request.verb == "update" and request.resource in worker.controller.rationed:
                self.reports += 1
        return partial(self._answered, request, burst)

    def _answered(self, request: Request, burst: Burst | None, outcome: Object | ApiError) -> None:
        self.outstanding -= 1
        if not isinstance(outcome, ApiError):
            self._note(request, outcome)
            if burst is not None:
                if burst.event is not None:
                    regarding, type_, reason, message = burst.event
                    self.worker.recorder.event(regarding, type_, reason, message + (request.name or outcome["metadata"]["name"]))
                if burst.on_success is not None:
                    self._take(burst.on_success(outcome))
        elif not _is_harmless(request, outcome):
            self._failed(burst, outcome)
        if not (self.outstanding or self.stepping):
            self.step()

    def _failed(self, burst: Burst | None, error: ApiError) -> None:
        if burst is not None and error.reason in burst.expected:
            if burst.on_failure is not None:
                self._take(burst.on_failure(error))
            return
        if self.error is None:
            self.error = error
        if burst is None:
            self.intents.clear()
            return
        if self.burst_error is None:
            self.burst_error = error
            self.intents.clear()
        if burst.on_failure is not None:
            self._take(burst.on_failure(error))

    def _take(self, intents: Iterable[Intent]) -> None:
        """Record events at once; requests wait for the end of the burst."""
        for intent in intents:
            if isinstance(intent, EventIntent):
                self.worker.recorder.event(intent.regarding, intent.type, intent.reason, intent.message)
            else:
                self.intents.append(intent)

    def _note(self, request: Request, outcome: Object) -> None:
        """Expect to see in the caches what the answer shows."""
        worker = self.worker
        if not worker.reads_own_writes and not (request.resource == "pods" and worker.user in EXPECTANT):
            return
        verb, resource = request.verb, request.resource
        metadata = outcome.get("metadata") or {}
        if verb == "delete":
            uid = metadata.get("uid") or outcome.get("details", {}).get("uid")
            if uid:
                object_key = meta.key(request.namespace, request.name)
                worker.expectations.deleted(self.key, resource, object_key, uid, worker.kernel.now_ns)
        elif verb not in READS and verb != "deletecollection":
            revision = int(metadata.get("resourceVersion") or 0)
            if revision > self.written.get(resource, 0):
                self.written[resource] = revision

    def _next_turn_ns(self) -> int:
        """Charge the job's reports to the rate limiter; how long the key must wait. A throttled key also reserves its next status."""
        worker, now_ns = self.worker, self.worker.kernel.now_ns
        wait_ns = worker.ration.reserve(self.reports, now_ns) if self.reports else self.wait_ns
        if wait_ns and worker.controller.defers_status:
            worker.reserved.add(self.key)
            if not self.has_turn and not self.wait_ns:
                wait_ns = worker.ration.reserve(1, now_ns)
        return wait_ns + -(now_ns + wait_ns) % TURN_NS if wait_ns > TURN_NS else wait_ns

    def _finish(self) -> None:
        worker, queue, key = self.worker, self.worker.queue, self.key
        for resource, revision in self.written.items():
            worker.expectations.written(key, resource, revision, worker.kernel.now_ns)
        again = self.again
        if self.error is not None or (again is not None and again.delay_ns is None):
            queue.add_rate_limited(key)
        else:
            queue.forget(key)
            # Earlier delays were for what was known earlier.
            queue.set_after(key, None if again is None else again.delay_ns, again is not None and again.is_standing)
        busy_ns = max(self._next_turn_ns(), worker.manager.busy_ns if self.wrote else 0)
        if busy_ns:
            worker.kernel.after(busy_ns, queue.done, key)
        else:
            queue.done(key)


def _is_harmless(request: Request, error: ApiError) -> bool:
    """Whether a failure needs no other try: what was to be deleted is gone, or the namespace is being deleted."""
    if request.verb == "delete":
        return error.reason == "NotFound"
    if request.verb == "create":
        return any(cause.get("reason") == "NamespaceTerminating" for cause in error.details.get("causes", ()))
    return False
