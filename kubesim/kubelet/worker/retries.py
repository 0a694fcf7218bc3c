"""Decides whether the simulation must wait for a failing Pod's next retry before the cluster counts as converged (idle).

A retry after the maximum back-off is normally not waited for; otherwise a cluster with a crash loop would never converge. That is right
only if the retry is going to fail in the same way. So the simulation does wait if the cause of the failure has changed, or if the
container's scripted ``behaviour`` (its crashes and exit codes) makes it succeed at a later start.
"""

from kubesim.kernel.rng import Stream
from kubesim.kubelet.backoff import BACKOFF_NS_MAX
from kubesim.kubelet.facts import INIT
from kubesim.kubelet.models.distribution import Distribution
from kubesim.kubelet.models.settings import COUNT_MAX
from kubesim.kubelet.pod_state import RUNNING, Container
from kubesim.kubelet.worker.context import PodContext


def cause_changed(worker: PodContext) -> None:
    """Make convergence wait for the Pod's next retry, because the cause of its failure may be gone."""
    state, kernel = worker.state, worker.node.kernel
    if state.terminating:
        return
    state.awaits_retry = True  # an attempt in flight still fails for the old cause
    # A container's ``history``, if it has one, holds its back-off: the reason, and the time of the next retry.
    retry_times_ns = [each.history.due_ns for each in state.containers if each.history is not None and each.status != RUNNING]
    # The latest retry of a container or of the sandbox, ignoring times that are too far ahead to be a back-off.
    due_ns = max(due for due in (*retry_times_ns, state.sandbox_due_ns) if due <= kernel.now_ns + BACKOFF_NS_MAX)
    if due_ns > kernel.now_ns:
        kernel.at(due_ns, _do_nothing)


def _do_nothing() -> None:
    """A timer callback whose only purpose is that the cluster does not count as idle before it fires."""


def should_await_retry(worker: PodContext) -> bool:
    """Whether convergence must wait for the retry that is being scheduled, because it may succeed. Clears ``awaits_retry``."""
    state = worker.state
    cause_has_changed = state.awaits_retry
    state.awaits_retry = False
    crashing = (each for each in state.containers if each.history is not None and each.history.reason == "CrashLoopBackOff")
    return cause_has_changed or any(_will_recover(worker, each) for each in crashing)


def _will_recover(worker: PodContext, container: Container) -> bool:
    """Whether a crash-looping container is scripted to stop failing at a later start."""
    behaviour, restarts = worker.behaviour.of(container.parsed.name), container.restarts
    keeps_running = container.parsed.kind != INIT and worker.pod["spec"].get("restartPolicy", "Always") == "Always"
    if behaviour.crashes is not None and restarts < behaviour.crashes.starts:  # it crashes on that many of its first starts
        return behaviour.crashes.starts < COUNT_MAX  # COUNT_MAX means that it always crashes
    if not isinstance(behaviour.exit_codes, Distribution) and 0 in behaviour.exit_codes[restarts + 1 :]:
        return True

    def succeeds(start: int) -> bool:
        # A throwaway random stream, so that the forecast does not affect the simulation.
        outcome = worker.node.model.run(Stream(0, "forecast"), behaviour, container.parsed, start, keeps_running)
        if outcome is None:  # it does not exit
            return True
        _, exit_code = outcome
        return exit_code == 0 and not keeps_running

    return not succeeds(restarts) and succeeds(restarts + 1)
