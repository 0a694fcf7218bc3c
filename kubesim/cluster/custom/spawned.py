"""Run the user's functions that are started with ``Cluster.spawn``, such as a hand-written operator.

Each function runs in a ``Process``, which is a thread on the cluster's virtual clock rather than an OS process. It is also registered with
the ``Supervisor``, which starts and restarts the user's controllers. Injected faults can therefore target it by name, and
``run_until_converged`` waits for its timers. The "kernel" is the simulation's event loop.
"""

import traceback
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any

from kubesim.apiserver.requests import Request
from kubesim.cluster.custom.connection import Connection, Crashed
from kubesim.cluster.custom.contract import AWAITED_TIMER_NS_MAX, EXITS_MAX, IDLE_PERIOD_NS, RESTART_NS, Controller
from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.loop import Kernel
from kubesim.process import Killed, Process, in_process, sleep, wait_until
from kubesim.process.current import current, outside_process

RunUntil = Callable[[Callable[[Any], bool], int], object]  # ``Cluster.run_until``: takes a predicate and a timeout in ns


class ClusterProcess(Process):
    """A process whose Kubernetes clients and ``Cluster`` methods make requests under its own name.

    Args:
        supervisor: The cluster's supervisor.
        function: The user's function.
        name: The name of the process.
        timeout: How many real seconds the function may run without waiting for the simulation, before it counts as hung.
        run_until: Runs the cluster while a caller waits for the function to end.

    Attributes:
        is_crashed: A fault has killed it, and it will be started again.
    """

    def __init__(self, supervisor: Supervisor, function: Callable[[], Any], name: str, timeout: float, run_until: RunUntil) -> None:
        super().__init__(supervisor.kernel, function, name, timeout)
        self.is_crashed = False
        self._supervisor = supervisor
        self._run_until = run_until
        self._api: Any = None
        self._connection: Connection | None = None
        self._start_count = 0
        self._fault_count_at_exit = 0  # the length of the fault log when the function last raised
        self._exit_count = 0  # how often it has raised since the last fault

    def kill(self) -> None:
        """Stop the function immediately and permanently; see ``Process.kill``."""
        self.is_crashed = False
        super().kill()

    def crash(self) -> None:
        """Stop the function until ``restart``. A function that has already finished is not restarted, like a completed Job."""
        self.is_crashed |= self.is_alive
        self._end()

    def _prepare(self, runtime: Any) -> None:
        """Set up the API endpoint for one start of the function. ``runtime`` runs its threads, and reports their connections."""
        from kubesim.server.operators.function_api import FunctionApi

        self.is_crashed = False
        self._start_count += 1
        self._api = FunctionApi(self._supervisor, self)
        runtime.on_connect = self._api.on_connect
        runtime.on_real_wait = self._api.start_if_connection_pending
        runtime.after_close.callback(self._api.close)

    def _environment(self) -> AbstractContextManager[object]:
        """Return a context in which the Kubernetes client libraries point at this process's endpoint."""
        return self._api.activated()

    def _run_round(self) -> None:
        """Run the function's threads until all are blocked, or wake the process later if it is being rate-limited."""
        if delay_ns := self._supervisor.throttle_ns():
            self.kernel.after(delay_ns, self.wake)
        else:
            super()._run_round()

    def _on_exit(self, error: BaseException | None) -> None:
        if error is None or not self._is_restarted_after(error):
            super()._on_exit(error)
            return
        self._supervisor.controllers[self.name].last_error = "".join(traceback.format_exception(error, limit=-3)).rstrip()
        self._supervisor.restart(self.name, RESTART_NS)

    def _is_restarted_after(self, error: BaseException) -> bool:
        """Count an exit, and return whether to restart the function as the kubelet would restart a container.

        This happens only under the fault explorer (``explore``), and only for an exception that a fault may have caused.
        """
        fault_count = len(self._supervisor.faults.log)
        self._exit_count = self._exit_count + 1 if self._fault_count_at_exit == fault_count else 1
        self._fault_count_at_exit = fault_count
        is_failed_check = isinstance(error, AssertionError) or not isinstance(error, Exception)
        may_be_fault = fault_count > 0 or self._start_count > 1  # a fault has hit, or the function was restarted
        return self._supervisor.restarts_spawned_functions and may_be_fault and self._exit_count <= EXITS_MAX and not is_failed_check

    def _end(self) -> None:
        if self.is_alive:
            self._api.disconnect()
        if self._connection is not None:
            self._connection.close()
            self._connection = None
        super()._end()

    def _has_ended(self) -> bool:
        return not self.is_alive and not self.is_crashed

    def _wait_for_end(self, timeout_ns: int) -> None:
        """Wait until the function ends. This goes through ``Cluster.run_until``, so that callbacks and controllers keep running."""
        if in_process(self.kernel):
            super()._wait_for_end(timeout_ns)
            return
        deadline_ns = self.kernel.now_ns + timeout_ns
        self._on_end.append(self.kernel.stop)
        try:
            self._run_until(lambda _: self._has_ended() or self.kernel.now_ns >= deadline_ns, Nanoseconds(timeout_ns))
        finally:
            with suppress(ValueError):
                self._on_end.remove(self.kernel.stop)

    def call(self, request: Request) -> Any:
        """Send a request for a ``Cluster`` method that this function has called. Injected API faults apply. Raises ApiError."""
        current.thread.check_alive()
        connection = self._connection = self._connection or Connection(self._supervisor, self.name, self._start_count)
        try:
            # A remote request crosses the simulated network. Any other calls the apiserver directly, which runs webhooks and invariant
            # checks at once. Those must not run as part of this process.
            with nullcontext() if connection.is_remote else outside_process():
                return connection.call(request)
        except Crashed:
            raise Killed from None


class SpawnedFunction(Controller):
    """Adapts a spawned function to the ``Controller`` interface, through which the supervisor and faults act on it."""

    def __init__(self, supervisor: Supervisor, process: ClusterProcess) -> None:
        super().__init__(process.name)
        self.process = process
        self._supervisor = supervisor
        self._is_new = True
        # Convergence waits for the timers that were pending at the cluster's last change, but not for those started afterwards.
        self._seen_change_count = -1
        self._last_awaited_timer_ns = 0

    def start(self) -> None:
        if self._is_new or self.process.is_crashed:
            self._is_new = False
            self.process.restart()

    def kill(self) -> None:
        self.process.crash()

    def pause(self) -> Callable[[], object]:
        self.process.pause()
        return self.process.resume

    def busy_until_ns(self) -> int:
        """Return the time until which the cluster must not count as converged because of this function's timers, or 0 if it has none.

        That is ``IDLE_PERIOD_NS`` after the cluster's last change, or later if a timer that was pending at that change fires later. Timers
        that are more than ``AWAITED_TIMER_NS_MAX`` away are ignored.
        """
        runtime = self.process.runtime
        changes = self._supervisor.progress  # has the count of the cluster's changes, and the time of the last one
        if runtime is None or self.process.is_paused:
            return 0
        now_ns = self._supervisor.kernel.now_ns
        timers = [each for each in runtime.timers_ns() if each <= now_ns + AWAITED_TIMER_NS_MAX]
        if self._seen_change_count != changes.count or changes.time_ns == now_ns:
            self._seen_change_count = changes.count
            self._last_awaited_timer_ns = max(timers, default=0)
        if not timers:
            return 0
        # A fault may delay watch events until ``watch_delay_until_ns``, so the quiet period cannot start earlier.
        quiet_until_ns = max(changes.time_ns, self._supervisor.faults.watch_delay_until_ns) + IDLE_PERIOD_NS
        return max(quiet_until_ns, self._last_awaited_timer_ns)

    def close(self) -> None:
        self.process.kill()


def wait_for_cluster(kernel: Kernel, until_ns: int, predicate: Callable[[], bool] | None = None, until_idle: bool = False) -> str:
    """Implement the ``Cluster.run_*`` methods for a caller inside a spawned function.

    The kernel is already running there, so this only waits. It returns "" in place of the reason why a run stopped.
    """
    if until_idle:
        wait_until(kernel, lambda: kernel.is_idle, until_ns - kernel.now_ns)
    elif predicate is not None:
        wait_until(kernel, predicate, until_ns - kernel.now_ns)
    else:
        sleep(kernel, until_ns - kernel.now_ns)
    return ""


def send(supervisor: Supervisor, request: Request) -> Any:
    """Send a request for a ``Cluster`` method: as the calling spawned function if there is one, otherwise as the administrator."""
    process = calling_process(supervisor)
    return supervisor.plane.apiserver.call(request) if process is None else process.call(request)


def calling_process(supervisor: Supervisor) -> ClusterProcess | None:
    """Return the process of the spawned function that is calling, or None if the caller is not one of this cluster's."""
    if not in_process(supervisor.kernel):
        return None
    runtime = current.thread.runtime
    current.thread.check_alive()
    controller = supervisor.controllers.get(runtime.name)
    return controller.process if isinstance(controller, SpawnedFunction) else None
