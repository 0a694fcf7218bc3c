"""Start, crash and restart the user's controllers, and decide when they have nothing more to do."""

from collections import Counter, deque
from collections.abc import Callable
from functools import partial

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request
from kubesim.cluster.control_plane import ControlPlane
from kubesim.cluster.custom.contract import Controller
from kubesim.cluster.custom.progress import Progress
from kubesim.faults.contract import CONTROL_PLANE, End
from kubesim.faults.interceptor import Attempt, Faults

TOUCHED = "kubesim.dev/concurrent-write"
COLLECTED_MAX = 20


class Supervisor:
    """The user's controllers in one cluster, and the API faults that they meet.

    Attributes:
        blocking: Work that waits for responses from the simulated network, and so has to run between two events.
        response_observers: Called with each request of a controller that the apiserver has handled, and its error or None.
    """

    def __init__(self, plane: ControlPlane, faults: Faults | None = None) -> None:
        self.plane = plane
        kernel = self.kernel = plane.kernel
        self.faults = faults or Faults(kernel.rng, _Revisions(plane), lambda: kernel.now_ns)
        self.faults.effects = self
        self.controllers: dict[str, Controller] = {}
        self.progress = Progress(self.controllers, kernel.now_ns)
        self.blocking: deque[Callable[[], object]] = deque()
        self.response_observers: list[Callable[[Attempt, ApiError | None], object]] = []
        self.shuffles_work = False  # reconcile queued objects in random order, as several workers would
        self.restarts_functions = False  # a spawned function that raises after a fault is started again, as an operator is
        self._down: Counter[Controller] = Counter()  # how many faults keep it from running
        self._waived_count = -1
        self._collected_count = 0  # when no watch lagged last

    def free_name(self, wanted: str | None, default: str) -> str:
        """The name for a new controller. Raises ValueError if ``wanted`` is taken."""
        taken = {*self.controllers, *CONTROL_PLANE, *self.plane.controller_names, "kubelet", "kubectl"}
        if wanted is not None and (wanted in taken or not wanted or {*wanted} & {*"+,"}):
            raise ValueError(f"name is {wanted!r}; expected a name without + and , that no other component has")
        names = (default, *(f"{default}-{number}" for number in range(2, len(taken) + 2)))
        return wanted or next(name for name in names if name not in taken)

    def add(self, controller: Controller) -> None:
        """Start a controller."""
        if self._on_attempt not in self.faults.observers:
            self.faults.observers.append(self._on_attempt)
            self.plane.apiserver.audit.insert(0, self.progress)  # later observers may read it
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

    def _start(self, controller: Controller) -> None:
        self.progress.note(self.kernel.now_ns)
        controller.start()

    def _on_attempt(self, attempt: Attempt, fault: str) -> None:
        if fault:
            self.progress.note(self.kernel.now_ns)

    def on_response(self, attempt: Attempt, error: ApiError | None) -> None:
        """Report the apiserver's own response to a request of a controller."""
        for observer in self.response_observers:
            observer(attempt, error)

    def crash(self, name: str) -> End:
        """Kill a controller; return the function that starts it again."""
        controller = self.controllers[name]
        self._down[controller] += 1
        controller.kill()
        return partial(self._recover, controller)

    def _recover(self, controller: Controller) -> None:
        self._down[controller] -= 1
        if not self._down[controller] and self.controllers.get(controller.name) is controller:
            self._start(controller)

    def restart(self, user: str, down_ns: int) -> None:
        """Kill the controller that runs as ``user``, if there is one, and start it again after ``down_ns``."""
        if user in self.controllers:
            self.kernel.after(down_ns, self.crash(user))

    def touch(self, attempt: Attempt) -> None:
        """Add a label to an object and remove it again. Webhooks are not asked: both writes must precede the request that is waiting."""
        resource = self.plane.apiserver.registry.by_name.get(attempt.resource)
        namespace = attempt.namespace if resource is not None and resource.namespaced else ""
        for value in ("true", None):
            body = {"metadata": {"labels": {TOUCHED: value}}}
            options = {"patchType": "merge", "skipsWebhooks": True}
            self.plane.send(Request("patch", attempt.resource, namespace, attempt.name, body, "", options, "fault"))

    def throttle_ns(self) -> int:
        """How long a controller waits before it acts, which stands in for its client's rate limit.

        While its cache hides that an owner is gone, a correct controller recreates what the garbage collector deletes. Without a limit
        that would look like a hot loop.
        """
        lag_ns = self.faults.held_until_ns - self.kernel.now_ns
        if lag_ns <= 0:
            self._collected_count = self.progress.collected_count
        return lag_ns if self.progress.collected_count - self._collected_count > COLLECTED_MAX else 0

    def errors(self) -> str:
        """The last error of each controller that had one, as lines to append to a message."""
        return "".join(f"\nlast error of {each.name}:\n{each.last_error}" for each in self.controllers.values() if each.last_error)

    def busy_until_ns(self) -> int:
        """The time up to which the controllers' timers have to run before the cluster counts as converged."""
        if self._waived_count == self.progress.count:
            return 0
        return max((controller.busy_until_ns() for controller in self.controllers.values()), default=0)

    @property
    def is_idle(self) -> bool:
        """Whether no controller is expected to act before something else changes."""
        return not self.blocking and self.busy_until_ns() <= self.kernel.now_ns

    def settle(self, until_ns: int, run_to: Callable[[int], object], run_until_idle: Callable[[], object]) -> None:
        """Run until the controllers' timers have fired without changing anything, or until ``until_ns``."""
        middle_ns = (self.kernel.now_ns + until_ns) // 2
        run_until_idle()
        while not self.is_idle and self.kernel.now_ns < until_ns:
            run_to(min(self.busy_until_ns(), until_ns))
            run_until_idle()
        if self.progress.time_ns <= middle_ns and not self.is_idle:  # a timer that outlasts the timeout is no failure to converge
            self._waived_count = self.progress.count

    def drive(self, run: Callable[..., str], until_ns: int, predicate: Callable[[], bool] | None = None, **how: bool) -> str:
        """Call ``run(until_ns, predicate)`` and do the blocking work in between; return why the last call ended."""
        for controller in self.controllers.values():
            controller.before_run(until_ns)
        if self.plane.hosts is None or not self.controllers:
            return run(until_ns, predicate, **how)
        while True:
            reason = run(max(until_ns, self.kernel.now_ns), lambda: bool(self.blocking) or (predicate is not None and predicate()))
            if not self.blocking:
                return reason
            if self.kernel.now_ns > until_ns:
                return ""
            self.blocking.popleft()()


class _Revisions:
    """The revisions of whichever etcd member is furthest ahead."""

    def __init__(self, plane: ControlPlane) -> None:
        self._plane = plane

    def __getattr__(self, name: str) -> int:
        return int(getattr(self._plane.store, name))
