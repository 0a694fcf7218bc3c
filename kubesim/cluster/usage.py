"""What Pods use: the curves of their kubelets, plus their share of a demand. The HPA and the metrics API read this.

A share of memory is handed to the kubelet, which adds it to the container's curve. So eviction and OOM kills see the same amounts.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial

from kubesim.api import quantity
from kubesim.cluster.demand import Demand, container_of
from kubesim.controllers.horizontal_pod_autoscaler import HorizontalController
from kubesim.controllers.horizontal_pod_autoscaler.usage import UNLIMITED, Sample, Usage, in_thousandths
from kubesim.controllers.runner import ControllerManager
from kubesim.kernel.wake import Wakeup
from kubesim.kubelet.eviction.limits import limit_of
from kubesim.kubelet.eviction.usage import MEMORY
from kubesim.kubelet.kubelets import Kubelets
from kubesim.kubelet.pod_state import RUNNING, Container
from kubesim.kubelet.pod_worker import PodWorker
from kubesim.kubelet.worker.running import usage_curves
from kubesim.observe.replicas import Group, Key, workload_of
from kubesim.types import Object


class KubeletUsage(Usage):
    """The usage source of a cluster. A Pod that no kubelet runs, as under kwok's Stages, has the usage of its annotations."""

    def __init__(self, kubelets: Kubelets) -> None:
        super().__init__()
        self.demands: dict[tuple[Key, str], Demand] = {}  # by workload and metric
        self._kubelets = kubelets
        kubelets.on_usage.append(self.changed)
        kubelets.on_reachability.append(self._on_reachability)

    def connect(self, manager: ControllerManager) -> None:
        """Make this the source of a controller manager's HPA controller."""
        for worker in manager.workers:
            if isinstance(worker.controller, HorizontalController):
                worker.controller.read_from(self, worker.gather)

    def _on_reachability(self, node: str) -> None:
        agent = self._kubelets.nodes.get(node)
        for worker in agent.workers.values() if agent is not None else ():
            self.changed(worker.pod)

    def demand(self, group: Group, metric: str) -> Demand:
        """The demand on a workload for a metric; one of 0 if there was none."""
        if (group.key, metric) not in self.demands:
            demand = self.demands[group.key, metric] = Demand(self._kubelets.kernel, group, metric)
            if metric == MEMORY:
                demand.on_change.append(Wakeup(self._kubelets.kernel, partial(self._hand_out_memory, demand, {})).set)
        return self.demands[group.key, metric]

    def _hand_out_memory(self, demand: Demand, holders: dict[str, Object]) -> None:
        """``holders`` are the Pods that got a share the last time."""
        for uid, pod in (holders | demand.pods).items():
            if (worker := self._worker(pod)) is not None:
                share_bytes = demand.share() // 1000 if uid in demand.pods else 0
                worker.add_memory(container_of(pod, demand.container)["name"], share_bytes)
        holders.clear()
        holders.update(demand.pods)

    def _worker(self, pod: Object) -> PodWorker | None:
        agent, uid = self._kubelets.nodes.get(pod["spec"].get("nodeName", "")), pod["metadata"]["uid"]
        return None if agent is None else agent.workers.get(uid) or agent.mirrors.get(uid)

    def _demand_on(self, pod: Object, metric: str) -> Demand | None:
        workload = workload_of(pod) if self.demands else None
        return None if workload is None else self.demands.get((workload, metric))

    def _running(self, worker: PodWorker) -> Iterator[Container]:
        """The containers that a metrics server can measure."""
        if self._kubelets.is_reachable(worker.node.name):
            yield from (container for container in worker.state.containers if container.status == RUNNING)

    def samples(self, pod: Object, metric: str, now_ns: int) -> Mapping[str, Sample]:
        """See ``Usage``. A replica that does not serve has a share of 0."""
        worker, demand = self._worker(pod), self._demand_on(pod, metric)
        if worker is None:
            found = dict(super().samples(pod, metric, now_ns))
            is_measured = pod["status"].get("phase") == "Running"
        else:
            running = list(self._running(worker))
            curves = ((each, usage_curves(worker, each.facts.name).get(metric)) for each in running)
            found = {each.facts.name: Sample(in_thousandths(metric, line.at(now_ns - each.started_ns))) for each, line in curves if line}
            is_measured = bool(running)
        if demand is not None and is_measured:
            container = container_of(pod, demand.container)
            own = found.setdefault(container["name"], Sample(0))
            if pod["metadata"]["uid"] in demand.pods:
                found[container["name"]] = _with_share(own, demand, container, worker)
        return found

    def changes_later(self, pod: Object, now_ns: int) -> bool:
        """See ``Usage``."""
        worker = self._worker(pod)
        if worker is None:
            return super().changes_later(pod, now_ns)
        curves = ((each, curve) for each in self._running(worker) for curve in worker.behaviour.of(each.facts.name).usage.values())
        return any(curve.changes_after(now_ns - container.started_ns) for container, curve in curves)

    def total(self, namespace: str, reference: Object, metric: str) -> Callable[[], int] | None:
        """See ``Usage``."""
        own = self.demands.get(((namespace, reference["kind"], reference["name"]), metric))
        others = (demand for (workload, name), demand in self.demands.items() if (workload[0], name) == (namespace, metric))
        demand = own or next(others, None)
        return None if demand is None else demand.total

    def varies(self, namespace: str) -> bool:
        """See ``Usage``."""
        return any(demand.varies for (workload, _), demand in self.demands.items() if workload[0] == namespace)


def _with_share(own: Sample, demand: Demand, container: Object, worker: PodWorker | None) -> Sample:
    """CPU is throttled at the limit. The kubelet's curve of memory has an earlier share in it, which the current one replaces."""
    if demand.metric == MEMORY:
        return Sample(own.base - (0 if worker is None else 1000 * worker.added_bytes(container["name"])), demand.share)
    limit = limit_of(container, demand.metric)
    return Sample(own.base, demand.share, quantity.milli_value(limit) if limit else UNLIMITED)
