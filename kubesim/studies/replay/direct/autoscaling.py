"""A node autoscaler in a direct replay. It learns of each change after the watch latency, as it does in a cluster."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from kubesim._core.replay.infos import Infos
from kubesim._core.replay.observer import Observer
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

NOT_READY, CORDONED = ({"key": f"node.kubernetes.io/{name}", "effect": "NoSchedule"} for name in ("not-ready", "unschedulable"))


class DirectEnvironment:
    """The ``Environment`` of ``autoscaler`` on a player."""

    records_events = False

    def __init__(self, player: "Player", config: ClusterConfig, nodes: Sequence[Object]) -> None:
        assert config.autoscaler is not None
        self.kernel, self._player, self._latency_ns = player.kernel, player, config.watch_latency_ns
        self._nodes = {name_of(node): node for node in nodes}
        warnings: list[Problem] = []
        cloud = config.autoscaler.cloud(lambda resource: nodes if resource == "nodes" else (), warnings)
        self.autoscaler = config.autoscaler.make(cloud, self, warnings, config.scheduler, config.scheduler_plugins)
        view = self.autoscaler.view
        resources = player.trace.resources
        columns = [(index, view.table.column(resources[index])) for index in range(len(resources))]
        infos = Infos(player.trace, columns, lambda pod: view.engine.memo.info(player.pods.shown(pod, "")), player.pods)
        show = self._show_devices if config.scheduler_plugins else None
        observer = Observer(self.kernel, self.autoscaler, infos, self._latency_ns, Pod, show)
        for node in nodes:
            self.autoscaler.node_changed(node)
        player.on_bind.append(observer.bound)
        player.on_unschedulable.append(observer.unschedulable)
        player.on_end.append(observer.ended)

    def _show_devices(self, info: PodInfo, node_name: str) -> None:
        """Copy the GPUs that the scheduler chose for a Pod."""
        table = self._player.engine.table
        row = table.find(node_name) if self.autoscaler.view.table.gpus.need(info) else -1
        for other in table.pods[row].values() if row >= 0 else ():
            if other.index == info.index and other.gpus is not None:
                info.gpus = other.gpus
                if self.autoscaler.view.filters.gpu_room is None:  # a custom plugin may read the annotation
                    info.obj = with_annotations(info.obj, devices_annotation(other.gpus[0]))

    # ---- actions -------------------------------------------------------------------------------------------------------------

    def register_node(self, node: Object, template: NodeTemplate) -> None:
        """Add a node. As in a cluster, it comes with the taint not-ready, whose removal a moment later makes the scheduler retry Pods."""
        self._nodes[name_of(node)] = node
        self._update(name_of(node), [NOT_READY], (), None)
        self.kernel.after(self._latency_ns, self._update, name_of(node), [CORDONED], [NOT_READY["key"]], None)

    def update_node(self, node: Node, add: Sequence[Object] = (), remove: Sequence[str] = (), cordoned: bool | None = None) -> None:
        """Change a node's taints and cordon. Nothing reads the times in the taints, and equal ones share the scheduler's work."""
        self._update(node.name, [{**taint, "value": ""} for taint in add], [*remove, *[CORDONED["key"]] * (cordoned is False)], cordoned)
        if cordoned:
            self.kernel.after(self._latency_ns, self._update, node.name, [CORDONED], (), None)

    def _update(self, name: str, add: Sequence[Object], remove: Sequence[str], cordoned: bool | None) -> None:
        if (stored := self._nodes.get(name)) is not None:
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

    def evict(self, pod: Pod, grace_seconds_max: int | None, done: Callable[[bool], object], forces: bool = False) -> None:
        """End a Pod, which is then submitted again. A trace has no PodDisruptionBudgets."""
        self._player.evict(pod.info.index)
        done(True)

    def event(self, subject: Pod | Node | None, type_: str, reason: str, message: str) -> None:
        """A direct replay has no Events."""
