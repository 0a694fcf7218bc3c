"""The retries that users' plugins request with ``handle.retry_after``.

A request belongs to the Pods during whose attempt it was made. Its timer keeps the simulation from being idle, until it fires or all of
those Pods are bound or deleted.

A rejection without a request *defers* a Pod if the plugin has read the clock, or if the Pod had a node already: a retry may draw another
node, or find the plugin in another state. The queue's periodic flush retries such a Pod, but no run waits for that. A replay has to, so it
sets ``on_deferral``, and the Pod gets a timer that outlasts the next flush.

A plugin may also hold a Pod in Permit or PreBind. A run waits for that timeout, but not for ever, since the Pod may then be held again.
"""

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence

from kubesim._core.scheduler.batches import BatchRunner
from kubesim._core.scheduler.waiting import GATED, QueuedPod
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MINUTE, parse_time
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.queue.scheduling_queue import SchedulingQueue
from kubesim.scheduler.state import PodInfo

HOLDS_AWAITED = 3  # how many timeouts of one Pod a cluster waits for
HOLDING_NS_MAX = 50 * MINUTE  # how long a cluster waits while no held Pod is bound. By default, convergence gets an hour
# Given a Pod, the plugin's name, and whether that plugin holds Pods regardless of the time: whether to wait for the Pod's retry.
OnDeferral = Callable[[PodInfo, str, bool], bool]


class RetryTimers:
    """The earliest retry of each key. ``on_due`` is called once for each time, with the keys that waited for it."""

    def __init__(self, kernel: Kernel, on_due: Callable[[Iterable[Hashable]], object]) -> None:
        self._kernel = kernel
        self._on_due = on_due
        self.due_ns: dict[Hashable, int] = {}
        self._timers: dict[int, tuple[int, dict[Hashable, None]]] = {}  # by time: the kernel's handle, and the keys

    def add(self, key: Hashable, due_ns: int) -> None:
        """Set a key's retry, unless it has an earlier one."""
        if key in self.due_ns and self.due_ns[key] <= due_ns:
            return
        self.cancel(key)
        if due_ns not in self._timers:
            self._timers[due_ns] = (self._kernel.at(due_ns, self._fire, due_ns), {})
        _, keys = self._timers[due_ns]
        keys[key] = None
        self.due_ns[key] = due_ns

    def cancel(self, key: Hashable) -> None:
        """Drop a key's retry, if it has one."""
        due_ns = self.due_ns.pop(key, None)
        if due_ns is None:
            return
        timer, keys = self._timers[due_ns]
        del keys[key]
        if not keys:
            self._kernel.cancel(timer)
            del self._timers[due_ns]

    def cancel_all(self) -> None:
        """Drop all retries."""
        for key in list(self.due_ns):
            self.cancel(key)

    def _fire(self, due_ns: int) -> None:
        _, keys = self._timers.pop(due_ns)
        for key in keys:
            del self.due_ns[key]
        self._on_due(keys)


class PodRetries:
    """Gives the plugins' requests to the Pods of a scheduling loop. ``batches`` runs that loop. The keys of ``timers`` are uids."""

    def __init__(self, kernel: Kernel, engine: SchedulingEngine, queue: SchedulingQueue, batches: BatchRunner) -> None:
        self._kernel = kernel
        self._engine = engine
        self._clock = engine._kubesim_clock
        self._queue = queue
        self._batches = batches
        self.timers = RetryTimers(kernel, self._retry)
        self.deferrals = RetryTimers(kernel, self._retry)
        self.on_deferral: OnDeferral | None = None
        self._holding_plugins: set[str] = set()  # the users' plugins that have held a Pod
        self._hold_counts: Counter[str] = Counter()  # by uid
        self._holding_since_ns: int | None = None  # the first hold since a held Pod was last bound or deleted

    def cancel(self, uid: str) -> None:
        """Drop the timers of a Pod that is bound or deleted."""
        self.timers.cancel(uid)
        self.deferrals.cancel(uid)
        if self._hold_counts.pop(uid, 0):
            self._holding_since_ns = None

    def cancel_all(self) -> None:
        """Drop all timers."""
        self.timers.cancel_all()
        self.deferrals.cancel_all()

    def after_attempt(self, pods: Sequence[QueuedPod], rejected_by: Sequence[str], had_node: bool = False) -> None:
        """Handle the request that was made while the plugins decided about some Pods.

        ``rejected_by`` is empty if these have passed. ``had_node`` says that the rejection came after a node was chosen.
        """
        due_ns = self._clock.take_request()
        if self.on_deferral is not None:
            is_deferred = due_ns is None and (had_node or self._clock.is_read)
            self._renew_deferrals(pods, rejected_by if is_deferred else ())
        if due_ns is None or self._batches.is_stopped or not self._may_time_help(pods[0].info, rejected_by):
            return
        # A Pod cannot be retried before its present cycle has ended.
        due_ns = max(due_ns, self._kernel.now_ns + self._engine.config.cycle_ns + 1)
        for queued in pods:
            if queued.info.uid in self._queue.pods:
                self.timers.add(queued.info.uid, due_ns)

    def awaits_hold(self, pod: PodInfo, plugin: str, deadline_ns: int) -> bool:
        """Count that a user's plugin begins to hold a Pod, and return whether the run is to wait for the timeout."""
        self._holding_plugins.add(plugin)
        if self.on_deferral is not None:
            return self._should_wait(pod, plugin)
        self._hold_counts[pod.uid] += 1
        if self._holding_since_ns is None:
            self._holding_since_ns = self._kernel.now_ns
        # Pods may take turns on one node, so they share the limit. One that is created later still gets its own.
        since_ns = max(self._holding_since_ns, parse_time(pod.obj["metadata"]["creationTimestamp"]))
        return self._hold_counts[pod.uid] <= HOLDS_AWAITED and deadline_ns - since_ns <= HOLDING_NS_MAX

    def _should_wait(self, pod: PodInfo, plugin: str) -> bool:
        is_timeless_hold = plugin in self._holding_plugins and not self._clock.is_read
        return self.on_deferral is not None and self.on_deferral(pod, plugin, is_timeless_hold)

    def _renew_deferrals(self, pods: Sequence[QueuedPod], rejected_by: Collection[str]) -> None:
        config = self._engine.config
        name = self._engine.frameworks[pods[0].info.facts.scheduler_name].user_code.first_of(rejected_by)
        # The flush comes first and renews this timer. So it fires only for a gated Pod, which the flush leaves alone.
        due_ns = self._kernel.now_ns + config.cycle_ns + config.unschedulable_max_ns + config.unschedulable_flush_ns + config.backoff_max_ns
        for queued in pods:
            self.deferrals.cancel(queued.info.uid)
            if name and queued.info.uid in self._queue.pods and self._should_wait(queued.info, name):
                self.deferrals.add(queued.info.uid, due_ns)

    def _may_time_help(self, pod: PodInfo, rejected_by: Sequence[str]) -> bool:
        """Return whether a retry could change the rejection.

        A user's filter also sees the nodes that a built-in one has rejected. Its request then matters only if preemption is possible.
        """
        if not rejected_by:
            return False
        framework = self._engine.frameworks[pod.facts.scheduler_name]
        deciders = [*rejected_by, *(plugin.name for plugin in framework.post_filter)]
        return any(plugin.name in deciders for plugin in framework.user_code.plugins) or self._engine.has_pods_below(pod.facts.priority)

    def _retry(self, uids: Iterable[Hashable]) -> None:
        for queued in filter(None, map(self._queue.get, map(str, uids))):
            if queued.place == GATED:
                self._queue.update(queued.info, (), None, self._kernel.now_ns)  # runs PreEnqueue again
            else:
                self._queue.activate((queued.info.uid,))
        self._batches.wakeup.set()
