"""Pod termination, a part of the kubelet's Pod state machine. Regular containers stop together, and then the sidecars one by one in reverse
order. All preStop hooks start together, and a sidecar waits for its turn only until the grace period ends.

The cause may be a delete, a deadline, an eviction, or that all containers have finished. In each case the terminal phase is reported, and
the API object deleted, only after the last container has stopped.

The functions here do no I/O. They update the ``PodState``, and append the actions that the Pod worker must perform to ``calls``. An action
is a tuple that begins with its kind: RECORD an Event, STOP a container, ABORT_SYNC (cancel the Pod's setup), TEARDOWN the sandbox and
volumes, DELETE the API object, or FORGET the Pod.

In a ``PodState``, ``deleted`` means that the Pod has a deletionTimestamp, ``gone`` that its API object is removed, ``done`` that
termination has finished, and ``dirty`` that a status update is due. A container's ``attempt`` is nonzero once it has been started.

Upstream: pkg/kubelet/pod_workers.go (SyncTerminatingPod, SyncTerminatedPod), kuberuntime_termination_order.go.
"""

from kubesim.kubelet.facts import APP, EPHEMERAL, SIDECAR
from kubesim.kubelet.pod_state import (
    ABORT_SYNC,
    BACKGROUND,
    DELETE,
    EXITED,
    FAILED,
    FORGET,
    NEVER_NS,
    PRE_STOP,
    RECORD,
    RUNNING,
    STOP,
    SUCCEEDED,
    TEARDOWN,
    TIMER,
    WAITING,
    Call,
    Container,
    PodState,
)

UNKNOWN_REASON = "ContainerStatusUnknown"
UNKNOWN_MESSAGE = "The container could not be located when the pod was terminated"
STUCK_SANDBOX_MESSAGE = (
    'error killing pod: failed to "KillPodSandbox" for "{}" with KillPodSandboxError: '
    '"rpc error: code = DeadlineExceeded desc = context deadline exceeded"'
)


def stop_container(container: Container, grace_ns: int, message: str, calls: list[Call]) -> None:
    """Stop a running container. A second call can set another grace period."""
    history = container.ensure_history()
    if not history.stopping and history.hook_end_ns is None:
        calls.append((RECORD, "Normal", "Killing", message, container.parsed.index))
    history.stopping = True
    calls.append((STOP, container.parsed.index, container.attempt, grace_ns))


def delete(state: PodState, grace_ns: int, now_ns: int, calls: list[Call]) -> None:
    """Handle a deletionTimestamp: terminate within ``grace_ns``, unless an earlier deadline applies already."""
    is_first_delete = not state.deleted
    state.deleted = True
    if state.done:
        if is_first_delete:
            calls.append((DELETE,))
        return
    _terminate(state, grace_ns, now_ns, calls)


def kill(state: PodState, reason: str, message: str, grace_ns: int, now_ns: int, calls: list[Call]) -> None:
    """Terminate the Pod as Failed with this reason, as for an eviction. Does nothing if it is terminating already."""
    if not state.terminating:
        state.final_phase, state.reason, state.message = FAILED, reason, message
        _terminate(state, grace_ns, now_ns, calls)


def complete(state: PodState, phase: str, now_ns: int, calls: list[Call]) -> None:
    """Terminate a Pod whose regular containers have all finished, or whose init container has failed for good. This stops its sidecars."""
    state.final_phase = phase
    _terminate(state, state.parsed.grace_ns, now_ns, calls)


def on_object_removed(state: PodState, now_ns: int, calls: list[Call]) -> None:
    """Handle the removal of the API object: stop the containers, and report no more status."""
    state.gone = True
    state.dirty = False
    if state.done:
        calls.append((FORGET,))
    elif state.is_sandbox_stuck and state.terminating:  # a forced deletion ends that fault for this Pod
        advance(state, now_ns, calls)
    else:
        _terminate(state, state.parsed.grace_ns, now_ns, calls)


def _terminate(state: PodState, grace_ns: int, now_ns: int, calls: list[Call]) -> None:
    """Begin termination, or bring its deadline forward if ``grace_ns`` ends earlier. Then stop the next containers."""
    deadline_ns = now_ns + grace_ns
    is_deadline_earlier = state.terminating and deadline_ns < state.kill_at_ns
    if not state.terminating:
        state.terminating = True
        if state.syncing:
            state.syncing = False
            calls.append((ABORT_SYNC,))
        state.kill_at_ns = deadline_ns
    elif is_deadline_earlier:
        state.kill_at_ns = deadline_ns
        for container in state.containers:
            if container.status == RUNNING and container.history is not None and container.history.stopping:
                stop_container(container, grace_ns, "", calls)
    else:
        return
    advance(state, now_ns, calls)
    if state.parsed.has_init:
        _prepare_waiting_sidecars(state, calls)


def _prepare_waiting_sidecars(state: PodState, calls: list[Call]) -> None:
    """Start the preStop hooks of the sidecars that wait for their turn, and set the timer that ends their wait."""
    waiting = [each for each in state.containers if each.status == RUNNING and not each.ensure_history().stopping]
    for container in reversed(waiting):
        if container.ensure_history().hook_end_ns is None:
            calls.append((RECORD, "Normal", "Killing", f"Stopping container {container.parsed.name}", container.parsed.index))
            calls.append((PRE_STOP, container.parsed.index))
    if waiting:
        calls.append((TIMER, state.kill_at_ns, BACKGROUND))


def advance(state: PodState, now_ns: int, calls: list[Call]) -> None:
    """Stop the next containers in termination order, or finish if none is running."""
    running = [container for container in state.containers if container.status == RUNNING]
    if not running:
        if state.is_sandbox_stuck and state.sandbox and state.deleted and not state.gone:
            calls.append((RECORD, "Warning", "FailedKillPod", STUCK_SANDBOX_MESSAGE.format(state.metadata["uid"]), None))
        else:
            _finish(state, calls)
        return
    if now_ns >= state.kill_at_ns:
        next_to_stop = running
    else:  # all containers other than sidecars, or else the last sidecar
        next_to_stop = [container for container in running if container.parsed.kind != SIDECAR] or running[-1:]
    for container in next_to_stop:
        if container.history is None or not container.history.stopping:
            grace_ns = max(state.kill_at_ns - now_ns, 0)
            stop_container(container, grace_ns, f"Stopping container {container.parsed.name}", calls)


def _finish(state: PodState, calls: list[Call]) -> None:
    state.done = True
    has_completed = state.final_phase and not state.reason  # the Pod was neither deleted nor killed
    if not has_completed or (state.parsed.has_init and _has_sidecar_in_backoff(state)):
        _mark_waiting_as_terminated(state)
    state.phase = state.final_phase or phase_by_exit_codes(state)
    state.sandbox = False
    state.wake_ns = NEVER_NS
    state.dirty = not state.gone
    calls.append((TEARDOWN,))
    if state.gone:
        calls.append((FORGET,))
    elif state.deleted:
        calls.append((DELETE,))


def _has_sidecar_in_backoff(state: PodState) -> bool:
    return any(each.parsed.kind == SIDECAR and each.status == WAITING and each.attempt for each in state.containers)


def _mark_waiting_as_terminated(state: PodState) -> None:
    """Give the waiting containers of a Pod that has ended a terminated state, as upstream does.

    In a deleted Pod, a container in back-off keeps its last exit code. Otherwise a container that should have been running gets exit code
    137 and ContainerStatusUnknown. A regular container should have been running once the Pod is initialized. An init container should have
    been if it is the first one, or comes no later than the last one that has started.
    """
    # The kinds below APP (regular containers) are init containers and sidecars.
    last_started_init = max((each.parsed.index for each in state.containers if each.attempt and each.parsed.kind < APP), default=0)
    for container in state.containers:
        if container.status != WAITING or container.parsed.kind == EPHEMERAL:
            continue
        should_have_run = state.initialized if container.parsed.kind == APP else container.parsed.index <= last_started_init
        if container.attempt and state.deleted:
            container.status = EXITED
        elif container.attempt or should_have_run:
            history = container.ensure_history()
            history.exit_code, history.exit_reason, history.exit_message = 137, UNKNOWN_REASON, UNKNOWN_MESSAGE
            container.status = EXITED


def phase_by_exit_codes(state: PodState) -> str:
    """The final phase of a Pod: Succeeded only if every regular container has run and exited with 0."""
    for container in state.containers:
        if container.parsed.kind == APP and (container.history is None or container.status != EXITED or container.history.exit_code):
            return FAILED
    return SUCCEEDED
