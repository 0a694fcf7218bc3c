"""The ``Cluster`` that ``explore`` passes to the scenario.

It differs from an ordinary cluster in two ways. Each ``run_*`` call is a *step*, which it reports to the ``Run``, so that faults can be
placed at steps and states compared after them. And it is patient under faults: timeouts are longer, and a request that fails because the
operator's webhook is down is sent again. A call of the form ``Cluster.run_for(cluster, ...)`` bypasses all this, and is no step.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from kubesim.api.errors import ApiError, WebhookFailed
from kubesim.api.problems import ManifestError
from kubesim.apiserver.server import ApiServer
from kubesim.cluster.cluster import Cluster, NotConverged, OnProgress
from kubesim.cluster.config import Duration, duration_ns
from kubesim.cluster.names import resource_of
from kubesim.faults.kinds.workloads import STUCK_TERMINATION
from kubesim.hosting.contract import Capability, Program
from kubesim.hosting.threads import in_process
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import EPOCH_NS, HOUR, MINUTE, SECOND
from kubesim.testing.convergence import converge
from kubesim.types import Object
from kubesim.workload.manifests import Manifest

if TYPE_CHECKING:
    from kubesim.testing.exploration.run import Run

RECOVERY_NS = 20 * MINUTE  # added to the scenario's timeouts in a run with faults: more than the longest back-off
WEBHOOK_RETRY_DELAYS = ("3s", "10s", "30s", "1m")  # together, they outlast a crash and the restarts that may follow it


class NeedsWallClock(BaseException):
    """Raised to repeat a run at today's date, because the scenario started an external controller that uses the real clock.

    Its arguments are a function that reads the wall clock, and the names of the programs whose webhooks were awaited without success.
    """


class ExploredCluster(Cluster):
    """The cluster that is passed to a scenario. It reports the start and end of each step to its ``Run``."""

    _exploration_run: "Run"

    def add_controller(self, *arguments: Any, **options: Any) -> Any:
        """See ``Cluster.add_controller``."""
        self._keep_history()
        return super().add_controller(*arguments, **options)

    def add_operator(self, *arguments: Any, **options: Any) -> Program:
        """See ``Cluster.add_operator``."""
        controller = super().add_operator(*arguments, **options)
        if controller.account is not None:
            self._exploration_run.operator_accounts.add(controller.account)
        if Capability.OS_PROCESS in controller.capabilities:
            self._keep_history()
            # A simulation starts at the fixed date ``EPOCH_NS``, with which a process on the real clock would disagree. Unless the user
            # has chosen a start or a snapshot, repeat the run from today's date. That run has another ``start_ns``, so it gets past here.
            if controller.wall_clock_ns is not None and self.config.start_ns == EPOCH_NS and self.config.snapshot is None:
                raise NeedsWallClock(controller.wall_clock_ns, self._exploration_run.without_webhook_server)
        return controller

    def spawn(self, *arguments: Any, **options: Any) -> Any:
        """See ``Cluster.spawn``."""
        self._keep_history()
        return super().spawn(*arguments, **options)

    def _keep_history(self) -> None:
        """Delay compaction, since a stale restart needs the revisions from before a long step."""
        if isinstance(self.apiserver, ApiServer):
            self.apiserver.compactor.interval_ns = 1000 * HOUR

    def run_for(self, duration: Duration, progress: OnProgress = None) -> Self:
        """See ``Cluster.run_for``."""
        run = self._exploration_run
        if not in_process(self.kernel):
            run.trace.timed_steps.add(run.trace.step)
        with run.step():
            return self if self._cut_step_short() else super().run_for(duration, progress)

    def run_until(
        self,
        condition: Any,
        timeout: Duration = "1h",
        progress: OnProgress = None,
        *,
        catch_up: bool | None = None,
        interval: Duration | None = None,
    ) -> Self:
        """See ``Cluster.run_until``."""
        run = self._exploration_run
        if not in_process(self.kernel):
            run.trace.condition_steps.add(run.trace.step)
        with run.step():
            if self._cut_step_short():  # no search plans that, but a replay string of 0.8.0 may
                return self
            try:
                return super().run_until(condition, self._with_recovery_time(timeout), progress, catch_up=catch_up, interval=interval)
            except NotConverged:
                if not run.injector.is_controller_down:
                    raise
                # The condition cannot come true while the controller is down, so go on as a user would. The controller is then not blamed
                # if a later assertion of the scenario fails.
                run.has_checked_in_downtime = True
                if catch_up:  # it never returns while the condition is false
                    raise
                return self

    def run_until_converged(self, timeout: Duration = "1h", progress: OnProgress = None) -> Self:
        """See ``Cluster.run_until_converged``."""
        run = self._exploration_run
        with run.step():
            if self._cut_step_short():
                return self
            # A planned fault may stall a watch until a later step (``through``). Then stop waiting as soon as it does.
            if any(each.verb == "watch" and each.through > run.trace.step for each in run.plan):
                run.await_condition(lambda _: run.injector.is_watch_stalled or self.converged, timeout)
                if run.injector.is_watch_stalled:
                    return super().run_for("1s")  # the cluster cannot converge while a fault stalls the watch
            has_converged = converge(self, self._with_recovery_time(timeout), progress)
            if not has_converged and not run.expects_faults:
                super().run_for(Nanoseconds(RECOVERY_NS))  # a CronJob has to run as often as it does with faults
            return self

    def _cut_step_short(self) -> bool:
        """Run the step if it is to be shortened, and return whether it is. A wait of a spawned function is no step."""
        return not in_process(self.kernel) and self._exploration_run.cut_step_short()

    def _apply(self, manifest: Manifest) -> list[Object]:
        """Record what the scenario applies. In a search of edits, ``substitute`` changes the sample or leaves it out."""
        run = self._exploration_run
        if not in_process(self.kernel):  # a spawned function is no part of the scenario
            run.applied += manifest.items
            manifest = replace(manifest, items=tuple(filter(None, map(run.setup.substitute, manifest.items))))
        return self._retrying(partial(super()._apply, manifest))

    def _call(self, verb: str, kind: str, namespace: str, name: str = "", **request_fields: Any) -> Any:
        """Send a request of the scenario. The run notes it, in case it looks for the work of a controller that a fault keeps down."""
        resource = resource_of(self.apiserver, kind).name
        self._exploration_run.note_request(resource)
        if verb == "delete" and not in_process(self.kernel):
            request_fields["options"] = self._exploration_run.delete_options(resource, request_fields.get("options", {}))
        return self._retrying(partial(super()._call, verb, kind, namespace, name, **request_fields))

    def _can_read_store(self, resource: str) -> bool:
        """Note a read as ``_call`` does, since a read that goes straight to the store does not pass through that method."""
        self._exploration_run.note_request(resource)
        return super()._can_read_store(resource)

    def _retrying[Result](self, send: Callable[[], Result]) -> Result:
        """Send a request of the scenario again, as a user would, while a fault keeps the operator from serving its webhook."""
        for delay in WEBHOOK_RETRY_DELAYS:
            try:
                return send()
            except (ApiError, ManifestError) as error:
                run = self._exploration_run
                # Waiting means running the cluster, which is impossible in a callback of its own event loop (``is_running``).
                if not run.trace.fault_count or self.kernel.is_running or not _is_webhook_failure(error):
                    raise
            run.injector.resume_controller()  # it cannot stay down until a change that it has to admit
            Cluster.run_for(self, delay)  # bypasses this class's ``run_for``, so that the wait is no step
        return send()

    def _with_recovery_time(self, timeout: Duration) -> int:
        run = self._exploration_run
        stuck_ns = SECOND * sum(each.seconds for each in run.plan if each.kind == STUCK_TERMINATION)  # a long back-off may follow that
        return Nanoseconds(duration_ns("timeout", timeout) + (RECOVERY_NS + stuck_ns if run.expects_faults else 0))


def _is_webhook_failure(error: ApiError | ManifestError) -> bool:
    if isinstance(error, ApiError):
        return isinstance(error, WebhookFailed)
    return any(each.code == WebhookFailed.problem_code for each in error.problems)
