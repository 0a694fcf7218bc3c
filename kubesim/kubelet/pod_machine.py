"""The state machine of one Pod on its node. ``step(state, event, now_ns)`` handles an event and returns the resulting actions as data.

Events and actions ("calls") are tuples, which ``pod_state.py`` lists; the ``PodWorker`` carries the calls out. The machine uses no clock,
randomness or I/O. It changes ``state`` in place, since a copy per event would be too slow. It sets ``state.dirty`` when the status has
changed, and ``status.render`` builds the status later, so simultaneous events yield one status update.

Like upstream's pod worker it is serial and level-triggered. After any event, ``_sync`` examines all containers and starts those that are
due. It returns a call ``(SYNC_POD, needs_sandbox, container indexes)``, and makes no other such call until SYNC events have reported the
results. The call ``(TIMER, time_ns, is_background)`` requests a WAKE event; a background timer does not keep the cluster from being idle.

A container's ``parsed`` attribute is its parsed spec, ``attempt`` counts its starts, and ``history`` has its last exit and its back-offs.
The kind ``APP`` is a regular container. A container's ``started`` is the flag in its status, whereas the Pod's ``state.started`` is the
text of its ``startTime``. ``state.restarting`` is true while the containers are being stopped for a RestartAllContainers rule.

The call ``(RECORD, type, reason, message, container index)`` records a Kubernetes Event; an index of None refers to the whole Pod.

Upstream: pkg/kubelet/pod_workers.go, kubelet.go (SyncPod), kuberuntime/kuberuntime_manager.go (computePodActions).
"""

from collections.abc import Callable, Sequence

from kubesim.kernel.time import SECOND, format_duration, format_time
from kubesim.kubelet import probing, restart_rules, termination
from kubesim.kubelet.backoff import BACKOFF_NS_MAX, Backoff
from kubesim.kubelet.facts import APP, EPHEMERAL, INIT, SIDECAR, ParsedContainerSpec, ParsedPodSpec
from kubesim.kubelet.pod_state import (
    BACKGROUND,
    BECOME_READY,
    EXITED,
    FAILED,
    MOUNT,
    NEVER_NS,
    RECORD,
    RUNNING,
    SYNC_POD,
    TEARDOWN,
    TIMER,
    WAITING,
    Call,
    Container,
    Event,
    PodState,
    StartResult,
)
from kubesim.kubelet.restart_rules import resize_requires_restart
from kubesim.types import Object

RELIST_NS = SECOND  # how often a kubelet polls its containers (PLEG relist); a back-off appears in the status this long after a failure
SANDBOX_RETRY_NS = 10 * SECOND
FOREGROUND_SANDBOX_TRIES = 30  # after this many failures, the retry is a background timer, so the cluster can count as idle
NEEDS_SANDBOX = True  # the ``needs_sandbox`` field of a SYNC_POD call
PULL_ERRORS = ("ErrImagePull", "ImagePullBackOff")
DEADLINE_MESSAGE = "Pod was active on the node longer than the specified deadline"


def step(state: PodState, event: Event, now_ns: int) -> list[Call]:
    """Handle one event, and return the calls to make, in order. O(containers)."""
    calls: list[Call] = []
    _HANDLERS[event[0]](state, event, now_ns, calls)
    return calls


def _on_start(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    state.started_ns = now_ns
    state.started = format_time(now_ns)
    state.dirty = True
    parsed = state.parsed
    if parsed.active_deadline_ns is not None:
        state.deadline_ns = now_ns + parsed.active_deadline_ns
        calls.append((TIMER, state.deadline_ns, BACKGROUND))
    if parsed.volume_refs or parsed.plugin_volumes:
        calls.append((MOUNT,))
        return
    state.mounted = True
    if parsed.has_init:
        _sync(state, now_ns, calls)
    else:  # a shortcut for what _sync would do
        state.syncing = True
        calls.append((SYNC_POD, NEEDS_SANDBOX, parsed.all_indexes))


def _on_reject(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, reason, message = event
    if state.started:  # the Pod was admitted before its node rebooted
        for container in state.containers:
            _reset_after_reboot(container, now_ns)
        state.sandbox = state.syncing = False
        calls.append((TEARDOWN,))
    else:
        state.started_ns = now_ns
        state.started = format_time(now_ns)
    state.phase, state.reason, state.message = FAILED, reason, f"Pod was rejected: {message}"
    state.done = state.terminating = state.rejected = state.dirty = True
    calls.append((RECORD, "Warning", reason, message, None))


def _on_update(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, pod, parsed = event
    metadata = pod["metadata"]
    if not state.started:  # deleted before it was admitted
        state.started = format_time(now_ns)
    if metadata.get("generation", 0) != state.generation:
        state.generation = metadata.get("generation", 0)
        state.dirty = state.dirty or not state.done
    if parsed is not state.parsed:
        _apply_new_spec(state, parsed, now_ns, calls)
    if state.parsed.readiness_gates and not state.done:
        state.dirty = True
    if "deletionTimestamp" in metadata:
        termination.delete(state, (metadata.get("deletionGracePeriodSeconds") or 0) * SECOND, now_ns, calls)


def _apply_new_spec(state: PodState, parsed: ParsedPodSpec, now_ns: int, calls: list[Call]) -> None:
    """Apply a changed spec: restart containers with a new image, add ephemeral containers, and update the active deadline."""
    state.parsed = parsed
    if parsed.active_deadline_ns is not None and not state.done:
        state.deadline_ns = state.started_ns + parsed.active_deadline_ns
        calls.append((TIMER, max(state.deadline_ns, now_ns), BACKGROUND))
    needs_sync = len(parsed.containers) > len(state.containers)  # ephemeral containers can be added, but never removed
    for container, new in zip(state.containers, parsed.containers):
        old, container.parsed = container.parsed, new
        if old.image != new.image and container.history is not None:  # its back-off applied to the old image
            container.history.reset_backoffs()
            needs_sync = True
        restart_reason = _restart_reason(old, new)
        if restart_reason and container.status == RUNNING and not state.terminating:
            container.ensure_history().force_restart = True
            termination.stop_container(container, parsed.grace_ns, f"Container {new.name} {restart_reason}", calls)
    if needs_sync:
        state.containers += [Container(each) for each in parsed.containers[len(state.containers) :]]
        state.dirty = state.dirty or not state.done
        _sync(state, now_ns, calls)


def _restart_reason(old: ParsedContainerSpec, new: ParsedContainerSpec) -> str:
    if old.image != new.image:
        return "definition changed, will be restarted"
    return "resize requires restart" if resize_requires_restart(old, new) else ""


def _on_volumes_mounted(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    state.mounted = True
    _sync(state, now_ns, calls)


def _on_wake(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    if state.terminating:
        if not state.done:
            termination.advance(state, now_ns, calls)
        return
    if now_ns >= state.deadline_ns:
        calls.append((RECORD, "Normal", "DeadlineExceeded", DEADLINE_MESSAGE, None))
        termination.kill(state, "DeadlineExceeded", DEADLINE_MESSAGE, state.parsed.grace_ns, now_ns, calls)
        return
    for container in state.containers:
        if container.history is not None and container.status != RUNNING:
            _show_backoff(state, container, now_ns, calls)
    _sync(state, now_ns, calls)


def _show_backoff(state: PodState, container: Container, now_ns: int, calls: list[Call]) -> None:
    """Change a failed container's waiting reason to CrashLoopBackOff or ImagePullBackOff, one relist after the failure."""
    history = container.history
    assert history is not None
    if not history.show_backoff_ns or now_ns < history.show_backoff_ns:
        return
    history.show_backoff_ns = 0
    if now_ns >= history.due_ns:
        return
    name, index = container.parsed.name, container.parsed.index
    if history.reason not in PULL_ERRORS:
        assert history.backoff is not None
        container.keep_last_run(terminated_state(container))
        history.reason = "CrashLoopBackOff"
        wait = format_duration(history.backoff.delay_ns)
        history.message = f"back-off {wait} restarting failed container={name} pod={state.full_name}"
        container.status = WAITING
        calls.append((RECORD, "Warning", "BackOff", f"Back-off restarting failed container {name} in pod {state.full_name}", index))
    else:
        text = f'Back-off pulling image "{container.parsed.image}"'
        history.message = f"{text}: {history.reason}: {history.message}"
        history.reason = "ImagePullBackOff"
        calls.append((RECORD, "Normal", "BackOff", text, index))
        calls.append((RECORD, "Warning", "Failed", "Error: ImagePullBackOff", index))
    state.dirty = True


def _sync(state: PodState, now_ns: int, calls: list[Call]) -> None:
    """Start the sandbox and the containers that are due, or terminate the Pod if none will run again."""
    if state.syncing or state.terminating or not state.mounted or (not state.sandbox and now_ns < state.sandbox_due_ns):
        return
    if state.restarting and not restart_rules.advance_restart_all(state, calls):
        return
    due = _init_container_to_start(state, now_ns, calls)
    if state.initialized and not state.terminating:
        due = _regular_containers_to_start(state, now_ns, calls)
    if state.parsed.has_ephemeral and not state.terminating:
        due = (*due, *_ephemeral_containers_to_start(state, now_ns, calls))
    if due:
        state.syncing = True
        calls.append((SYNC_POD, not state.sandbox, due))


def _init_container_to_start(state: PodState, now_ns: int, calls: list[Call]) -> tuple[int, ...]:
    """The next init container to start, if any. Sets ``initialized`` once all have succeeded and all sidecars have started."""
    if state.initialized:
        return ()
    for container in state.containers:
        kind = container.parsed.kind
        if kind == APP:
            break
        if container.status == RUNNING:
            if kind == SIDECAR and container.started:
                continue
            return ()
        if container.status == EXITED and kind == INIT:
            assert container.history is not None
            if not container.history.exit_code and not container.history.force_restart:
                continue
            if not restart_rules.should_restart(container):
                termination.complete(state, FAILED, now_ns, calls)
                return ()
        if not _wake_time(container, now_ns):
            return (container.parsed.index,)
        _set_timer(state, [container], now_ns, calls)
        return ()
    state.initialized = True
    return ()


def _regular_containers_to_start(state: PodState, now_ns: int, calls: list[Call]) -> tuple[int, ...]:
    """The regular and sidecar containers to start now. Terminates the Pod if all regular ones have finished for good."""
    due = []
    waiting = []
    has_unfinished = False
    for container in state.containers:
        parsed = container.parsed
        if parsed.kind in (INIT, EPHEMERAL):
            continue
        if container.status != RUNNING:
            if container.status == EXITED and not restart_rules.should_restart(container):
                continue
            if _wake_time(container, now_ns):
                waiting.append(container)
            else:
                due.append(parsed.index)
        has_unfinished = has_unfinished or parsed.kind == APP
    if not has_unfinished:
        termination.complete(state, termination.phase_by_exit_codes(state), now_ns, calls)
        return ()
    if waiting:
        _set_timer(state, waiting, now_ns, calls)
    return tuple(due)


def _ephemeral_containers_to_start(state: PodState, now_ns: int, calls: list[Call]) -> list[int]:
    """The ephemeral containers to start now. Each runs once, independently of the others."""
    due = []
    for container in state.containers:
        if container.parsed.kind == EPHEMERAL and container.status == WAITING and not container.attempt:
            if _wake_time(container, now_ns):
                _set_timer(state, [container], now_ns, calls)
            else:
                due.append(container.parsed.index)
    return due


def _wake_time(container: Container, now_ns: int) -> int:
    """Return 0 if a stopped container may start now, and otherwise when to examine it again.

    That is when its status should begin to show the back-off, or else when the back-off ends.
    """
    history = container.history
    if history is None or history.due_ns <= now_ns:
        return 0
    return history.show_backoff_ns if now_ns < history.show_backoff_ns < history.due_ns else history.due_ns


def _set_timer(state: PodState, waiting: Sequence[Container], now_ns: int, calls: list[Call]) -> None:
    """Request a WAKE event for the first of the ``waiting`` containers, unless an earlier one is pending.

    It is a background timer once all their back-offs have reached the maximum. So a cluster with a crash-looping Pod can count as idle,
    however the loops of the containers interleave.
    """
    time_ns = min(_wake_time(container, now_ns) for container in waiting)
    has_earlier_timer = now_ns < state.wake_ns <= time_ns
    if time_ns < NEVER_NS and not has_earlier_timer:
        state.wake_ns = time_ns
        # An ephemeral container asks for its timer afterwards, and may then find this one pending.
        ephemeral = [each for each in state.containers if each.parsed.kind == EPHEMERAL]
        is_awaited = any(_is_due_soon(each, now_ns) and not _shows_longest_backoff(each) for each in (*waiting, *ephemeral))
        calls.append((TIMER, time_ns, not is_awaited))


def _is_due_soon(container: Container, now_ns: int) -> bool:
    """Whether a container waits, and for less than the maximum back-off. The margin is for the relist that follows a failure."""
    return now_ns < _wake_time(container, now_ns) < now_ns + BACKOFF_NS_MAX - 2 * RELIST_NS


def _shows_longest_backoff(container: Container) -> bool:
    """Whether a waiting container's status shows a back-off that has reached the maximum."""
    history = container.history
    assert history is not None
    backoff = {"CrashLoopBackOff": history.backoff, "ImagePullBackOff": history.pull_backoff}.get(history.reason)
    return backoff is not None and backoff.delay_ns == BACKOFF_NS_MAX


def _forget_timer(state: PodState) -> None:
    """Call this when a container begins to wait. The pending timer may be a background timer, which must not stand for its own."""
    state.wake_ns = 0


def _on_sync(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    """Handle the progress of a SYNC_POD call: the sandbox's IP, the results of container starts, and the end of the call."""
    _, is_done, ip, results, error = event
    if ip is not None:
        state.sandbox = True
        state.ip = ip
    started_count = 0
    for result in results:
        started_count += _record_start(state, result, now_ns, calls)
    if not is_done:
        return
    state.syncing = False
    if error:
        state.sandbox_failures += 1
        state.sandbox_due_ns = now_ns + SANDBOX_RETRY_NS
        calls.append((RECORD, "Warning", "FailedCreatePodSandBox", error, None))
        calls.append((TIMER, state.sandbox_due_ns, state.sandbox_failures >= FOREGROUND_SANDBOX_TRIES))
        return
    state.dirty = True
    if started_count < len(state.containers):  # otherwise all containers are running
        _sync(state, now_ns, calls)


def _record_start(state: PodState, result: StartResult, now_ns: int, calls: list[Call]) -> bool:
    """Record the result of starting one container, and return whether it runs."""
    index, time_ns, container_id, image_id, ready_delay_ns, error, _, _ = result
    container = state.containers[index]
    if error:
        _record_start_failure(container, result, now_ns)
        _forget_timer(state)
        return False
    if container.history is not None:
        _record_restart(container, now_ns)
    container.attempt += 1
    container.status = RUNNING
    container.started_ns = time_ns
    container.container_id = container_id
    container.image_id = image_id
    parsed = container.parsed
    if parsed.kind == EPHEMERAL:
        return True
    if parsed.has_probes:
        container.started = container.ready = False
        probing.begin(container, now_ns, calls)
        return True
    container.started = True
    if parsed.kind == INIT:  # ready when it has succeeded
        container.ready = False
        return True
    container.ready = ready_delay_ns == 0  # a delay of None means that it never becomes ready
    if ready_delay_ns:
        calls.append((BECOME_READY, index, container.attempt, time_ns + ready_delay_ns))
    return True


def _record_restart(container: Container, now_ns: int) -> None:
    """On a restart: move the last exit to ``lastState``, count the restart, and increase the back-off."""
    history = container.history
    assert history is not None
    if container.attempt and history.reason != restart_rules.REASON:  # RestartAllContainers has counted it already
        container.restarts += 1
    if container.status == EXITED:
        container.keep_last_run(terminated_state(container))
    has_crashed = container.status == EXITED or history.reason == "CrashLoopBackOff"
    if container.attempt and has_crashed and not history.force_restart:
        if history.backoff is None:
            history.backoff = Backoff()
        history.backoff.record_retry(history.finished_ns, now_ns)
    history.reason = history.message = ""
    history.due_ns = history.show_backoff_ns = 0
    history.stopping = history.force_restart = history.has_failed_probe = False


def _record_start_failure(container: Container, result: StartResult, now_ns: int) -> None:
    """Put a container that could not start into the waiting state.

    A failed image pull is retried after a back-off. Any other failure is retried at the ``retry_ns`` of ``result``.
    """
    history = container.ensure_history()
    if container.status == EXITED:
        container.keep_last_run(terminated_state(container))
    container.status = WAITING
    _, _, _, _, _, reason, message, retry_ns = result
    history.reason, history.message = reason, message
    if reason in PULL_ERRORS:
        if history.pull_backoff is None:
            history.pull_backoff = Backoff()
        history.pull_backoff.record_retry(failed_ns=now_ns, now_ns=now_ns)
        history.due_ns = now_ns + history.pull_backoff.delay_ns
        history.show_backoff_ns = now_ns + RELIST_NS
    else:
        history.due_ns = retry_ns
        history.show_backoff_ns = 0


def _on_exit(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, index, attempt, exit_code, reason, finished_ns = event
    container = state.containers[index]
    if container.attempt != attempt or container.status != RUNNING:
        return
    history = container.ensure_history()
    container.status = EXITED
    container.started = False
    container.ready = container.parsed.kind == INIT and exit_code == 0
    container.probes = None
    if history.has_failed_probe and not state.terminating:
        restart_rules.decide_after_failed_probe(container, finished_ns)
        if history.force_restart:  # this is the retry that a change of the cause was waiting for
            state.awaits_retry = False
    history.exit_code, history.exit_reason, history.finished_ns = exit_code, reason, finished_ns
    history.stopping = False
    state.dirty = True
    if state.terminating:
        termination.advance(state, now_ns, calls)
        return
    due_ns = finished_ns if history.backoff is None or history.force_restart else history.backoff.due_ns(finished_ns)
    history.due_ns = due_ns
    _forget_timer(state)
    backs_off = due_ns > now_ns + RELIST_NS and restart_rules.should_restart(container)
    history.show_backoff_ns = now_ns + RELIST_NS if backs_off else 0
    if state.parsed.may_restart_all and restart_rules.triggers_restart_all(container):
        state.restarting = True
    if container.parsed.kind == APP and not restart_rules.restarts_by_exit_code(container) and restart_rules.should_restart(container):
        # The API takes such an exit as final, and would refuse the restart. Upstream never reports it either, except in lastState.
        container.keep_last_run(terminated_state(container))
        container.status = WAITING
        history.reason = "ContainerCreating"
    _sync(state, now_ns, calls)


def _on_probe(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    index, attempt, kind = event[1:4]
    container = state.containers[index]
    if container.attempt == attempt and container.status == RUNNING and probing.is_active(state, kind):
        before = (container.started, container.ready)
        probing.handle_result(state, container, event, now_ns, calls)
        if before != (container.started, container.ready):
            state.dirty = True
            _sync(state, now_ns, calls)


def _on_ready(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, index, attempt = event
    container = state.containers[index]
    if container.attempt == attempt and container.status == RUNNING and not container.ready:
        container.ready = True
        state.dirty = True


def _on_gone(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    termination.on_object_removed(state, now_ns, calls)


def _on_reboot(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    """Recover from a reboot, which has ended all containers. Init containers run again, and the others follow their restart policy."""
    if state.done:
        return
    had_sandbox = state.sandbox
    state.sandbox = False
    state.ip = ""
    state.syncing = False
    state.sandbox_due_ns = state.wake_ns = 0
    state.dirty = True
    for container in state.containers:
        _reset_after_reboot(container, now_ns)
        if container.parsed.kind == INIT and container.status == EXITED:
            container.ensure_history().force_restart = True  # a new sandbox is initialised from the beginning
    state.initialized = not state.parsed.has_init
    if state.terminating:
        termination.advance(state, now_ns, calls)
        return
    if had_sandbox:
        calls.append((RECORD, "Normal", "SandboxChanged", "Pod sandbox changed, it will be killed and re-created.", None))
    if state.deadline_ns < NEVER_NS:
        calls.append((TIMER, max(state.deadline_ns, now_ns), BACKGROUND))
    if not state.mounted:
        calls.append((MOUNT,))
        return
    if state.parsed.restart_policy == "Never" and any(c.attempt for c in state.containers):
        # Its containers may have completed while the kubelet was down.
        termination.complete(state, termination.phase_by_exit_codes(state), now_ns, calls)
        return
    _sync(state, now_ns, calls)


def _reset_after_reboot(container: Container, now_ns: int) -> None:
    container.probes = None
    container.started = False
    if container.status == RUNNING:
        history = container.ensure_history()
        container.status = EXITED
        container.ready = False
        history.exit_code, history.exit_reason, history.exit_message, history.finished_ns = 255, "Unknown", "", now_ns
        history.stopping = False
    if container.history is not None:  # back-offs were only in the kubelet's memory
        container.history.reset_backoffs()


def _on_kill(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, reason, message, grace_ns, disruption = event
    if not state.terminating:
        state.disruption = disruption
    termination.kill(state, reason, message, grace_ns, now_ns, calls)


def _on_reprobe(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    for container in state.containers:
        if container.status == RUNNING and container.probes is not None:
            probing.resume_suspended(container, now_ns, calls)


def _on_retry(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    """Retry a waiting container, because the image, ConfigMap or Secret that it lacked exists now."""
    _, index, retry_ns = event
    container = state.containers[index]
    if container.history is not None and container.status == WAITING and not state.terminating:
        container.history.due_ns = max(retry_ns, now_ns)
        _forget_timer(state)
        _sync(state, now_ns, calls)


def _on_resume(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    """Start the probes and timers of a Pod whose state was rebuilt from its reported status."""
    _, ready_delays_ns = event
    for container, delay_ns in zip(state.containers, ready_delays_ns):
        if container.status != RUNNING or container.parsed.kind not in (SIDECAR, APP):
            continue
        if container.parsed.has_probes:
            probing.begin_for_adopted(container, now_ns, calls)
        elif not container.ready and delay_ns is not None:
            calls.append((BECOME_READY, container.parsed.index, container.attempt, max(container.started_ns + delay_ns, now_ns)))
    for container in state.containers:
        # No attempt has failed here yet, so the next one may succeed, even after the maximum back-off.
        if _is_due_soon(container, now_ns) and _shows_longest_backoff(container):
            calls.append((TIMER, _wake_time(container, now_ns), not BACKGROUND))
    if state.parsed.active_deadline_ns is not None:
        state.deadline_ns = state.started_ns + state.parsed.active_deadline_ns
        calls.append((TIMER, max(state.deadline_ns, now_ns), BACKGROUND))
    if state.mounted:
        _sync(state, now_ns, calls)
    else:
        calls.append((MOUNT,))


def terminated_state(container: Container) -> Object:
    """Return the ``terminated`` state for a container's status, with upstream's field order."""
    history = container.history
    assert history is not None
    state: Object = {"exitCode": history.exit_code, "reason": history.exit_reason}
    if history.exit_message:
        state["message"] = history.exit_message
    if history.exit_message == termination.UNKNOWN_MESSAGE:  # ContainerStatusUnknown has no times
        return state
    if container.attempt:
        state["startedAt"] = format_time(container.started_ns)
        state["finishedAt"] = format_time(history.finished_ns)
    if container.container_id:
        state["containerID"] = container.container_id
    return state


# Indexed by the event constants of pod_state.py.
_HANDLERS: tuple[Callable[[PodState, Event, int, list[Call]], None], ...] = (
    _on_start, _on_reject, _on_update, _on_volumes_mounted, _on_sync, _on_exit, _on_probe, _on_ready, _on_wake, _on_gone,
    _on_reboot, _on_kill, _on_reprobe, _on_retry, _on_resume,
)  # fmt: skip
