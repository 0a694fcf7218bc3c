"""Whether a container restarts after it exits: by its ``restartPolicyRules``, or else by its restart policy.

The action RestartAllContainers kills the Pod's running containers without a grace period. All containers then start again in the same
sandbox, beginning with the init containers, without back-off.

Upstream: pkg/api/v1/pod/util.go (ContainerShouldRestart), pkg/kubelet/container/helpers.go, kuberuntime_manager.go (getContainersToReset).
"""

from kubesim.kubelet import closing
from kubesim.kubelet.facts import EPHEMERAL, RESTART_ALL, ContainerFacts
from kubesim.kubelet.pod_state import RUNNING, WAITING, Call, Container, PodState

REASON = "RestartingAllContainers"
MESSAGE = "The container is removed because RestartAllContainers in place"


def restarts(container: Container) -> bool:
    """Whether a container that has ended is to be started again."""
    history = container.history
    assert history is not None
    policy = container.facts.restart
    return history.force or policy == "Always" or (policy == "OnFailure" and history.exit_code != 0) or bool(action(container))


def action(container: Container) -> str:
    """The action of the first rule that matches the container's last exit code; "" if none does."""
    history = container.history
    assert history is not None
    return next((rule.action for rule in container.facts.rules if (history.exit_code in rule.codes) == rule.is_in), "")


def begins_anew(container: Container) -> bool:
    """Whether this container's exit triggers RestartAllContainers."""
    return action(container) == RESTART_ALL


def cleared(state: PodState, calls: list[Call]) -> bool:
    """Advance RestartAllContainers: kill the running containers, or reset all of them once none runs. Returns whether they are reset."""
    containers = [each for each in state.containers if each.facts.kind != EPHEMERAL]
    running = [each for each in containers if each.status == RUNNING]
    for container in running:
        if not container.past().stopping:
            closing.stop(container, 0, "killing", calls)
    if running:
        return False
    for container in containers:
        if container.attempt:
            _reset(container)
    state.restarting = False
    state.initialized = not state.facts.has_init
    return True


def _reset(container: Container) -> None:
    history = container.past()
    history.due_ns = history.flip_ns = 0
    history.force = True  # this is no failure, so the back-off does not grow
    if container.status != WAITING:
        container.status = WAITING
        container.restarts += 1
        container.ready = False
        history.reason, history.message = REASON, MESSAGE
        history.last = {"exitCode": 137, "reason": REASON, "message": MESSAGE}


def must_restart(old: ContainerFacts, new: ContainerFacts) -> bool:
    """Whether a container's ``resizePolicy`` requires a restart for this change of its resources."""
    before, after = old.spec.get("resources") or {}, new.spec.get("resources") or {}
    if before == after:
        return False
    policies = {each["resourceName"]: each["restartPolicy"] for each in new.spec.get("resizePolicy") or ()}
    return any(
        policies.get(name) == "RestartContainer" and (before.get(part) or {}).get(name) != (after.get(part) or {}).get(name)
        for part in ("requests", "limits")
        for name in ("cpu", "memory")
    )
