"""In a replay on a whole simulated cluster, connect the kubelets to ``Progress``, the *record* of the work that each job has done.

The kubelets report here when a container of the trace starts or exits. A container can then end in one of two ways:

- Usually the record computes when the work is done, allowing for speeds and checkpoints, and calls ``finish`` to make the container exit.
- A container is *scripted* if a custom model, a Behavior or a fault decides when and how it exits. The kubelet ends such a container, and
  the record only observes it.

A *worker* is the kubelet's state for one Pod. ``pod`` is an index into the trace.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, cast

from kubesim._core.replay.progress import ENDLESS_NS, Containers, Progress
from kubesim.kubelet.interfaces.simulated import KILLED_EXIT_CODE
from kubesim.kubelet.pod_state import NEVER_NS, NO_EXIT, WAKE
from kubesim.kubelet.worker.running import schedule_exit

if TYPE_CHECKING:
    from kubesim.kubelet.contract import Worker
    from kubesim.kubelet.kubelets import Kubelets
    from kubesim.kubelet.pod_worker import PodWorker


class ClusterContainers(Containers):
    """Receives the kubelets' reports, and ends containers for the record.

    ``existing`` maps the namespace and name of each of the trace's Pods that has not ended to its index in the trace.

    Attributes:
        scripted: The Pods that were scripted by something other than a fault.
    """

    def __init__(self, kubelets: "Kubelets", progress: Progress, existing: Mapping[tuple[str, str], int]) -> None:
        self._kubelets = kubelets
        self._progress = progress
        self._existing = existing
        self._workers: dict[int, PodWorker] = {}  # of the running Pods that the record ends
        self._scripted_units: set[int] = set()
        self.scripted: set[int] = set()
        kubelets.application = progress.containers = self
        kubelets.reachability_listeners.append(self._on_reachability_change)

    def started(self, worker: "Worker", index: int, planned_exit: tuple[int, int] | None) -> bool:
        """Record the start of a container. Return True if the record will end it, and False if the kubelet must.

        ``index`` is the container's position in its Pod. ``planned_exit`` is what the kubelet would do, as (run time, exit code), or None
        if it would never end the container.
        """
        pod = self._existing.get((worker.namespace, worker.name))
        if pod is None:
            return False
        running = cast("PodWorker", worker)
        if running.state.containers[index].attempt > 1:  # the kubelet has restarted it
            self._progress.crash(pod)
        self._progress.stop(pod)  # a running container is reported again when its script changes
        is_scripted = self._is_scripted(pod, running, planned_exit)
        if not is_scripted:
            self._workers[pod] = running
            running.state.deadline_ns = NEVER_NS  # the record enforces the time limit too
        self._progress.start(pod, running.node.name, is_scripted)
        return not is_scripted

    def _is_scripted(self, pod: int, worker: "PodWorker", planned_exit: tuple[int, int] | None) -> bool:
        """Return whether the kubelet must end a Pod: it is set to crash, or some Pod of its unit does not run as the record expects."""
        first, *others = (container.parsed for container in worker.state.containers)
        unit = self._progress.unit_of(pod)
        run_ns, _ = self._progress.planned_ns(unit)  # the run time of this attempt, and its time limit
        if worker.behaviour.of(first.name).crashes is not None:
            return True
        expected_exit = None if run_ns == ENDLESS_NS else (run_ns, 0)
        restarts_after_exit = planned_exit is not None and first.restart == "Always"
        # The record models only one container that exits once, with code 0, when its work is done.
        if others or planned_exit != expected_exit or restarts_after_exit:
            self.scripted.add(pod)
            self._hand_back(unit)
        return unit in self._scripted_units

    def _hand_back(self, unit: int) -> None:
        """Leave all Pods of a unit to their kubelets, since the record cannot end a part of a gang."""
        self._scripted_units.add(unit)
        for pod in [pod for pod in self._workers if self._progress.unit_of(pod) == unit]:
            if (worker := self._workers.pop(pod, None)) is not None:
                container = worker.state.containers[0]
                keeps_running = container.parsed.restart == "Always"
                schedule_exit(worker, 0, container.attempt, container.started_ns, keeps_running, container.planned_exit or NO_EXIT)

    def exited(self, worker: "Worker") -> None:
        """Record the exit of a container."""
        if (pod := self._existing.get((worker.namespace, worker.name))) is not None:
            self._workers.pop(pod, None)
            self._progress.stop(pod)

    def finish(self, pod: int, is_timed_out: bool) -> int:
        """Make a Pod's container exit now. The result is always 0, since the compiled base class uses -1 to signal an exception."""
        worker = self._workers.pop(pod)
        if is_timed_out:  # ``started`` has removed the Pod's deadline, so set one now and let the kubelet notice it
            worker.state.deadline_ns = worker.node.kernel.now_ns
            worker.handle((WAKE,))
        worker.end_container(0, KILLED_EXIT_CODE if is_timed_out else 0)
        return 0

    def _on_reachability_change(self, node_name: str) -> None:
        """Tell the record about the Pods of a node that has lost power."""
        agent = self._kubelets.nodes.get(node_name)
        if agent is not None and not agent.alive:
            for worker in agent.workers.values():
                if (pod := self._existing.get((worker.namespace, worker.name))) is not None:
                    self._progress.lose_power(pod)
