"""Startup, readiness and liveness probes, a part of the Pod state machine. The functions append their actions to ``calls``.

A container is probed ``initialDelaySeconds`` after its start, and then once per period. The model that simulates containers gives each
result together with the time until which it is valid. Once a result has reached its threshold, probing is suspended until that time, so a
Pod whose probes always succeed costs nothing. Unlike upstream, the first probe has no random delay.

An action is a tuple. ``(SCHEDULE_PROBE, container index, attempt, kind, time_ns)`` runs a probe at that time, where ``attempt`` identifies
the container's current run. ``(RECORD, type, reason, message, container index)`` records an Event.
The attribute ``parsed`` of a Pod's state, a container or a probe is its parsed spec.

Upstream: pkg/kubelet/prober/worker.go.
"""

from kubesim.kubelet import termination
from kubesim.kubelet.facts import LIVENESS, PROBE_NAMES, READINESS, SIDECAR, STARTUP, ParsedContainerSpec
from kubesim.kubelet.pod_state import RECORD, SCHEDULE_PROBE, Call, Container, Event, PodState, Probe


def is_active(state: PodState, kind: int) -> bool:
    """Whether a Pod's probes of this kind still run. Termination stops all but the readiness probes (StopLivenessAndStartup)."""
    return not state.terminating or (kind == READINESS and not state.gone)


def begin(container: Container, now_ns: int, calls: list[Call]) -> None:
    """Start probing a container that has just started. A startup probe runs first and alone."""
    container.probes = [None, None, None]  # indexed by the kind of probe: STARTUP, READINESS or LIVENESS
    if container.parsed.probes[STARTUP] is not None:
        _start_probe(container, STARTUP, now_ns, calls)
    else:
        _after_startup(container, now_ns, calls)


def begin_for_adopted(container: Container, now_ns: int, calls: list[Call]) -> None:
    """Start probing a container that was running before this kubelet. It keeps its readiness until a probe changes it."""
    if not container.started:
        begin(container, now_ns, calls)
        return
    was_ready = container.ready
    container.probes = [None, None, None]
    _after_startup(container, now_ns, calls)
    container.ready = was_ready


def _after_startup(container: Container, now_ns: int, calls: list[Call]) -> None:
    container.started = True
    container.ready = container.parsed.probes[READINESS] is None
    for kind in (READINESS, LIVENESS):
        if container.parsed.probes[kind] is not None:
            _start_probe(container, kind, now_ns, calls)


def _start_probe(container: Container, kind: int, now_ns: int, calls: list[Call]) -> None:
    probe_spec = container.parsed.probes[kind]
    assert probe_spec is not None and container.probes is not None
    base_ns = max(now_ns, container.started_ns + probe_spec.initial_delay_ns)
    container.probes[kind] = Probe(probe_spec, base_ns)
    calls.append((SCHEDULE_PROBE, container.parsed.index, container.attempt, kind, base_ns))


def handle_result(state: PodState, container: Container, event: Event, now_ns: int, calls: list[Call]) -> None:
    """Count a probe's result, act if it reaches its threshold, and schedule the next probe that could change anything."""
    # ``index`` is the container's. The result stays the same until ``until_ns``, or for ever if that is None.
    _, index, _, kind, success, message, until_ns = event
    probe = container.probes[kind] if container.probes is not None else None
    if probe is None:
        return
    probe.count = probe.count + 1 if success == probe.last else 1
    probe.last = success
    if not success:
        calls.append((RECORD, "Warning", "Unhealthy", f"{PROBE_NAMES[kind]} probe failed: {message}", index))
    threshold = probe.parsed.success_threshold if success else probe.parsed.failure_threshold
    if probe.count >= threshold and success != probe.confirmed_result:
        probe.confirmed_result = success
        if _apply_result(state, container, kind, success, now_ns, calls):
            return
    if probe.count >= threshold and until_ns is None:
        probe.is_suspended = True
        return
    earliest_ns = now_ns + 1
    if probe.count >= threshold:  # skip the probes that would only repeat this result
        earliest_ns = max(until_ns, earliest_ns)
    calls.append((SCHEDULE_PROBE, index, container.attempt, kind, _next_probe_ns(probe, earliest_ns)))


def _next_probe_ns(probe: Probe, time_ns: int) -> int:
    """The first scheduled probe time, ``base_ns + k * period``, at or after a time."""
    period_ns = probe.parsed.period_ns
    periods = -(-(time_ns - probe.base_ns) // period_ns)  # rounded up
    return probe.base_ns + periods * period_ns


def _apply_result(state: PodState, container: Container, kind: int, success: bool, now_ns: int, calls: list[Call]) -> bool:
    """Act on a result that has reached its threshold. Returns whether this probe is finished."""
    probes = container.probes
    assert probes is not None
    if kind == READINESS:
        container.ready = success
        return False
    if success:
        if kind == STARTUP:
            probes[STARTUP] = None
            _after_startup(container, now_ns, calls)
        return kind == STARTUP
    probe_spec = container.parsed.probes[kind]
    assert probe_spec is not None
    name = PROBE_NAMES[kind].lower()
    grace_ns = state.parsed.grace_ns if probe_spec.grace_ns is None else probe_spec.grace_ns
    container.probes = None
    container.ensure_history().has_failed_probe = True
    termination.stop_container(container, grace_ns, _killing_message(container.parsed, name), calls)
    return True


def _killing_message(parsed: ParsedContainerSpec, probe: str) -> str:
    """Return the Killing Event's message for the probe named ``probe``. For a sidecar it does not mention a restart."""
    if parsed.kind == SIDECAR:
        return f"Init container {parsed.name} failed {probe} probe"
    return f"Container {parsed.name} failed {probe} probe{'' if parsed.restart == 'Never' else ', will be restarted'}"


def resume_suspended(container: Container, now_ns: int, calls: list[Call]) -> None:
    """Resume the suspended probes at their next scheduled time, because the container's behaviour may have changed."""
    for kind, probe in enumerate(container.probes or ()):
        if probe is not None and probe.is_suspended:
            probe.is_suspended = False
            calls.append((SCHEDULE_PROBE, container.parsed.index, container.attempt, kind, _next_probe_ns(probe, now_ns)))
