"""Decides whether convergence must wait for a failing Pod's next retry.

A retry after the maximum back-off is a background timer, or a crash loop would never converge. That is right only while the retry will fail
in the same way. So it is awaited if the cause of the failure has changed, or if the model lets a later start succeed.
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
    if state.closing:
        return
    state.awaits_retry = True  # an attempt in flight still fails for the old cause
    dues = [each.history.due_ns for each in state.containers if each.history is not None and each.status != RUNNING]
    due_ns = max(due for due in (*dues, state.sandbox_due_ns) if due <= kernel.now_ns + BACKOFF_NS_MAX)
    if due_ns > kernel.now_ns:
        kernel.at(due_ns, _keep_busy)


def _keep_busy() -> None:
    """An event whose only effect is that the cluster is not idle before it."""


def is_awaited(worker: PodContext) -> bool:
    """Whether the retry that is being scheduled may end differently from the last attempt."""
    state = worker.state
    has_changed, state.awaits_retry = state.awaits_retry, False
    crashing = (each for each in state.containers if each.history is not None and each.history.reason == "CrashLoopBackOff")
    return has_changed or any(_recovers(worker, each) for each in crashing)


def _recovers(worker: PodContext, container: Container) -> bool:
    behaviour, restarts = worker.behaviour.of(container.facts.name), container.restarts
    stays = container.facts.kind != INIT and worker.pod["spec"].get("restartPolicy", "Always") == "Always"
    if behaviour.crashes is not None and restarts < behaviour.crashes.starts:
        return behaviour.crashes.starts < COUNT_MAX
    if not isinstance(behaviour.exit_codes, Distribution) and 0 in behaviour.exit_codes[restarts + 1 :]:
        return True

    def succeeds(start: int) -> bool:
        run = worker.node.model.run(Stream(0, "forecast"), behaviour, container.facts, start, stays)
        return run is None or (run[1] == 0 and not stays)

    return not succeeds(restarts) and succeeds(restarts + 1)
