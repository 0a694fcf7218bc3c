"""Connect a node autoscaler to a direct replay, which runs a workload trace on the scheduler alone, without an apiserver or kubelets.

The autoscaler learns of each change from the watches of Nodes and Pods, as it would in a cluster, and records it in its own copy of the
cluster state (``autoscaler.view``). Its actions have the same effects as those of ``autoscaler/component.py``.
"""

from collections.abc import Callable, Sequence

from kubesim._core.replay.infos import PodInfoFactory
from kubesim._core.replay.observer import AutoscalerWatcher
from kubesim._core.replay.store import DirectPodStore
from kubesim.api.gpus import devices_annotation
from kubesim.api.meta import name_of, with_annotations
from kubesim.api.node_template import NodeTemplate
from kubesim.api.problems import Problem
from kubesim.autoscaler.environment import with_taints
from kubesim.autoscaler.records import Node, Pod
from kubesim.cluster.config import ClusterConfig
from kubesim.results.attempts import State
from kubesim.scheduler import PodInfo
from kubesim.scheduler.state import UNSCHEDULABLE_TAINT
from kubesim.studies.replay.direct.nodes import DirectNodes
from kubesim.studies.replay.trace_pods import TracePods
from kubesim.types import Object
from kubesim.workload.traces.trace import Trace


class DirectEnvironment:
    """Creates the autoscaler, and implements its ``Environment``: the interface through which it changes nodes and evicts Pods."""

    records_events = False  # the autoscaler then need not build the messages of Events

    def __init__(self, config: ClusterConfig, trace: Trace, pods: TracePods, store: DirectPodStore, nodes: DirectNodes) -> None:
        assert config.autoscaler is not None
        self.kernel = store.steps.kernel
        self._store = store
        self._nodes = nodes
        warnings: list[Problem] = []
        first_nodes = [nodes.api.nodes.stored[name] for name in sorted(nodes.nodes)]
        # The simulated cloud provider. It reads the cluster's objects by resource, and a direct replay has only nodes.
        cloud = config.autoscaler.cloud(lambda resource: first_nodes if resource == "nodes" else (), warnings)
        self.autoscaler = config.autoscaler.make(cloud, self, warnings, config.scheduler, config.scheduler_plugins)
        view = self.autoscaler.view
        # Pairs of a resource's column in the trace and its column in the autoscaler's node table.
        columns = [(index, view.table.column(resource)) for index, resource in enumerate(trace.resources)]
        info_factory = PodInfoFactory(trace, columns, lambda pod: view.engine.parse(pods.stored_object(pod, uid="")), pods)
        AutoscalerWatcher(store, self.autoscaler, info_factory, Pod, self._annotate_gpus)  # it registers itself
        for node in first_nodes:
            self.autoscaler.node_changed(node)
        nodes.api.nodes.handlers.append(self._on_node)

    def _annotate_gpus(self, info: PodInfo) -> None:
        """Write the GPUs that a Pod was given into an annotation of its object, where a custom filter plugin may read them.

        That is not needed if the autoscaler has its built-in ``gpu_checker``, which it has only if there is no custom filter.
        """
        if self.autoscaler.view.filters.gpu_checker is None and info.gpus:  # ``info.gpus[0]`` has the indexes of the GPUs
            info.obj = with_annotations(info.obj, devices_annotation(info.gpus[0]))

    def _on_node(self, old: Object | None, new: Object | None) -> None:
        if new is None:
            self.autoscaler.node_removed(name_of(old or {}))
        else:
            self.autoscaler.node_changed(new)

    # ---- actions -------------------------------------------------------------------------------------------------------------

    def register_node(self, node: Object, template: NodeTemplate) -> None:
        """Add a node."""
        self._nodes.add(node)

    def update_node(self, node: Node, add: Sequence[Object] = (), remove: Sequence[str] = (), cordoned: bool | None = None) -> None:
        """Add and remove taints, and cordon or uncordon the node unless ``cordoned`` is None."""
        stored = self._nodes.api.nodes.stored.get(node.name)
        if stored is not None:
            # The taints' values are timestamps that nothing reads. Clearing them lets the scheduler share work between equal taints.
            added = [{**taint, "value": ""} for taint in add]
            removed = [*remove, UNSCHEDULABLE_TAINT[0]] if cordoned is False else remove
            spec = {**stored["spec"], "taints": with_taints(stored["spec"], added, removed)}
            self._nodes.api.nodes.write(node.name, {**stored, "spec": spec if cordoned is None else {**spec, "unschedulable": cordoned}})

    def delete_node(self, node: Node) -> None:
        """Remove a node, and those of its Pods that the autoscaler knows."""
        self._nodes.remove(node.name)
        for attempt in self._store.log.on_node(node.name):
            if attempt.is_seen_bound:  # the watch has delivered the Pod's binding
                self._store.end(attempt, State.TERMINATED)

    def evict(self, pod: Pod, grace_seconds_max: int | None, done: Callable[[bool], object], force_delete: bool = False) -> None:
        """End a Pod, which is then submitted again. This succeeds if it exists, because a trace has no PodDisruptionBudgets."""
        attempt = self._store.log.attempt(pod.uid)
        exists = not attempt.has_ended
        self._store.end(attempt, State.TERMINATED if force_delete else State.EVICTED)
        done(exists)

    def event(self, subject: Pod | Node | None, type_: str, reason: str, message: str) -> None:
        """Do nothing, because a direct replay records no Events."""
