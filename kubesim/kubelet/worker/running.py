"""Simulates a Pod's running containers: their exits and probes. ``usage.py`` has their resource usage and OOM kills.

Simulated containers execute nothing. Instead each has a *behaviour*, a description of how long it runs, what it uses and what it writes,
which ``node.model`` turns into exit times and probe results. These functions set timers for those outcomes, and pass them to the Pod's
state machine with ``worker.handle``. The state machine requests an action with a ``Call`` tuple.

Common arguments: ``worker`` is the kubelet's context for one Pod, ``index`` is a container's position in the Pod's state, and ``attempt``
identifies one start of that container. ``keeps_running`` is true if the container is expected not to exit. ``node.monitor`` tracks the
resource usage of the node's containers.
"""

from copy import copy

from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_NORMAL
from kubesim.kernel.time import HOUR
from kubesim.kubelet import listeners, probing, restart_rules
from kubesim.kubelet.facts import APP, LIVENESS, PROBE_NAMES, READINESS, SIDECAR, ParsedContainerSpec, ParsedProbe
from kubesim.kubelet.interfaces.simulated import KILLED_EXIT_CODE
from kubesim.kubelet.models.contract import Answer
from kubesim.kubelet.pod_state import (
    BECOME_READY,
    EXIT,
    NO_EXIT,
    PROBE,
    READY,
    REPROBE,
    RUNNING,
    Call,
    Container,
    Exit,
    PodState,
)
from kubesim.kubelet.worker import output, scripts
from kubesim.kubelet.worker.context import PodContext
from kubesim.kubelet.worker.exits import draw_exit
from kubesim.kubelet.worker.usage import track_usage

STEADY_PROBE_PERIODS = 6  # a passing probe that reads the Pod's files runs again after this many periods


def run_container(worker: PodContext, index: int, attempt: int, started_ns: int, keeps_running: bool, planned: Exit | None = None) -> None:
    """Schedule what a started container does: its exit, which is drawn unless it is ``planned``, its usage and its writes to files."""
    container = worker.state.containers[index]
    behaviour = worker.behaviour.of(container.parsed.name)
    schedule_exit(worker, index, attempt, started_ns, keeps_running, planned or draw_exit(worker, container, keeps_running))
    if not worker.behaviour.is_default:
        _repeat_probes_of_ports(worker, container)
    if behaviour.usage or behaviour.volumes:
        track_usage(worker, container)
        worker.usage_changed()
    if behaviour.writes:
        if worker.file_closers is None:
            worker.file_closers = {}
        # A file's ``stream`` method appends ``text`` every period, and returns a function that stops this when the container exits.
        worker.file_closers[index] = [
            worker.file(container.parsed.name, path).stream(started_ns, period_ns, text) for path, period_ns, text in behaviour.writes
        ]


def run_post_start(worker: PodContext, container: Container) -> None:
    """Run the postStart hook of a container that has just started, and kill the container if it fails."""
    parsed = container.parsed
    if parsed.post_start is not None and scripts.run_command(worker, container, parsed.post_start).code:
        worker.record("Warning", "FailedPostStartHook", "PostStartHook failed", parsed.index)
        worker.record("Normal", "Killing", "FailedPostStartHook", parsed.index)
        exit_container(worker, parsed.index, container.attempt, KILLED_EXIT_CODE, "Error", worker.node.kernel.now_ns)


def schedule_exit(worker: PodContext, index: int, attempt: int, started_ns: int, keeps_running: bool, planned: Exit) -> None:
    """Schedule the time at which a running container exits by itself. Cancels any exit that was scheduled before."""
    node, container = worker.node, worker.state.containers[index]
    if container.exit_timer:
        node.kernel.cancel(container.exit_timer)
    container.planned_exit = planned
    outcome = None if planned is NO_EXIT else planned
    application = node.kubelets.application
    if (application is not None and application.started(worker, index, outcome)) or outcome is None:
        return
    run_ns, exit_code = outcome
    end_ns = max(started_ns + run_ns, node.kernel.now_ns)
    reason = "Completed" if exit_code == 0 else "Error"
    # "sleep" is the usual way to keep a container up, so its exit is a background timer, which lets the cluster count as idle.
    predicted_exit = container.parsed.predicted_exit if container.command_run is None else container.command_run  # from its command line
    sleep_ns = 0 if predicted_exit is None or worker.behaviour.of(container.parsed.name).run_for_ns is not None else predicted_exit.after_ns
    is_sleeping = 0 < sleep_ns <= run_ns and (keeps_running or sleep_ns >= HOUR)
    priority = PRIORITY_BACKGROUND if is_sleeping else PRIORITY_NORMAL
    container.exit_timer = node.kernel.at(end_ns, exit_container, worker, index, attempt, exit_code, reason, end_ns, priority=priority)


def exit_container(worker: PodContext, index: int, attempt: int, exit_code: int, reason: str, finished_ns: int) -> None:
    """End one attempt of a container, if it is still running."""
    container = worker.state.containers[index]
    if worker.node.alive and container.attempt == attempt and container.status == RUNNING:
        worker.close_files(index, finished_ns)
        if container.parsed.falls_back_to_log or worker.node.kubelets.written.of(worker.uid):
            container.ensure_history().exit_message = output.termination_message(worker, container, exit_code)
        if worker.node.monitor is not None:
            worker.node.monitor.end(worker, index)
        if worker.node.kubelets.application is not None:
            worker.node.kubelets.application.exited(worker)
        worker.handle((EXIT, index, attempt, exit_code, reason, finished_ns))
        if not worker.behaviour.is_default:
            _repeat_probes_of_ports(worker, container)
        if worker.oom_timer or worker.state.resizes:  # otherwise nothing depends on the memory that this frees
            worker.usage_changed()


def start_pre_stop(worker: PodContext, call: Call) -> None:
    """Start the preStop hook of a sidecar that gets its SIGTERM later."""
    container = worker.state.containers[call[1]]
    node = worker.node
    hook_ns = node.runtime.pre_stop_ns(worker.uid, _run_pre_stop_command(worker, container))
    container.ensure_history().hook_end_ns = node.kernel.now_ns + hook_ns


def stop_container(worker: PodContext, call: Call) -> None:
    """Stop a container within its grace period."""
    _, index, attempt, grace_ns = call
    node = worker.node
    for listener in node.kubelets.stop_listeners:
        listener(node.name, worker.uid)
    container = worker.state.containers[index]
    start_ns = node.kernel.now_ns
    hook_end_ns = container.history.hook_end_ns if container.history else None
    if hook_end_ns is None:
        parsed = _run_pre_stop_command(worker, container) if container.parsed.pre_stop else container.parsed
    else:
        # The hook has started already. Wait for the rest of it, and then stop the container as one without a hook.
        hook_left_ns = min(max(hook_end_ns - start_ns, 0), grace_ns)
        start_ns += hook_left_ns
        grace_ns -= hook_left_ns
        parsed = copy(container.parsed)
        parsed.has_pre_stop = False
    exit_code, reason, duration_ns = node.runtime.stop_container(worker.uid, worker.pod, parsed, grace_ns)
    end_ns = start_ns + duration_ns
    node.kernel.at(end_ns, exit_container, worker, index, attempt, exit_code, reason, end_ns)


def _run_pre_stop_command(worker: PodContext, container: Container) -> ParsedContainerSpec:
    """Run the command of a container's preStop hook, if it has one. Return the container's spec with the time that the command takes."""
    parsed = container.parsed
    if parsed.pre_stop is None:
        return parsed
    hook = scripts.run_command(worker, container, parsed.pre_stop)
    if hook.code:
        worker.record("Warning", "FailedPreStopHook", "PreStopHook failed", parsed.index)
    if hook.depends_on_pod:  # it may have changed a file that a readiness probe reads
        worker.handle((REPROBE,))
    parsed = copy(parsed)
    parsed.pre_stop_sleep_ns = hook.after_ns
    return parsed


def schedule_probe(worker: PodContext, call: Call) -> None:
    """Schedule a probe for the time given in ``call``."""
    _, index, attempt, kind, time_ns = call
    container = worker.state.containers[index]
    priority = PRIORITY_NORMAL if _is_probe_awaited(worker.state, container, kind) else PRIORITY_BACKGROUND
    timer = worker.node.kernel.at(time_ns, _probe, worker, index, attempt, kind, priority=priority)
    if container.probes and (probe := container.probes[kind]):
        probe.timer = timer


def _is_probe_awaited(state: PodState, container: Container, kind: int) -> bool:
    """Whether the cluster is busy until a probe has run."""
    if state.terminating:  # the container may exit first
        return False
    if container.history is None or kind == READINESS or state.awaits_retry:
        return True
    # Other crash loops count as idle while they wait for the longest back-off. This one never waits.
    return not restart_rules.outlasts_longest_backoff(container)


def suspend_probes(worker: PodContext, container: Container) -> None:
    """Cancel the probes that wait for the time at which their result was to change. A REPROBE event then resumes them."""
    for probe in container.probes or ():
        if probe is not None and probe.confirmed_result is not None:  # until then, it runs in every period
            worker.node.kernel.cancel(probe.timer)
            probe.is_suspended = True


def _repeat_probes_of_ports(worker: PodContext, listener: Container) -> None:
    """Resume the probes of other containers that reach ``listener``, which has started or exited."""
    for container in worker.state.containers:
        if container is not listener and listeners.has_listen_settings(worker.behaviour.of(container.parsed.name)):
            probes = [each.parsed for each in container.probes or () if each]
            if any(listeners.probe_target(worker, container, each) == listener.parsed.name for each in probes):
                suspend_probes(worker, container)
                worker.handle((REPROBE,))


def _probe(worker: PodContext, index: int, attempt: int, kind: int) -> None:
    node, container = worker.node, worker.state.containers[index]
    if not node.alive or container.attempt != attempt or container.status != RUNNING or not probing.is_active(worker.state, kind):
        return
    if not node.is_kubelet_running:
        if container.probes and (skipped := container.probes[kind]):
            skipped.is_suspended = True  # until the kubelet is back
        return
    behaviour = worker.behaviour.of(container.parsed.name)
    probe = container.parsed.probes[kind]
    assert probe is not None
    if probe.unknown_port:  # upstream discards the result of such a probe, so the container never becomes ready, nor is it killed
        error = node.kubelets.unknown_port_error.format(probe.unknown_port)
        worker.record("Warning", "Unhealthy", f"{PROBE_NAMES[kind]} probe errored and resulted in unknown state: {error}", index)
        return
    setting = "live-for" if kind == LIVENESS else "ready-after"
    result = None if setting in behaviour.explicit_settings else _command_failure(worker, container, probe)
    if not worker.behaviour.is_default:
        result = result or listeners.probe_failure(worker, container, probe)
    result = result or node.model.probe(behaviour, container.parsed, kind, container.started_ns, node.kernel.now_ns)
    worker.handle((PROBE, index, attempt, kind, *result))


def _command_failure(worker: PodContext, container: Container, probe: ParsedProbe) -> Answer | None:
    """Run the command of an exec probe. Return None unless it fails."""
    if probe.command is None:
        return None
    run = scripts.run_command(worker, container, probe.command)
    if run.depends_on_pod and run.code is not None:  # a ConfigMap may change, or a client may write a file
        delay_ns = probe.period_ns * (1 if run.code else STEADY_PROBE_PERIODS)
        worker.node.kernel.after(delay_ns, _probe_again, worker, container, probe.kind, priority=PRIORITY_BACKGROUND)
    if run.after_ns > probe.timeout_ns:
        return Answer(False, "command timed out", None)
    printed = b"".join(data for _, data in run.output).decode("utf-8", "replace")
    return Answer(False, printed or f"command exited with code {run.code}", None) if run.code else None


def _probe_again(worker: PodContext, container: Container, kind: int) -> None:
    probe = container.probes[kind] if container.probes else None
    if probe is not None and probe.is_suspended:
        probe.is_suspended = False
        _probe(worker, container.parsed.index, container.attempt, kind)


def schedule_ready(worker: PodContext, call: Call) -> None:
    """Schedule a container to become ready at the time given in ``call``."""
    _, index, attempt, time_ns = call
    worker.state.containers[index].ready_timer = worker.node.kernel.at(time_ns, _ready, worker, index, attempt)


def reschedule_ready(worker: PodContext, container: Container) -> None:
    """Apply a new ``ready-after`` to a running container without probes. Once it is ready, only a probe could change that."""
    parsed, kernel = container.parsed, worker.node.kernel
    if container.ready or parsed.has_probes or parsed.kind not in (APP, SIDECAR):
        return
    kernel.cancel(container.ready_timer)
    delay_ns = worker.behaviour.of(parsed.name).ready_after_ns
    if delay_ns is not None:
        schedule_ready(worker, (BECOME_READY, parsed.index, container.attempt, max(container.started_ns + delay_ns, kernel.now_ns)))


def _ready(worker: PodContext, index: int, attempt: int) -> None:
    if worker.node.alive:
        worker.handle((READY, index, attempt))
