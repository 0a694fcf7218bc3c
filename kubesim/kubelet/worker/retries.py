"""Decide whether a cluster must wait for a Pod's next try before it counts as idle.

A try after the longest back-off is a background timer, or a crash loop would never converge. That holds only while the try will end as
the last one did: it is waited for when its cause has changed, or when the model lets a later start succeed.
"""

from kubesim.kernel.rng import Stream
from kubesim.kubelet.backoff import BACKOFF_NS_MAX
from kubesim.kubelet.facts import INIT
from kubesim.kubelet.models.distribution import Distribution
from kubesim.kubelet.models.settings import COUNT_MAX
from kubesim.kubelet.pod_state import RUNNING, Container
from kubesim.kubelet.worker.context import PodContext


def cause_changed(worker: PodContext) -> None:
    """What kept a Pod from starting may be gone: wait for its next try."""
    state, kernel = worker.state, worker.node.kernel
    if state.closing:
        return
    state.awaits_retry = True  # a try that is under way still fails for the old cause
    dues = [each.history.due_ns for each in state.containers if each.history is not None and each.status != RUNNING]
    due_ns = max(due for due in (*dues, state.sandbox_due_ns) if due <= kernel.now_ns + BACKOFF_NS_MAX)
    if due_ns > kernel.now_ns:
        kernel.at(due_ns, _keep_busy)


def _keep_busy() -> None:
    """An event whose only effect is that the cluster is not idle before it."""


def is_awaited(worker: PodContext) -> bool:
    """Whether the try that is being scheduled may end differently from the last one."""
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
