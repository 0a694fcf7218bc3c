"""Decide when a running container exits by itself, and with which code. ``running.py`` sets the timer.

Each start of a container has its own random stream, so it runs equally long on every node. It then keeps its run time until ``run-for`` or
``crash-loop`` changes.
"""

from copy import copy

from kubesim.kernel.rng import keyed_stream
from kubesim.kubelet.models.contract import ContainerBehaviour
from kubesim.kubelet.models.default import has_default_method
from kubesim.kubelet.models.distribution import Distribution
from kubesim.kubelet.pod_state import NO_EXIT, Container, Exit
from kubesim.kubelet.worker.context import PodContext

# How many times a run time that has passed is drawn again. The default ones are in a narrow range, but others may have a long tail.
REDRAWS_MAX = 10_000
DEFAULT_REDRAWS_MAX = 100


def draw_exit(worker: PodContext, container: Container, keeps_running: bool, lasted_ns: int = 0) -> Exit:
    """Ask the model for a container's exit. If it is known to have run for ``lasted_ns``, a shorter run time is drawn again."""
    model, parsed = worker.node.model, container.parsed
    behaviour = worker.behaviour.of(parsed.name)
    if container.command_run is not None and container.command_run is not parsed.predicted_exit:
        parsed = copy(parsed)
        parsed.predicted_exit = container.command_run
    stream = keyed_stream(worker.node.kernel.series.seed, f"{worker.uid}/{parsed.name}", container.restarts)
    outcome = model.run(stream, behaviour, parsed, container.restarts, keeps_running) or NO_EXIT
    if outcome[0] < lasted_ns:
        may_have_tail = isinstance(behaviour.run_for_ns, Distribution) or not has_default_method(model, "run")
        for _ in range(REDRAWS_MAX if may_have_tail else DEFAULT_REDRAWS_MAX):
            position = stream.position
            outcome = model.run(stream, behaviour, parsed, container.restarts, keeps_running) or NO_EXIT
            if outcome[0] >= lasted_ns or stream.position == position:  # without a draw, the outcome is fixed
                break
    return outcome


def edited_exit(worker: PodContext, container: Container, old: ContainerBehaviour, keeps_running: bool) -> Exit | None:
    """Return the new exit of a running container that had the behaviour ``old``, or None if its exit stays.

    If its run time is unset, a container that is meant to finish keeps its exit. The default of a few seconds would end it at once, as in
    the moment between deleting one Behavior and applying the next.
    """
    new = worker.behaviour.of(container.parsed.name)
    has_new_time = old.run_for_ns != new.run_for_ns
    if old.crashes != new.crashes:
        lasted_ns = 0 if has_new_time else worker.node.kernel.now_ns - container.started_ns
        return draw_exit(worker, container, keeps_running, lasted_ns)
    if new.run_for_ns is None:
        return draw_exit(worker, container, keeps_running) if keeps_running and has_new_time else None
    if has_new_time:
        return draw_exit(worker, container, keeps_running)
    if old.exit_codes == new.exit_codes:
        return None
    # Only the exit code has changed, so the container keeps its planned run time, if it has one.
    drawn, planned = draw_exit(worker, container, keeps_running), container.planned_exit
    return drawn if planned is None or planned is NO_EXIT or drawn is NO_EXIT else (planned[0], drawn[1])
