"""Decide whether the kubelet restarts a container that has exited, from its ``restartPolicyRules`` and its restart policy.

The action RestartAllContainers kills the Pod's running containers without a grace period. All containers then start again in the same
sandbox, beginning with the init containers, without back-off.

A ``Container`` is the kubelet's state for one container. Its ``parsed`` attribute, a ``ParsedContainerSpec``, is the parsed spec, and its
``history`` has the last exit code and the back-off.

Upstream: pkg/api/v1/pod/util.go (ContainerShouldRestart), pkg/kubelet/container/helpers.go, kuberuntime_manager.go (computePodActions,
getContainersToReset, doBackOff).
"""

from kubesim.api.resources import quantities_of
from kubesim.kubelet import termination
from kubesim.kubelet.backoff import BACKOFF_NS_MAX, Backoff
from kubesim.kubelet.facts import EPHEMERAL, RESTART_ALL, ParsedContainerSpec
from kubesim.kubelet.pod_state import RUNNING, WAITING, Call, Container, PodState

REASON = "RestartingAllContainers"
MESSAGE = "The container is removed because RestartAllContainers in place"


def should_restart(container: Container) -> bool:
    """Whether a container that has ended is to be started again."""
    history = container.history
    assert history is not None
    return history.force_restart or restarts_by_exit_code(container)


def decide_after_failed_probe(container: Container, now_ns: int) -> None:
    """After a stop for a failed probe, restart the container at once, unless the back-off from its previous exit is still running.

    Upstream stops and starts it in one sync, with the status from before the stop. So neither this exit's time nor its code counts, and
    the history must not have them yet. If the start is put off, the next sync sees an ordinary exit.
    """
    history = container.history
    assert history is not None
    if container.parsed.restart == "Never" or history.force_restart:
        return
    if history.backoff is not None and now_ns < history.backoff.due_ns(history.finished_ns):
        return
    history.force_restart = True
    if container.restarts:  # the first stop finds no exited container, and so starts no back-off
        history.backoff = history.backoff or Backoff()
        history.backoff.record_retry(failed_ns=now_ns, now_ns=now_ns)


def outlasts_longest_backoff(container: Container) -> bool:
    """Whether the back-off is at its maximum, and the last run was longer still. A probe that keeps failing then never makes it wait."""
    history = container.history
    if history is None or history.backoff is None or history.last_run is None:
        return False
    run_ns = history.last_run.ended_ns - history.last_run.started_ns
    return history.backoff.delay_ns == BACKOFF_NS_MAX <= run_ns


def restarts_by_exit_code(container: Container) -> bool:
    """Whether the container's policy or one of its rules restarts it after its last exit code."""
    history = container.history
    assert history is not None
    policy = container.parsed.restart
    return policy == "Always" or (policy == "OnFailure" and history.exit_code != 0) or bool(matching_action(container))


def matching_action(container: Container) -> str:
    """The action of the first rule that matches the container's last exit code; "" if none does."""
    history = container.history
    assert history is not None
    # ``is_in`` is True for the operator In and False for NotIn.
    return next((rule.action for rule in container.parsed.rules if (history.exit_code in rule.codes) == rule.is_in), "")


def triggers_restart_all(container: Container) -> bool:
    return matching_action(container) == RESTART_ALL


def advance_restart_all(state: PodState, calls: list[Call]) -> bool:
    """Advance RestartAllContainers: kill the running containers, or reset all containers once none is running.

    Return True once they are reset. The requests to stop containers are appended to ``calls``, for the Pod worker to carry out.
    """
    containers = [each for each in state.containers if each.parsed.kind != EPHEMERAL]
    running = [each for each in containers if each.status == RUNNING]
    for container in running:
        if not container.ensure_history().stopping:
            termination.stop_container(container, grace_ns=0, message="killing", calls=calls)
    if running:
        return False
    for container in containers:
        if container.attempt:  # it has been started at least once
            _reset(container)
    state.restarting = False
    state.initialized = not state.parsed.has_init
    return True


def _reset(container: Container) -> None:
    """Put a container back into the waiting state, so that it starts again without a back-off."""
    history = container.ensure_history()
    history.due_ns = 0  # the earliest time of the next start
    history.show_backoff_ns = 0  # when the waiting reason would change to CrashLoopBackOff; 0 clears it
    history.force_restart = True  # this is no failure, so the back-off does not grow
    if container.status != WAITING:
        container.status = WAITING
        container.restarts += 1
        container.ready = False
        history.reason, history.message = REASON, MESSAGE
        container.keep_last_run({"exitCode": 137, "reason": REASON, "message": MESSAGE})  # 137 means SIGKILL


def resize_requires_restart(old: ParsedContainerSpec, new: ParsedContainerSpec) -> bool:
    """Whether a container's ``resizePolicy`` requires a restart for this change of its resources."""
    policies = new.spec.get("resizePolicy") or ()
    restarting_resources = [each["resourceName"] for each in policies if each["restartPolicy"] == "RestartContainer"]
    return any(_request_and_limit(old, name) != _request_and_limit(new, name) for name in restarting_resources)


def _request_and_limit(container: ParsedContainerSpec, resource: str) -> tuple[object, object]:
    limit = quantities_of(container.spec, "limits").get(resource) or container.pod_limits.get(resource)
    return quantities_of(container.spec, "requests").get(resource), limit
