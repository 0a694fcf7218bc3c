"""``View`` is a node autoscaler's copy of the cluster, on which it tests where Pods would fit.

It keeps the nodes and Pods in its own scheduling engine. Besides the real nodes, it has two kinds (*phases*) of node that do not exist: an
UPCOMING node was launched and is not ready yet, and a PROBE represents a type of node that could be launched. On both, *placeholder* Pods
reserve resources for the DaemonSet and static Pods that the node would run.

The compiled base class tracks which Pod is on which node (``put_pod``, ``remove_pod``, ``_attach_pods`` and ``_detach_pods``).
"""

from collections.abc import Callable, Iterable
from typing import Any

from kubesim._core.autoscaler.pod_tracking import ViewBase
from kubesim._core.autoscaler.search import Search, search_in
from kubesim.api import selectors
from kubesim.api.conditions import get_condition
from kubesim.api.device_claims import CLASSES, SLICES
from kubesim.api.meta import key_of, name_of, namespace_of
from kubesim.api.node_template import NodeTemplate
from kubesim.api.resource_metrics import METRICS_KINDS, NODE_METRICS
from kubesim.api.selector_index import SelectorIndex
from kubesim.autoscaler.daemons import Daemons
from kubesim.autoscaler.filters import Filters, filters_only
from kubesim.autoscaler.records import DELETING, DO_NOT_DISRUPT, PROBE, READY, UNREADY, UPCOMING, Columns, Node, Pod
from kubesim.scheduler import NodeTable, Plugin, PluginClock, SchedulerConfig, SchedulingEngine, watched_resources
from kubesim.types import Object

BUDGETS, DAEMON_SETS = "poddisruptionbudgets.policy", "daemonsets.apps"
_EMPTY_OBJECT: Object = {}


def state_of(pod: Object) -> tuple[str, bool, str]:
    """Return a Pod's (node name, whether the scheduler found it unschedulable, nominated node name)."""
    if node_name := pod["spec"].get("nodeName"):
        return node_name, False, ""
    scheduled_condition = get_condition(pod, "PodScheduled") or _EMPTY_OBJECT
    status = pod.get("status") or _EMPTY_OBJECT
    return "", scheduled_condition.get("reason") == "Unschedulable", status.get("nominatedNodeName") or ""


class View(ViewBase):
    """Nodes, Pods and the objects that the scheduler's filters read. ``version`` increases with every change.

    Args:
        config: The scheduler's configuration. The view uses its filter plugins, but not its extenders.
        plugins: The scheduler's custom plugins.
        priority_min: Pods of a lower priority use no resources and never count as pending.
        counts_nominated: Whether a Pod that is nominated to a node uses resources there.

    Attributes:
        resources: The resources that ``set_object`` accepts.
        plugin_resources: Those of them that custom plugins watch.
        sampled_resources: NodeMetrics and PodMetrics, if a custom filter may read them. They are not among ``resources``.
        at: The nodes, by row. ``nodes`` has them by name.
        columns: Arrays with one value per row, such as ``phase_N``.
        pending: The Pods that the scheduler found unschedulable and has not nominated, by uid.
        budgets: The PodDisruptionBudgets, by ``namespace/name``.
        do_not_disrupt_uids: The uids of the Pods with Karpenter's do-not-disrupt annotation.
    """

    table: NodeTable
    columns: Columns
    nodes: dict[str, Node]
    pods: dict[str, Pod]
    pending: dict[str, Pod]

    def __init__(
        self,
        config: SchedulerConfig | None = None,
        plugins: Iterable[type[Plugin]] = (),
        priority_min: int = -(2**31),
        counts_nominated: bool = True,
        clock: PluginClock | None = None,
    ) -> None:
        self.engine = SchedulingEngine(
            filters_only(config or SchedulerConfig()), scheduler_plugins=plugins, copies_input=False, _clock=clock
        )
        self.plugin_resources = self.engine.plugin_resources
        self._watched = watched_resources(self.engine.config.release) | self.plugin_resources
        self.resources = tuple(each for each in dict.fromkeys((*self._watched, DAEMON_SETS)) if each not in METRICS_KINDS)
        self.sampled_resources = [each for each in METRICS_KINDS if each in self._watched and self.engine.filters.has_custom_filter]
        table = self.engine.node_table()
        super().__init__(table, Columns(table.capacity), priority_min, counts_nominated)
        self.rows = self.columns.rows  # ``rows(*phases)`` lists the rows in those phases
        self.filters = Filters(self.engine, lambda: self.version)  # runs the scheduler's filter plugins
        self.daemons = Daemons(self.make_pod)  # predicts the DaemonSet and static Pods of a new node
        self.has_slices = self._has_device_classes = False  # whether the cluster has ever had a ResourceSlice, or a DeviceClass
        self.at: dict[int, Node] = {}
        self.budgets: dict[str, Object] = {}
        self._budget_index: SelectorIndex[str] = SelectorIndex()
        self.has_controller: Callable[[Pod], bool] = lambda pod: True  # whether a Pod's controller still exists
        self.replaces_bare_pods = False  # True when replaying a workload trace, which recreates evicted Pods that have no controller
        # By the name of an UPCOMING or PROBE node: the objects that come with it, such as its CSINode, as (resource, object) pairs.
        self._companion_objects: dict[str, list[tuple[str, Object]]] = {}

    def search(self, *phases: int, wraps: bool = False, order_K: Any = None) -> Search:
        """Return a first-fit search over the nodes in these phases, one phase after the other.

        Within a phase, rows are tried in ascending order, or in the order of ``order_K``, an int64 array of rows. With ``wraps``, a
        search continues from where the previous one ended and wraps around, instead of starting at the first row.
        """
        search = search_in(self.table.rows, self.columns, phases, wraps, order_K)
        search.gpu_checker = self.filters.gpu_checker
        return search

    def phase(self, node: Node) -> int:
        """Return a node's phase, such as READY or UPCOMING."""
        return self.columns.phase_N.item(node.row)

    # ---- nodes ---------------------------------------------------------------------------------------------------------------

    def set_node(self, obj: Object, now_ns: int) -> Node:
        """Add or update a real node. It replaces an upcoming node of the same name."""
        node = self._store_node(obj, now_ns)
        self._drop_placeholders(node)
        if self.phase(node) != DELETING:
            self.columns.phase_N[node.row] = READY if node.is_ready else UNREADY
        self._attach_pods(node, now_ns)
        return node

    def expect_node(self, template: NodeTemplate, name: str, now_ns: int, phase: int = UPCOMING) -> Node:
        """Add a node that does not exist yet, with placeholders for its DaemonSet and static Pods. ``phase`` is UPCOMING or PROBE."""
        assert phase in (UPCOMING, PROBE), phase
        node = self._store_node(template.named(name), now_ns)
        self.columns.phase_N[node.row] = phase
        self._companion_objects[name] = template.companion_objects(node.obj)
        self.engine._kubesim_assume_idle(node.obj)
        for resource, obj in self._companion_objects[name]:
            self.engine.set_object(self._watched[resource], obj)
        node.placeholder_pods = [pod.unbound_info() for pod in self.daemons.on(template)]
        for info in node.placeholder_pods:
            self.table.add_pod(info, name)
        return node

    def _store_node(self, obj: Object, now_ns: int) -> Node:
        self.version += 1
        self.engine.add_node(obj)
        node = self.nodes.get(name_of(obj))
        if node is None:
            self.columns.grow(self.table.capacity)
            node = Node(obj, self.table.find(name_of(obj)), now_ns)
            self.nodes[node.name] = self.at[node.row] = node
        node.update(obj)
        return node

    def _drop_placeholders(self, node: Node) -> None:
        while node.placeholder_pods:
            self.table.remove_pod(node.placeholder_pods.pop())

    def remove_node(self, name: str) -> None:
        """Remove a node. Its Pods remain known, but no longer use resources."""
        node = self.nodes.pop(name)
        self._drop_placeholders(node)
        self._detach_pods(node)
        for resource, obj in self._companion_objects.pop(name, ()):
            self.engine.remove_object(self._watched[resource], obj)
        if NODE_METRICS in self.plugin_resources:
            self.engine.remove_object(NODE_METRICS, node.obj)  # its sample has the same name
        self.engine.remove_node(name)
        self.columns.clear(node.row)
        del self.at[node.row]
        self.version += 1

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    def make_pod(self, obj: Object, now_ns: int = 0) -> Pod:
        """Build the record of a Pod without adding it to the view."""
        parsed_spec = self.engine.parse_spec(obj["spec"])
        return Pod.of(obj, parsed_spec, self.table.demand(parsed_spec), now_ns, self.version)

    def _classify_pod(self, pod: Pod) -> None:
        """Classify a Pod that is being added. The base class calls this."""
        if self._has_device_classes and self.engine.note_devices(pod.info):
            pod.mask = None  # its spec does not show that it needs all filters
        if pod.is_daemon:
            self.daemons.observe_pod(pod)
        elif pod.mask is None:
            self.filters.assign_mask(pod)  # caches in ``pod.mask`` which nodes the Pod may use
        if DO_NOT_DISRUPT in pod.annotations:
            self.do_not_disrupt_uids.add(pod.uid)

    def _drop_placeholder_of(self, pod: Pod, node: Node) -> None:
        """Remove the placeholder of a Pod that has now arrived on its node. The base class calls this."""
        placeholders = [each for each in node.placeholder_pods if each.namespace == pod.info.namespace and each.owner() == pod.owner]
        for info in placeholders:
            node.placeholder_pods.remove(info)
            self.table.remove_pod(info)

    # ---- other objects -------------------------------------------------------------------------------------------------------

    def set_object(self, resource: str, obj: Object) -> None:
        """Add or replace an object of one of ``resources``."""
        self.version += 1
        if resource == DAEMON_SETS:
            self.daemons.set(obj)
        elif resource == BUDGETS:
            self.budgets[key_of(obj)] = obj
            self._budget_index.set(key_of(obj), selectors.from_object(obj["spec"].get("selector")), [namespace_of(obj)])
        if resource not in (DAEMON_SETS, BUDGETS) or resource in self.plugin_resources:
            self.engine.set_object(self._watched[resource], obj)
        self.has_slices |= resource == SLICES
        if resource == CLASSES:
            self._has_device_classes = True
            for pod in self.pods.values():
                self._classify_pod(pod)

    def remove_object(self, resource: str, obj: Object) -> None:
        """Undo ``set_object``."""
        self.version += 1
        if resource == DAEMON_SETS:
            self.daemons.remove(obj)
        elif resource == BUDGETS:
            del self.budgets[key_of(obj)]
            self._budget_index.remove(key_of(obj))
        if resource not in (DAEMON_SETS, BUDGETS) or resource in self.plugin_resources:
            self.engine.remove_object(self._watched[resource], obj)

    def budgets_of(self, pod: Pod) -> dict[str, int]:
        """Return the number of disruptions that each PodDisruptionBudget covering a Pod allows, by ``namespace/name``."""
        names = sorted(self._budget_index.selecting(pod.info.namespace, pod.info.labels)) if self.budgets else ()
        return {name: (self.budgets[name].get("status") or _EMPTY_OBJECT).get("disruptionsAllowed", 0) for name in names}
