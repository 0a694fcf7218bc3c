"""The state machine of one Pod on its node. ``step(state, event, now_ns)`` handles an event and returns the calls to make, as data.

It changes ``state`` in place, since a copy per event would be too slow, and uses no clock, randomness or I/O. It sets ``state.dirty`` when
the status has changed; ``status.render`` builds that later, so simultaneous events yield one status update.

Like upstream's pod worker it is serial and level-triggered. After any event, ``_sync`` looks at all containers and starts those that are
due, with one SYNC_POD call at a time. ``pod_state.py`` lists the events and calls.

Upstream: pkg/kubelet/pod_workers.go, kubelet.go (SyncPod), kuberuntime/kuberuntime_manager.go (computePodActions).
"""

from collections.abc import Callable, Sequence

from kubesim.kernel.time import SECOND, format_duration, format_time
from kubesim.kubelet import closing, probing, restart_rules
from kubesim.kubelet.backoff import BACKOFF_NS_MAX, Backoff
from kubesim.kubelet.facts import APP, EPHEMERAL, INIT, SIDECAR, ContainerFacts, TemplateFacts
from kubesim.kubelet.pod_state import (
    BECOME_READY,
    EXITED,
    FAILED,
    MOUNT,
    NEVER_NS,
    RECORD,
    RUNNING,
    SUCCEEDED,
    SYNC_POD,
    TIMER,
    WAITING,
    Call,
    Container,
    Event,
    PodState,
    StartResult,
)
from kubesim.kubelet.restart_rules import must_restart
from kubesim.types import Object

RELIST_NS = SECOND  # a failure is reported at once, and the back-off that follows it one PLEG relist later
SANDBOX_RETRY_NS = 10 * SECOND
HOPELESS_TRIES = 30  # after so many failed sandboxes, convergence no longer waits for a retry
PULL_ERRORS = ("ErrImagePull", "ImagePullBackOff")
DEADLINE_MESSAGE = "Pod was active on the node longer than the specified deadline"


def step(state: PodState, event: Event, now_ns: int) -> list[Call]:
    """Handle one event, and return the calls to make, in order. O(containers)."""
    calls: list[Call] = []
    _HANDLERS[event[0]](state, event, now_ns, calls)
    return calls


def _start(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    state.started_ns = now_ns
    state.started = format_time(now_ns)
    state.dirty = True
    facts = state.facts
    if facts.active_deadline_ns is not None:
        state.deadline_ns = now_ns + facts.active_deadline_ns
        calls.append((TIMER, state.deadline_ns, True))
    if facts.volume_needs or facts.unserved:
        calls.append((MOUNT,))
        return
    state.mounted = True
    if facts.has_init:
        _sync(state, now_ns, calls)
    else:  # a shortcut for what _sync would do
        state.syncing = True
        calls.append((SYNC_POD, True, facts.all_indexes))


def _reject(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, reason, message = event
    state.started_ns = now_ns
    state.started = format_time(now_ns)
    state.phase, state.reason, state.message = FAILED, reason, f"Pod was rejected: {message}"
    state.done = state.closing = state.rejected = state.dirty = True
    calls.append((RECORD, "Warning", reason, message, None))


def _update(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, pod, facts = event
    metadata = pod["metadata"]
    if not state.started:  # deleted before it was admitted
        state.started = format_time(now_ns)
    if metadata.get("generation", 0) != state.generation:
        state.generation = metadata.get("generation", 0)
        state.dirty = state.dirty or not state.done
    if facts is not state.facts:
        _apply_new_spec(state, facts, now_ns, calls)
    if state.facts.readiness_gates and not state.done:
        state.dirty = True
    if "deletionTimestamp" in metadata:
        closing.delete(state, (metadata.get("deletionGracePeriodSeconds") or 0) * SECOND, now_ns, calls)


def _apply_new_spec(state: PodState, facts: TemplateFacts, now_ns: int, calls: list[Call]) -> None:
    """Apply a changed spec: restart containers with a new image, add ephemeral containers, and update the active deadline."""
    state.facts = facts
    if facts.active_deadline_ns is not None and not state.done:
        state.deadline_ns = state.started_ns + facts.active_deadline_ns
        calls.append((TIMER, max(state.deadline_ns, now_ns), True))
    is_due = len(facts.containers) > len(state.containers)  # ephemeral ones are only ever added
    for container, new in zip(state.containers, facts.containers):
        old, container.facts = container.facts, new
        why = _restart_reason(old, new)
        if why and container.status == RUNNING and not state.closing:
            container.past().force = True
            closing.stop(container, facts.grace_ns, f"Container {new.name} {why}", calls)
        elif old.image != new.image and container.history is not None:  # its back-off applied to the old image
            container.history.forget_waits()
            is_due = True
    if is_due:
        state.containers += [Container(each) for each in facts.containers[len(state.containers) :]]
        state.dirty = state.dirty or not state.done
        _sync(state, now_ns, calls)


def _restart_reason(old: ContainerFacts, new: ContainerFacts) -> str:
    if old.image != new.image:
        return "definition changed, will be restarted"
    return "resize requires restart" if must_restart(old, new) else ""


def _volumes(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    state.mounted = True
    _sync(state, now_ns, calls)


def _wake(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    if state.closing:
        return
    if now_ns >= state.deadline_ns:
        calls.append((RECORD, "Normal", "DeadlineExceeded", DEADLINE_MESSAGE, None))
        closing.kill(state, "DeadlineExceeded", DEADLINE_MESSAGE, state.facts.grace_ns, now_ns, calls)
        return
    for container in state.containers:
        if container.history is not None and container.status != RUNNING:
            _show_backoff(state, container, now_ns, calls)
    _sync(state, now_ns, calls)


def _show_backoff(state: PodState, container: Container, now_ns: int, calls: list[Call]) -> None:
    """Change a failed container's waiting reason to CrashLoopBackOff or ImagePullBackOff, one relist after the failure."""
    history = container.history
    assert history is not None
    if not history.flip_ns or now_ns < history.flip_ns:
        return
    history.flip_ns = 0
    if now_ns >= history.due_ns:
        return
    name, index = container.facts.name, container.facts.index
    if container.status == EXITED:
        assert history.backoff is not None
        history.last = terminated(container)
        history.reason = "CrashLoopBackOff"
        wait = format_duration(history.backoff.delay_ns)
        history.message = f"back-off {wait} restarting failed container={name} pod={state.full_name}"
        container.status = WAITING
        calls.append((RECORD, "Warning", "BackOff", f"Back-off restarting failed container {name} in pod {state.full_name}", index))
    else:
        text = f'Back-off pulling image "{container.facts.image}"'
        history.message = f"{text}: {history.reason}: {history.message}"
        history.reason = "ImagePullBackOff"
        calls.append((RECORD, "Normal", "BackOff", text, index))
        calls.append((RECORD, "Warning", "Failed", "Error: ImagePullBackOff", index))
    state.dirty = True


def _sync(state: PodState, now_ns: int, calls: list[Call]) -> None:
    """Start the sandbox and the containers that are due, or terminate the Pod if none will run again."""
    if state.syncing or state.closing or not state.mounted or (not state.sandbox and now_ns < state.sandbox_due_ns):
        return
    if state.restarting and not restart_rules.cleared(state, calls):
        return
    due = _due_init(state, now_ns, calls)
    if state.initialized and not state.closing:
        due = _due(state, now_ns, calls)
    if state.facts.has_ephemeral and not state.closing:
        due = (*due, *_due_ephemeral(state, now_ns, calls))
    if due:
        state.syncing = True
        calls.append((SYNC_POD, not state.sandbox, due))


def _due_init(state: PodState, now_ns: int, calls: list[Call]) -> tuple[int, ...]:
    """The next init container to start, if any. Sets ``initialized`` once all have succeeded and all sidecars have started."""
    if state.initialized:
        return ()
    for container in state.containers:
        kind = container.facts.kind
        if kind == APP:
            break
        if container.status == RUNNING:
            if kind == SIDECAR and container.started:
                continue
            return ()
        if container.status == EXITED and kind == INIT:
            assert container.history is not None
            if not container.history.exit_code and not container.history.force:
                continue
            if not restart_rules.restarts(container):
                closing.end(state, FAILED, now_ns, calls)
                return ()
        wake_ns = _wake_time(container, now_ns)
        if not wake_ns:
            return (container.facts.index,)
        _set_timer(state, wake_ns, now_ns, calls)
        return ()
    state.initialized = True
    return ()


def _due(state: PodState, now_ns: int, calls: list[Call]) -> tuple[int, ...]:
    """The regular and sidecar containers to start now. Terminates the Pod if all regular ones have finished for good."""
    due = []
    earliest_ns = NEVER_NS
    has_unfinished = False
    for container in state.containers:
        facts = container.facts
        if facts.kind in (INIT, EPHEMERAL):
            continue
        if container.status != RUNNING:
            if container.status == EXITED and not restart_rules.restarts(container):
                continue
            wake_ns = _wake_time(container, now_ns)
            if wake_ns:
                earliest_ns = min(earliest_ns, wake_ns)
            else:
                due.append(facts.index)
        has_unfinished = has_unfinished or facts.kind == APP
    if not has_unfinished:
        closing.end(state, _phase_by_exit_codes(state), now_ns, calls)
        return ()
    if earliest_ns < NEVER_NS:
        _set_timer(state, earliest_ns, now_ns, calls)
    return tuple(due)


def _due_ephemeral(state: PodState, now_ns: int, calls: list[Call]) -> list[int]:
    """The ephemeral containers to start now. Each runs once, independently of the others."""
    due = []
    for container in state.containers:
        if container.facts.kind == EPHEMERAL and container.status == WAITING and not container.attempt:
            wake_ns = _wake_time(container, now_ns)
            if wake_ns:
                _set_timer(state, wake_ns, now_ns, calls)
            else:
                due.append(container.facts.index)
    return due


def _wake_time(container: Container, now_ns: int) -> int:
    """When to look at a stopped container again; 0 if it may start now."""
    history = container.history
    if history is None or history.due_ns <= now_ns:
        return 0
    return history.flip_ns if now_ns < history.flip_ns < history.due_ns else history.due_ns


def _set_timer(state: PodState, time_ns: int, now_ns: int, calls: list[Call]) -> None:
    """Set a timer unless an earlier one is pending. At the maximum back-off it is a background timer, so that a crash loop converges."""
    if time_ns < NEVER_NS and not now_ns < state.wake_ns <= time_ns:
        state.wake_ns = time_ns
        calls.append((TIMER, time_ns, time_ns - now_ns >= BACKOFF_NS_MAX - 2 * RELIST_NS))


def _phase_by_exit_codes(state: PodState) -> str:
    failed = any(c.facts.kind == APP and (c.history is None or c.history.exit_code) for c in state.containers)
    return FAILED if failed else SUCCEEDED


def _synced(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, is_done, ip, results, error = event
    if ip is not None:
        state.sandbox = True
        state.ip = ip
    started = 0
    for result in results:
        started += _started(state, result, now_ns, calls)
    if not is_done:
        return
    state.syncing = False
    if error:
        state.sandbox_failures += 1
        state.sandbox_due_ns = now_ns + SANDBOX_RETRY_NS
        calls.append((RECORD, "Warning", "FailedCreatePodSandBox", error, None))
        calls.append((TIMER, state.sandbox_due_ns, state.sandbox_failures >= HOPELESS_TRIES))
        return
    state.dirty = True
    if started < len(state.containers):  # otherwise all containers are running
        _sync(state, now_ns, calls)


def came_up(state: PodState, ip: str | None, results: Sequence[StartResult]) -> bool:
    """The fast path for a new Pod's last SYNC event, if all containers run and are ready. With False, pass the event to ``step``."""
    containers = state.containers
    if not state.facts.is_usual or ip is None or len(results) != len(containers):
        return False
    for container, (_, _, _, _, ready_delay_ns, error, _, _) in zip(containers, results):
        if error or ready_delay_ns != 0 or container.attempt or container.history is not None:
            return False
    for container, (_, time_ns, container_id, image_id, _, _, _, _) in zip(containers, results):
        container.attempt = 1
        container.status = RUNNING
        container.started_ns = time_ns
        container.container_id = container_id
        container.image_id = image_id
        container.started = container.ready = True
    state.ip = ip
    state.sandbox = state.dirty = True
    state.syncing = False
    return True


def _started(state: PodState, result: StartResult, now_ns: int, calls: list[Call]) -> bool:
    """Record the result of starting one container, and return whether it runs."""
    index, time_ns, container_id, image_id, ready_delay_ns, error, _, _ = result
    container = state.containers[index]
    if error:
        _not_started(container, result, now_ns)
        return False
    if container.history is not None:
        _remember_failure(container, now_ns)
    container.attempt += 1
    container.status = RUNNING
    container.started_ns = time_ns
    container.container_id = container_id
    container.image_id = image_id
    facts = container.facts
    if facts.kind == EPHEMERAL:
        return True
    if facts.has_probes:
        container.started = container.ready = False
        probing.begin(container, now_ns, calls)
        return True
    container.started = True
    if facts.kind == INIT:  # ready when it has succeeded
        container.ready = False
        return True
    container.ready = ready_delay_ns == 0  # None: never
    if ready_delay_ns:
        calls.append((BECOME_READY, index, container.attempt, time_ns + ready_delay_ns))
    return True


def _remember_failure(container: Container, now_ns: int) -> None:
    """On a restart: move the last exit to ``lastState``, count the restart, and increase the back-off."""
    history = container.history
    assert history is not None
    if container.attempt and history.reason != restart_rules.REASON:  # RestartAllContainers has counted it already
        container.restarts += 1
    if container.status == EXITED:
        history.last = terminated(container)
    if container.attempt and (container.status == EXITED or history.reason == "CrashLoopBackOff") and not history.force:
        if history.backoff is None:
            history.backoff = Backoff()
        history.backoff.next(history.finished_ns, now_ns)
    history.reason = history.message = ""
    history.due_ns = history.flip_ns = 0
    history.stopping = history.force = False


def _not_started(container: Container, result: StartResult, now_ns: int) -> None:
    """Put a container that could not start into waiting. A failed pull backs off; other failures bring their own retry time."""
    history = container.past()
    if container.status == EXITED:
        history.last = terminated(container)
    container.status = WAITING
    history.reason, history.message = result[5], result[6]
    if result[5] in PULL_ERRORS:
        if history.pull is None:
            history.pull = Backoff()
        history.pull.next(now_ns, now_ns)
        history.due_ns = now_ns + history.pull.delay_ns
        history.flip_ns = now_ns + RELIST_NS
    else:
        history.due_ns = result[7]
        history.flip_ns = 0


def _exited(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, index, attempt, exit_code, reason, finished_ns = event
    container = state.containers[index]
    if container.attempt != attempt or container.status != RUNNING:
        return
    history = container.past()
    container.status = EXITED
    container.started = False
    container.ready = container.facts.kind == INIT and exit_code == 0
    container.probes = None
    history.exit_code, history.exit_reason, history.finished_ns = exit_code, reason, finished_ns
    history.stopping = False
    state.dirty = True
    if state.closing:
        closing.go_on(state, now_ns, calls)
        return
    due_ns = finished_ns if history.backoff is None or history.force else history.backoff.due_ns(finished_ns)
    history.due_ns = due_ns
    history.flip_ns = now_ns + RELIST_NS if due_ns > now_ns + RELIST_NS else 0
    if state.facts.may_restart_all and restart_rules.begins_anew(container):
        state.restarting = True
    _sync(state, now_ns, calls)


def _probed(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    container = state.containers[event[1]]
    if container.attempt == event[2] and container.status == RUNNING and not state.closing:
        was = (container.started, container.ready)
        probing.answer(state, container, event, now_ns, calls)
        if was != (container.started, container.ready):
            state.dirty = True
            _sync(state, now_ns, calls)


def _became_ready(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    container = state.containers[event[1]]
    if container.attempt == event[2] and container.status == RUNNING and not container.ready:
        container.ready = True
        state.dirty = True


def _gone(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    closing.gone(state, now_ns, calls)


def _reboot(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    """Recover from a reboot, which has ended all containers. Init containers run again, and the others follow their restart policy."""
    if state.done:
        return
    had_sandbox, state.sandbox, state.ip = state.sandbox, False, ""
    state.syncing = False
    state.sandbox_due_ns = state.wake_ns = 0
    state.dirty = True
    for container in state.containers:
        _lose(container, now_ns)
        if container.facts.kind == INIT and container.status == EXITED:
            container.past().force = True  # a new sandbox is initialised from the beginning
    state.initialized = not state.facts.has_init
    if state.closing:
        closing.go_on(state, now_ns, calls)
        return
    if had_sandbox:
        calls.append((RECORD, "Normal", "SandboxChanged", "Pod sandbox changed, it will be killed and re-created.", None))
    if state.deadline_ns < NEVER_NS:
        calls.append((TIMER, max(state.deadline_ns, now_ns), True))
    if not state.mounted:
        calls.append((MOUNT,))
        return
    if state.facts.restart_policy == "Never" and any(c.attempt for c in state.containers):
        closing.end(state, FAILED, now_ns, calls)
        return
    _sync(state, now_ns, calls)


def _lose(container: Container, now_ns: int) -> None:
    container.probes = None
    container.started = False
    if container.status == RUNNING:
        history = container.past()
        container.status = EXITED
        container.ready = False
        history.exit_code, history.exit_reason, history.finished_ns = 255, "Unknown", now_ns
        history.stopping = False
    if container.history is not None:  # back-offs were only in the kubelet's memory
        container.history.forget_waits()


def _kill(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    _, reason, message, grace_ns, disruption = event
    if not state.closing:
        state.disruption = disruption
    closing.kill(state, reason, message, grace_ns, now_ns, calls)


def _poke(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    for container in state.containers:
        if container.status == RUNNING and container.probes is not None and not state.closing:
            probing.wake(container, now_ns, calls)


def _retry(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    container = state.containers[event[1]]
    if container.history is not None and container.status == WAITING and not state.closing:
        container.history.due_ns = max(event[2], now_ns)
        _sync(state, now_ns, calls)


def _resume(state: PodState, event: Event, now_ns: int, calls: list[Call]) -> None:
    for container, delay_ns in zip(state.containers, event[1]):
        if container.status != RUNNING or container.facts.kind not in (SIDECAR, APP):
            continue
        if container.facts.has_probes:
            probing.resume(container, now_ns, calls)
        elif not container.ready and delay_ns is not None:
            calls.append((BECOME_READY, container.facts.index, container.attempt, max(container.started_ns + delay_ns, now_ns)))
    if state.facts.active_deadline_ns is not None:
        state.deadline_ns = state.started_ns + state.facts.active_deadline_ns
        calls.append((TIMER, max(state.deadline_ns, now_ns), True))
    if state.mounted:
        _sync(state, now_ns, calls)
    else:
        calls.append((MOUNT,))


def terminated(container: Container) -> Object:
    """The ``terminated`` state of a container, with upstream's field order."""
    history = container.history
    assert history is not None
    state: Object = {"exitCode": history.exit_code, "reason": history.exit_reason}
    if history.exit_message:  # ContainerStatusUnknown, which has no times
        return state | {"message": history.exit_message}
    if container.attempt:
        state["startedAt"] = format_time(container.started_ns)
        state["finishedAt"] = format_time(history.finished_ns)
    if container.container_id:
        state["containerID"] = container.container_id
    return state


_HANDLERS: tuple[Callable[[PodState, Event, int, list[Call]], None], ...] = (
    _start, _reject, _update, _volumes, _synced, _exited, _probed, _became_ready, _wake, _gone, _reboot, _kill, _poke, _retry, _resume,
)  # fmt: skip
