"""Connect a node autoscaler to a direct replay, which runs a workload trace on the scheduler alone, without an apiserver or kubelets.

The replay's ``Player`` submits the trace's Pods to the scheduler and owns the nodes. The autoscaler learns of each change after the watch
latency, as it would in a cluster, and records it in its own copy of the cluster state (``autoscaler.view``). Its actions are carried out by
calling the ``Player``.
"""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from kubesim._core.replay.infos import PodInfoFactory
from kubesim._core.replay.observer import AutoscalerWatcher
from kubesim.api.gpus import devices_annotation
from kubesim.api.meta import name_of, with_annotations
from kubesim.api.node_template import NodeTemplate
from kubesim.api.problems import Problem
from kubesim.autoscaler.environment import with_taints
from kubesim.autoscaler.records import Node, Pod
from kubesim.cluster.config import ClusterConfig
from kubesim.scheduler import PodInfo
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.studies.replay.player import Player

NOT_READY_TAINT = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}
CORDON_TAINT = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}


class DirectEnvironment:
    """Creates the autoscaler, and implements its ``Environment``: the interface through which it changes nodes and evicts Pods."""

    records_events = False

    def __init__(self, player: "Player", config: ClusterConfig, nodes: Sequence[Object]) -> None:
        assert config.autoscaler is not None
        self.kernel = player.kernel  # the simulation's event loop
        self._player = player
        self._latency_ns = config.watch_latency_ns
        self._nodes = {name_of(node): node for node in nodes}
        warnings: list[Problem] = []
        # The simulated cloud provider. It reads the cluster's objects by resource, and a direct replay has only nodes.
        cloud = config.autoscaler.cloud(lambda resource: nodes if resource == "nodes" else (), warnings)
        self.autoscaler = config.autoscaler.make(cloud, self, warnings, config.scheduler, config.scheduler_plugins)
        view = self.autoscaler.view
        resources = player.trace.resources
        # Pairs of a resource's column in the trace and its column in the autoscaler's node table.
        columns = [(index, view.table.column(resources[index])) for index in range(len(resources))]
        info_factory = PodInfoFactory(
            player.trace, columns, lambda pod: view.engine.parse(player.pods.stored_object(pod, uid="")), player.pods
        )
        copy_gpus = self._copy_gpu_assignment if config.scheduler_plugins else None
        watcher = AutoscalerWatcher(self.kernel, self.autoscaler, info_factory, self._latency_ns, Pod, copy_gpus)
        for node in nodes:
            self.autoscaler.node_changed(node)
        player.on_bind.append(watcher.bound)
        player.on_unschedulable.append(watcher.unschedulable)
        player.on_end.append(watcher.ended)

    def _copy_gpu_assignment(self, info: PodInfo, node_name: str) -> None:
        """Copy the GPUs that the scheduler chose for a Pod into the autoscaler's record of that Pod, ``info``."""
        if not self.autoscaler.view.table.gpus.need(info):  # the Pod requests no GPUs
            return
        row = self._player.engine.row_of(node_name)  # the node's index, or -1
        if row < 0:
            return
        for scheduled in self._player.engine.pods_at(row).values():
            if scheduled.index == info.index and scheduled.gpus is not None:  # ``index`` identifies a Pod of the trace
                info.gpus = scheduled.gpus
                if self.autoscaler.view.filters.gpu_checker is None:  # a custom plugin may read the annotation
                    info.obj = with_annotations(info.obj, devices_annotation(scheduled.gpus[0]))

    # ---- actions -------------------------------------------------------------------------------------------------------------

    def register_node(self, node: Object, template: NodeTemplate) -> None:
        """Add a node. As in a cluster, it starts with the not-ready taint, whose removal makes the scheduler retry Pods."""
        self._nodes[name_of(node)] = node
        self._change_node(name_of(node), add=[NOT_READY_TAINT], remove=(), cordoned=None)
        # The autoscaler registers a node cordoned, so the cordon taint replaces the not-ready one. None leaves the node cordoned.
        self.kernel.after(self._latency_ns, self._change_node, name_of(node), [CORDON_TAINT], [NOT_READY_TAINT["key"]], None)

    def update_node(self, node: Node, add: Sequence[Object] = (), remove: Sequence[str] = (), cordoned: bool | None = None) -> None:
        """Add and remove taints, and cordon or uncordon the node unless ``cordoned`` is None."""
        # The taints' values are timestamps that nothing reads. Clearing them lets the scheduler share work between equal taints.
        added = [{**taint, "value": ""} for taint in add]
        removed = [*remove, CORDON_TAINT["key"]] if cordoned is False else remove
        self._change_node(node.name, added, removed, cordoned)
        if cordoned:  # as in a cluster, the cordon taint follows later; the arguments are (name, add, remove, cordoned)
            self.kernel.after(self._latency_ns, self._change_node, node.name, [CORDON_TAINT], (), None)

    def _change_node(self, name: str, add: Sequence[Object], remove: Sequence[str], cordoned: bool | None) -> None:
        """Add the taints ``add`` and remove those with the keys ``remove``. The scheduler sees this at once, the autoscaler later."""
        stored = self._nodes.get(name)
        if stored is not None:
            spec = stored.get("spec") or {}
            is_cordoned = spec.get("unschedulable", False) if cordoned is None else cordoned
            node = self._nodes[name] = {**stored, "spec": {**spec, "taints": with_taints(spec, add, remove), "unschedulable": is_cordoned}}
            self._player.set_node(node)
            self.kernel.after(self._latency_ns, self.autoscaler.node_changed, node)

    def delete_node(self, node: Node) -> None:
        """Remove a node from the replay."""
        del self._nodes[node.name]
        self._player.remove_node(node.name)
        self.kernel.after(self._latency_ns, self.autoscaler.node_removed, node.name)

    def evict(self, pod: Pod, grace_seconds_max: int | None, done: Callable[[bool], object], force_delete: bool = False) -> None:
        """End a Pod, which is then submitted again. This always succeeds, because a trace has no PodDisruptionBudgets."""
        self._player.evict(pod.info.index)
        done(True)

    def event(self, subject: Pod | Node | None, type_: str, reason: str, message: str) -> None:
        """Do nothing, because a direct replay records no Events."""
