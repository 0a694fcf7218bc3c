"""Runs the programs that a user adds to a ``Cluster``: starts them, crashes and restarts them for faults, and decides when they are idle.

The supervisor also carries out the side effects of injected API faults, in ``restart`` and ``simulate_concurrent_write``.
"""

from collections import Counter, deque
from collections.abc import Callable
from functools import partial

from kubesim.api import conditions, meta
from kubesim.api.errors import ApiError
from kubesim.api.plain import plain_name
from kubesim.apiserver.requests import Request
from kubesim.cluster.plane.bundled_crds import DEFINITIONS
from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.cluster.programs.handler_calls import HandlerCalls
from kubesim.cluster.programs.progress import Progress
from kubesim.cluster.programs.repeated_requests import RepeatedRequests
from kubesim.drive.session import check_intact
from kubesim.faults.effects import CONTROL_PLANE, Undo
from kubesim.faults.interceptor import Faults, RequestInfo
from kubesim.hosting.contract import Program, Simulation, numbered_name
from kubesim.kernel.time import SECOND
from kubesim.kubelet.exec_rules import Executed

CONCURRENT_WRITE_LABEL = "kubesim.dev/concurrent-write"
RESTART_NS = 10 * SECOND  # the delay before an exited controller is restarted, equal to the kubelet's first back-off
EXITS_MAX = 3  # how many times in a row an exited controller is restarted; injecting a new fault resets the count
GC_DELETIONS_MAX = 20  # controllers are throttled once the garbage collector deletes more objects than this while a watch lags


class Supervisor(Simulation):
    """Manages the user's controllers in one cluster, and the API faults that are injected into their requests.

    Attributes:
        progress: Counts the real changes to the cluster, ignoring heartbeats. ``progress.note`` counts a start or a fault as one too.
        blocking: Work that waits for responses from the simulated network. It must run between kernel events, not inside one.
        response_observers: Called with each request of a controller that the apiserver has handled, and its error or None.
        exec_observers: Called with each command that a controller has run in a container.
    """

    def __init__(self, plane: ControlPlane, faults: Faults | None = None) -> None:
        super().__init__(plane.kernel)
        self.plane = plane
        kernel = plane.kernel
        self.faults = faults or Faults(kernel.rng, _CurrentStoreProxy(plane), lambda: kernel.now_ns)
        self.faults.effects = self  # injected faults call ``restart`` and ``simulate_concurrent_write`` on this object
        self.controllers: dict[str, Program] = {}
        self.replaceable: set[str] = set()  # the components of the control plane whose name a program may take
        self.progress = Progress(self.controllers, kernel.now_ns)
        self.blocking: deque[Callable[[], object]] = deque()
        self.response_observers: list[Callable[[RequestInfo, ApiError | None], object]] = []
        self.exec_observers: list[Callable[[Executed], object]] = []
        self.without_webhook_server: frozenset[str] = frozenset()  # the programs whose webhooks are not awaited at their start
        self.shuffles_work = False  # reconcile queued objects in random order, as several workers would
        self.handler_calls: HandlerCalls | None = None  # if set, it records and orders the calls of kopf's handlers
        self.repeated_requests: RepeatedRequests | None = None  # if set, it finds hot loops whose requests take virtual time
        # Whether to restart a function of ``Cluster.spawn`` that raises after a fault, like a crashed operator.
        self.restarts_spawned_functions = False
        self._crash_counts: Counter[Program] = Counter()  # the number of active crash faults of each controller
        self._exit_counts: Counter[tuple[Program, int]] = Counter()  # by controller and the number of faults before the exit
        self._ignore_timers_at_change_count = -1  # pending timers do not delay convergence while ``progress.count`` equals this
        self._gc_deletions_before_lag = 0  # the garbage collector's count of deletions, as of the last check without a watch lag
        self.last_failure: BaseException | None = None  # the last exception that ``fail`` has kept
        self._failure: BaseException | None = None  # the exception given to ``fail``, until it is raised
        self._is_driving = False  # whether ``drive`` is running the simulation

    @property
    def change_count(self) -> int:
        return self.progress.count

    @property
    def changed_ns(self) -> int:
        return max(self.progress.time_ns, self.faults.watch_delay_until_ns)

    @property
    def is_delaying_events(self) -> bool:
        return self.kernel.now_ns <= self.faults.watch_delay_until_ns

    def unused_name(self, wanted: str | None, default: str) -> str:
        """Return an unused name for a new controller. Raises ValueError if ``wanted`` is taken or invalid."""
        taken = {*self.controllers, *CONTROL_PLANE, *self.plane.controller_names, "kubelet", "kubectl"} - self.replaceable
        if wanted is None:
            return numbered_name(default, taken)
        if wanted in taken or not wanted or "+" in wanted or "," in wanted:
            raise ValueError(f"name is {wanted!r}; expected a name without + and , that no other component has")
        return plain_name(wanted)

    def add(self, controller: Program) -> None:
        """Start a controller."""
        if self._on_request not in self.faults.observers:
            self.faults.observers.append(self._on_request)
            self.plane.apiserver.audit.insert(0, self.progress)  # first, because the other write observers may read it
        self.controllers[controller.name] = controller
        try:
            self._start(controller)
        except BaseException:
            self.remove(controller.name)
            raise

    def remove(self, name: str) -> None:
        """Stop a controller for good."""
        if name in self.controllers:
            self.controllers.pop(name).close()
        if not self.controllers:
            self.blocking.clear()

    def close(self) -> None:
        """Stop all controllers for good."""
        for name in reversed([*self.controllers]):
            self.remove(name)

    def _start(self, controller: Program) -> None:
        self.progress.note(self.kernel.now_ns)
        controller.start()

    def _on_request(self, attempt: RequestInfo, fault: str) -> None:
        """Count a fault that was injected into a request as activity in the cluster, and as a cause of its sender's errors."""
        if fault:
            self.progress.note(self.kernel.now_ns)
            if controller := self.controllers.get(attempt.user):
                controller.failures.on_fault()

    def on_response(self, attempt: RequestInfo, error: ApiError | None) -> None:
        """Notify the observers of a response that came from the apiserver rather than from a fault."""
        for observer in self.response_observers:
            observer(attempt, error)

    def on_exec(self, executed: Executed) -> None:
        """Notify the observers of a command that has run in a container, and warn of the programs that the container lacks."""
        if controller := self.controllers.get(executed.user):
            for name in executed.missing:
                remedy = "set its result with on_exec, or with exec in a scenario file"
                controller.warn("unknown-command", f"{controller.name} runs {name} in a Pod, where it exits with 127; {remedy}", name)
            for observer in self.exec_observers:
                observer(executed)

    def crash(self, name: str) -> Undo:
        """Kill a controller; return the function that starts it again."""
        controller = self.controllers[name]
        self._crash_counts[controller] += 1
        controller.crash()
        return partial(self._recover, controller)

    def _recover(self, controller: Program) -> None:
        self._crash_counts[controller] -= 1
        is_wanted = self.controllers.get(controller.name) is controller and not controller.is_stopped
        if is_wanted and not self._crash_counts[controller]:
            self._start(controller)

    def restart(self, user: str, down_ns: int) -> None:
        """Kill the controller that runs as ``user``, if there is one, and start it again after ``down_ns``."""
        if user in self.controllers:
            start_again = self.crash(user)
            self.kernel.after(down_ns, start_again)

    def restart_after_failure(self, program: Program) -> bool:
        """Restart a controller as the kubelet would, unless its first run exits without any fault, or keeps exiting without a new one."""
        fault_count = len(self.faults.log) + program.disruption_count
        self._exit_counts[program, fault_count] += 1
        if (not fault_count and program.start_count == 1) or self._exit_counts[program, fault_count] > EXITS_MAX:
            return False
        self.restart(program.name, RESTART_NS)
        return True

    def simulate_concurrent_write(self, attempt: RequestInfo) -> None:
        """Simulate a concurrent writer: add a label to the object of a request and remove it again, which changes its resourceVersion.

        Webhooks are skipped, because both writes must complete before the intercepted request.
        """
        resource = self.plane.apiserver.registry.by_name.get(attempt.resource)
        namespace = attempt.namespace if resource is not None and resource.namespaced else ""
        patches = []
        for value in ("true", None):
            body = {"metadata": {"labels": {CONCURRENT_WRITE_LABEL: value}}}
            options = {"patchType": "merge", "skipsWebhooks": True}
            patches.append(Request("patch", attempt.resource, namespace, attempt.name, body, options=options, user="fault"))
        self.plane.interpose(patches)

    def hang_hint(self) -> str:
        for definition in self.plane.apiserver.peek_all(DEFINITIONS):
            if not conditions.is_true(definition, "Established"):
                cause = f"the CustomResourceDefinition {meta.name_of(definition)} is not established, so its kind is not served yet"
                return f"\nhint: {cause}. Virtual time stands still while a program retries without sleeping; sleep between the attempts."
        return ""

    def throttle_ns(self) -> int:
        """Return how long a controller must wait before it acts. This replaces the rate limit of a real client.

        While its lagging cache still shows a deleted owner, a correct controller keeps recreating the objects that the garbage collector
        deletes. Without a limit, this would be reported as a hot loop.
        """
        lag_ns = self.faults.watch_delay_until_ns - self.kernel.now_ns  # how much longer a fault delays watch events
        if lag_ns <= 0:
            self._gc_deletions_before_lag = self.progress.collected_count
        return lag_ns if self.progress.collected_count - self._gc_deletions_before_lag > GC_DELETIONS_MAX else 0

    def fail(self, error: BaseException) -> None:
        """Keep an exception of the user's code, where raising it would not reach the test.

        It ends the current ``drive`` call. Otherwise the next ``raise_failure`` raises it. Of several, only the first is kept,
        and none twice.
        """
        if self._failure is None and error is not self.last_failure:
            self._failure = self.last_failure = error
            if self._is_driving:
                self.kernel.soon(self._interrupt_run)

    def _interrupt_run(self) -> None:
        if self._is_driving:  # a server also runs kernel events by itself, with no caller to get the exception
            self.raise_failure()

    def raise_failure(self) -> None:
        """Raise the exception that was given to ``fail``, once."""
        error, self._failure = self._failure, None
        if error is not None:
            raise error

    def errors(self) -> str:
        """The last error of each controller that had one, as lines to append to a message."""
        return "".join(f"\nlast error of {each.name}:\n{each.last_error}" for each in self.controllers.values() if each.last_error)

    def busy_until_ns(self) -> int:
        """The time up to which the controllers' timers have to run before the cluster counts as converged."""
        if self._ignore_timers_at_change_count == self.progress.count:
            return 0
        return max((controller.busy_until_ns() for controller in self.controllers.values()), default=0)

    @property
    def is_idle(self) -> bool:
        """Whether no controller is expected to act before something else changes."""
        return not self.blocking and self.busy_until_ns() <= self.kernel.now_ns

    def run_pending_timers(self, until_ns: int, run_to: Callable[[int], object], run_until_idle: Callable[[], object]) -> None:
        """Run until the controllers' timers have fired without changing anything, or until ``until_ns``.

        ``run_to(time_ns)`` advances the simulation to a time, and ``run_until_idle()`` runs it until the built-in components are idle.
        """
        middle_ns = (self.kernel.now_ns + until_ns) // 2
        run_until_idle()
        while not self.is_idle and self.kernel.now_ns < until_ns:
            run_to(min(self.busy_until_ns(), until_ns))
            run_until_idle()
        # If nothing changed in the second half of the run, timers that are due after the timeout do not prevent convergence.
        if self.progress.time_ns <= middle_ns and not self.is_idle:
            self._ignore_timers_at_change_count = self.progress.count

    def drive(self, run: Callable[..., str], until_ns: int, predicate: Callable[[], bool] | None = None, **run_options: bool) -> str:
        """Advance the simulation with ``run(until_ns, predicate)``, and interrupt it whenever there is ``blocking`` work to do.

        Return the reason why the last call of ``run`` stopped, or "" if ``until_ns`` passed with such work left.
        """
        self.raise_failure()
        was_driving, self._is_driving = self._is_driving, True
        try:
            return self._drive(run, until_ns, predicate, **run_options)
        finally:
            self._is_driving = was_driving
            self.raise_failure()  # it takes precedence over an exception that the failed request has caused in a client

    def _drive(self, run: Callable[..., str], until_ns: int, predicate: Callable[[], bool] | None, **run_options: bool) -> str:
        for controller in self.controllers.values():
            controller.before_run(until_ns)
        if self.plane.hosts is None or not self.controllers:  # only controllers on a simulated network have blocking work
            return run(until_ns, predicate, **run_options)
        while True:
            reason = run(max(until_ns, self.kernel.now_ns), lambda: bool(self.blocking) or (predicate is not None and predicate()))
            if not self.blocking:
                return reason
            if self.kernel.now_ns > until_ns:
                return ""
            self.blocking.popleft()()
            check_intact(self.kernel)  # the user's code may have caught the exception of a component that ran while it waited


class _CurrentStoreProxy:
    """Forwards attribute reads, such as ``revision``, to the store of whichever etcd member is currently most up to date."""

    def __init__(self, plane: ControlPlane) -> None:
        self._plane = plane

    def __getattr__(self, name: str) -> int:
        return int(getattr(self._plane.store, name))
