"""The injectable faults that affect workloads: failing image pulls, OOM kills, crash loops, and Pods that are deleted or stay terminating.

``FAULTS`` lists each kind with its parameters and the function that starts it. That function gets the simulated cluster (``target``) and a
stream of random numbers. It returns a function that ends the fault, or None if there is nothing to undo.

The faults act on the simulated kubelets. Each kubelet (``agent``) has one ``PodWorker`` per Pod, and a ``PodBehaviour`` is the script that
says when the Pod's containers exit.
"""

from collections.abc import Iterator
from functools import partial

from kubesim.api.meta import is_terminating, uid_of
from kubesim.api.problems import Problem
from kubesim.api.selectors import Selector
from kubesim.faults.contract import Kind, Parameter, Parameters, Target, Undo, duration, number, selector, text
from kubesim.faults.effects import combine_undos
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import SECOND
from kubesim.kubelet.models.contract import CrashLoop, PodBehaviour
from kubesim.kubelet.models.settings import COUNT_MAX
from kubesim.kubelet.pod_state import RUNNING, WAKE
from kubesim.kubelet.pod_worker import PodWorker
from kubesim.types import Object

PULL_ERROR = "rpc error: code = NotFound desc = not found"
STUCK_TERMINATION = "stuck-termination"


def _pull_error(target: Target, parameters: Parameters, stream: Stream) -> Undo:
    """Make pulls fail for the images whose name matches the pattern."""
    errors = target.kubelets.image_errors
    pattern = parameters["image"]

    def undo() -> None:
        del errors[pattern]
        target.kubelets.expect_retries()  # the cluster does not count as converged until the Pods in back-off have retried

    # Several faults may name the same pattern. ``hold_level`` applies one of their errors, and calls ``undo`` when the last has ended.
    return target.effects.hold_level(("image", pattern), parameters["error"], partial(errors.__setitem__, pattern), undo)


def _workers(target: Target) -> Iterator[PodWorker]:
    for agent in list(target.kubelets.nodes.values()):
        yield from list(agent.workers.values())


def _selected_workers(target: Target, parameters: Parameters) -> Iterator[PodWorker]:
    for worker in _workers(target):
        if worker.namespace == parameters["namespace"] and _is_selected(target.stored("pods", worker.pod), parameters):
            yield worker


def _warn_if_no_match(kind: str, target: Target, parameters: Parameters) -> None:
    name = parameters.get("container")
    containers = (each["name"] for worker in _selected_workers(target, parameters) for each in _containers(worker.pod))
    if not any(name in (None, each) for each in containers):
        what = "Pod" if name is None else f"Pod with a container {name}"
        target.warn(Problem(kind, f"when it began, its selector matched no {what} on a node in namespace {parameters['namespace']}"))


def _containers(pod: Object) -> list[Object]:
    return [*pod["spec"]["containers"], *pod["spec"].get("initContainers", ())]


def _is_selected(pod: Object, parameters: Parameters) -> bool:
    label_selector: Selector = parameters["selector"]
    return pod["metadata"]["namespace"] == parameters["namespace"] and label_selector.matches(pod["metadata"].get("labels") or {})


def _running_indexes(worker: PodWorker, parameters: Parameters) -> list[int]:
    """Return the indexes of the Pod's running containers. If the parameter ``container`` is set, consider only that container."""
    name = parameters["container"]
    return [each.parsed.index for each in worker.state.containers if each.status == RUNNING and name in (None, each.parsed.name)]


def _oom(target: Target, parameters: Parameters, stream: Stream) -> None:
    """OOM-kill the selected running containers."""
    _warn_if_no_match("oom", target, parameters)
    for worker in _selected_workers(target, parameters):
        for index in _running_indexes(worker, parameters):
            worker.kill_for_memory(index)


def _crash_loop(target: Target, parameters: Parameters, stream: Stream) -> Undo:
    """Make the selected containers exit now, and again after each restart, until the fault ends.

    A Pod is selected once, when the fault begins or when the Pod arrives on its node. Later edits of its labels change nothing.
    """
    crashes = CrashLoop(starts=COUNT_MAX, after_ns=parameters["after"], code=parameters["code"])
    name = parameters["container"]
    selected = list(_selected_workers(target, parameters))
    is_hit = {uid_of(worker.pod): False for worker in _workers(target)}  # by uid
    is_hit |= {uid_of(worker.pod): True for worker in selected}

    def add_crashes(pod: Object, behaviour: PodBehaviour) -> PodBehaviour:
        if not is_hit.setdefault(uid_of(pod), _is_selected(pod, parameters)):
            return behaviour
        changed = behaviour.copy()
        for container in pod["spec"]["containers"]:
            if name in (None, container["name"]):
                crashing = changed.of(container["name"]).copy()
                crashing.crashes = crashes
                changed.by_container[container["name"]] = crashing
        return changed

    if any(agent.workers for agent in target.kubelets.nodes.values()):  # with no Pods yet, the fault is meant for future ones
        _warn_if_no_match("crash-loop", target, parameters)
    behaviour_overrides = target.kubelets.behaviour_overrides
    behaviour_overrides.append(add_crashes)
    for worker in selected:
        worker.refresh_behaviour()
        for index in _running_indexes(worker, parameters):
            worker.end_container(index, parameters["code"])

    def end() -> None:
        behaviour_overrides.remove(add_crashes)
        for worker in _workers(target):
            if is_hit.get(uid_of(worker.pod)) or is_hit.get(worker.uid):  # these differ for a static Pod, whose mirror has another uid
                worker.refresh_behaviour()

    return end


def _kill_pods(target: Target, parameters: Parameters, stream: Stream) -> None:
    """Delete ``count`` of the selected Pods, chosen at random."""
    _warn_if_no_match("kill-pods", target, parameters)
    workers = [worker for worker in _selected_workers(target, parameters) if not worker.state.terminating]
    for worker in target.faults.choose_victims(workers, parameters["count"], stream):
        target.delete_pod(worker.namespace, worker.name)


def _stuck_termination(target: Target, parameters: Parameters, stream: Stream) -> Undo:
    """Keep the sandboxes of the selected Pods from stopping. Such a Pod's containers exit when it is deleted, but its object stays."""
    undos: dict[str, Undo] = {}  # by uid

    def hold(worker: PodWorker) -> None:
        is_named = parameters["pod"] in (None, worker.name)
        if is_named and worker.uid not in undos and _is_selected(target.stored("pods", worker.pod), parameters):
            begin = partial(_set_sandbox_stuck, worker, True)
            undos[worker.uid] = target.effects.hold(("sandbox", worker.uid), begin, partial(_set_sandbox_stuck, worker, False))

    def on_stop(node: str, uid: str) -> None:
        agent = target.kubelets.nodes.get(node)
        if agent is not None and uid in agent.workers:
            hold(agent.workers[uid])

    def end() -> None:
        target.kubelets.stop_listeners.remove(on_stop)
        combine_undos(undos.values())()

    if any(_workers(target)):  # with no Pods yet, the fault is meant for future ones
        _warn_if_no_match(STUCK_TERMINATION, target, parameters)
    for worker in _workers(target):
        if is_terminating(worker.pod):
            hold(worker)
    target.kubelets.stop_listeners.append(on_stop)
    return end


def _set_sandbox_stuck(worker: PodWorker, is_stuck: bool) -> None:
    worker.state.is_sandbox_stuck = is_stuck
    if not is_stuck and worker.state.terminating and worker.node.alive:
        worker.handle((WAKE,))


# A ``Parameter`` is (name, parser, default), and a ``Kind`` is (name, description, start function, parameters).
PODS = (Parameter("selector", selector, required=True), Parameter("namespace", text, "default"))
CONTAINER = Parameter("container", text)
CODE = Parameter("code", number(1, 255), 1)
FAULTS = (
    Kind(
        "image-pull-error",
        "pulls of some images fail",
        _pull_error,
        (Parameter("image", text, required=True), Parameter("error", text, PULL_ERROR)),
    ),
    Kind("oom", "containers are OOM-killed", _oom, (*PODS, CONTAINER)),
    Kind("crash-loop", "containers exit after each start", _crash_loop, (*PODS, CONTAINER, Parameter("after", duration, SECOND), CODE)),
    Kind("kill-pods", "some Pods are deleted", _kill_pods, (*PODS, Parameter("count", number(1, 1_000_000), 1))),
    Kind(STUCK_TERMINATION, "deleted Pods stay terminating", _stuck_termination, (*PODS, Parameter("pod", text)), draws=False),
)
