"""The life cycle of an autoscaler's machines: launch them, drain and terminate them, and record each step in a history.

Cluster Autoscaler and Karpenter both act through ``Fleet``. A *pool* is a configured type of machine, and an *offering* is a pool in one
zone with one capacity type (on-demand or spot). ``view`` is the autoscaler's copy of the cluster; the arrays in ``view.columns`` have one
row per node (suffix ``_N``). ``environment`` applies changes to the simulated cluster. Launch times are rounded up to a *tick* of 100 ms.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from kubesim.api.conditions import is_down
from kubesim.api.node_template import NodeTemplate
from kubesim.autoscaler.cloud import Cloud, Offering
from kubesim.autoscaler.drain import Drain, DrainPolicy
from kubesim.autoscaler.environment import TICK_NS, Environment, round_up_to_tick
from kubesim.autoscaler.history import FAILED, LAUNCHED, REMOVED, Change, History, Lifetime
from kubesim.autoscaler.records import DELETING, READY, UNREADY, Node, Pod
from kubesim.autoscaler.view import View
from kubesim.kernel.time import HORIZON_NS
from kubesim.types import Object
from kubesim.workload.node_pool import price_of
from kubesim.workload.pools import SPOT, name_prefix

# A new node registers cordoned and is uncordoned this much later, so that its DaemonSet Pods are bound first, as on a real node.
JOIN_NS = 5 * TICK_NS
NOT_READY = "node.kubernetes.io/not-ready"


class Cause(NamedTuple):
    """Why a node is launched. ``pod_count`` Pods need it, and ``choice`` explains why this group or offering was chosen."""

    reason: str
    pod_count: int
    choice: str


class Fleet:
    """Launches and removes machines, and tracks the offering, price and lifetime of each node.

    Attributes:
        sizes: The number of nodes in each pool, including those that are starting or being removed.
        starting: The names of the launched nodes that do not accept Pods yet.
        on_change: Callbacks that get each node that is added (with True) or removed (with False).
        on_timeout: Callbacks that get each node whose time is up: its launch is abandoned, or it expires.
        ready_ns: When each launched node became ready.
    """

    def __init__(self, view: View, cloud: Cloud, environment: Environment) -> None:
        self.view, self.cloud, self.environment, self.kernel = view, cloud, environment, environment.kernel
        self.history = History([offering.template.node for offering in cloud.offerings])
        self.pool_indexes = {pool.name: index for index, pool in enumerate(cloud.pools)}
        self.sizes: Counter[str] = Counter()
        self.starting: set[str] = set()
        self._never_starting: set[str] = set()  # those whose launch outlasts any run
        self.drains: dict[str, Drain] = {}
        self.ready_ns: dict[str, int] = {}
        self.deleted: set[str] = set()  # nodes that were terminated here, until their deletion is observed
        self._lifetimes = self.history.lifetimes
        self._name_count = 0
        self.on_change: list[Callable[[Node, bool], object]] = []
        self.on_timeout: list[Callable[[Node], object]] = []
        self.version = 0  # increases when a node is added, is marked or unmarked for removal, or is removed

    def adopt(self, node: Node, offering: Offering | None) -> None:
        """Start tracking a node that was just added to the view."""
        node.offering = offering
        price = self._price_of(node)
        self.version += 1
        for listener in self.on_change:
            listener(node, True)
        self.sizes[offering.pool.name if offering else ""] += 1
        self.view.columns.is_spot_N[node.row] = offering is not None and offering.capacity_type == SPOT
        self.view.columns.type_N[node.row] = self.pool_indexes[offering.pool.name] if offering else -1  # -1: in no pool
        # The autoscaler's timers for the node start now, even if the node was loaded from a cluster dump.
        self.view.columns.changed_ns_N[node.row] = self.kernel.now_ns
        self._lifetimes[node.name] = Lifetime(self.kernel.now_ns, price)
        self._set_price(node, price)

    def follow_price(self, node: Node) -> None:
        """Read the price of a node again, since its annotation may have changed. Raises ValueError for an invalid one."""
        self._set_price(node, self._price_of(node))

    def _price_of(self, node: Node) -> float | None:
        """Return the price in a node's annotation, or else that of its offering. None means that it is unknown."""
        price = price_of(node.obj)
        if price is None and node.offering is not None and self.cloud.has_prices:
            return node.offering.price
        return price

    def _set_price(self, node: Node, price: float | None) -> None:
        self._lifetimes[node.name].present_price = price
        if node.offering and not self.cloud.has_prices:  # the offerings have made-up prices, which a real one cannot be compared with
            self.view.columns.price_N[node.row] = node.offering.price
        else:
            self.view.columns.price_N[node.row] = price or 0

    def forget(self, node: Node) -> None:
        """Stop tracking a node that no longer exists, and remove it from the view."""
        self.sizes[node.offering.pool.name if node.offering else ""] -= 1
        self.version += 1
        for listener in self.on_change:
            listener(node, False)
        lifetime = self._lifetimes[node.name]
        lifetime.end_ns = lifetime.end_ns or self.kernel.now_ns
        self.starting.discard(node.name)
        self.deleted.discard(node.name)
        self.ready_ns.pop(node.name, None)
        if drain := self.drains.pop(node.name, None):
            drain.cancel()
        self.view.remove_node(node.name)

    def _make_change(self, action: str, name: str, offering: Offering | None, reason: str, pod_count: int) -> Change:
        location = (offering.pool.name, offering.zone, offering.capacity_type) if offering else ("", "", "")
        return Change(self.kernel.now_ns, action, name, *location, self._lifetimes[name].present_price if name else None, reason, pod_count)

    # ---- launching -----------------------------------------------------------------------------------------------------------

    def launch(self, offering: Offering, template: NodeTemplate, cause: Cause, timeout_ns: int, on_timeout: Callable[[], object]) -> Node:
        """Request a node from the cloud. If provisioning takes longer than ``timeout_ns``, abandon it then and call ``on_timeout``."""
        now_ns = self.kernel.now_ns
        node = self.view.expect_node(template, self._new_name(offering), now_ns)
        self.adopt(node, offering)
        self.starting.add(node.name)
        self._lifetimes[node.name].starting = node.obj
        columns = self.view.columns
        change = self._make_change(LAUNCHED, node.name, offering, cause.reason, cause.pod_count)._replace(choice=cause.choice)
        total_price = float(columns.price_N[columns.phase_N != DELETING].sum())
        self.history.record_launch(change, len(self.view.pending), total_price)
        if min(offering.provision_time_ns, timeout_ns) > HORIZON_NS:  # it stays a starting node for the whole run
            self._never_starting.add(node.name)
            return node
        if offering.provision_time_ns > timeout_ns:
            self.kernel.at(round_up_to_tick(now_ns + timeout_ns), self._abandon_launch, node, on_timeout)
        else:
            self.kernel.at(round_up_to_tick(now_ns + max(offering.provision_time_ns - JOIN_NS, 0)), self._register, node, template)
        return node

    @property
    def awaits_launch(self) -> bool:
        """Whether a starting node will still become ready, or be abandoned."""
        return not self.starting <= self._never_starting

    def failed(self, offering: Offering, reason: str) -> None:
        """Record a failed launch."""
        self.history.changes.append(self._make_change(FAILED, name="", offering=offering, reason=reason, pod_count=0))

    def report_timeout(self, node: Node) -> None:
        """Call the ``on_timeout`` callbacks."""
        for listener in self.on_timeout:
            listener(node)

    def _new_name(self, offering: Offering) -> str:
        while True:
            self._name_count += 1
            name = f"{name_prefix(offering.pool.name, offering.zone)}{self._name_count:05}"
            if name not in self._lifetimes:
                return name

    def _abandon_launch(self, node: Node, on_timeout: Callable[[], object]) -> None:
        assert node.offering is not None
        self.report_timeout(node)
        self.failed(node.offering, f"{node.name} was not ready in time")
        self.forget(node)
        on_timeout()

    def _register(self, node: Node, template: NodeTemplate) -> None:
        if node.name not in self.starting:
            return
        self.environment.register_node({**node.obj, "spec": {**node.obj.get("spec", {}), "unschedulable": True}}, template)
        self.kernel.after(JOIN_NS, self._uncordon, node)

    def _uncordon(self, node: Node) -> None:
        if node.name in self.starting:
            self.ready_ns[node.name] = self.view.columns.changed_ns_N[node.row] = self.kernel.now_ns
            self.history.record_node_ready()
            self.environment.update_node(node, cordoned=False)

    def has_started(self, obj: Object) -> bool:
        """Return whether a starting node now accepts Pods or has gone down, and if so remove it from ``starting``.

        Until then, the view keeps the node as its template predicts it.
        """
        spec, name = obj.get("spec") or {}, obj["metadata"]["name"]
        is_unschedulable = spec.get("unschedulable") or any(taint["key"] == NOT_READY for taint in spec.get("taints") or ())
        if name in self.ready_ns and (not is_unschedulable or is_down(obj)):
            self.starting.remove(name)
        return name not in self.starting

    # ---- removing ------------------------------------------------------------------------------------------------------------

    def mark_for_removal(self, node: Node, taint: Object, cordons: bool | None = None) -> None:
        """Mark a node for removal by adding ``taint``. ``cordons`` is its new ``spec.unschedulable``; None leaves that unchanged."""
        self.version += 1
        self.view.columns.phase_N[node.row] = DELETING
        self.environment.update_node(node, add=[taint], cordoned=cordons)

    def unmark_for_removal(self, node: Node, taint_key: str, cordoned: bool | None = None) -> None:
        """Undo ``mark_for_removal``. ``cordoned`` is the node's new ``spec.unschedulable``; None leaves that unchanged."""
        self.version += 1
        self.view.columns.phase_N[node.row] = READY if node.is_ready else UNREADY
        self.environment.update_node(node, remove=[taint_key], cordoned=cordoned)

    def drain(
        self, node: Node, policy: DrainPolicy, reason: str, on_failure: Callable[[], object] | None = None, is_voluntary: bool = True
    ) -> None:
        """Drain and terminate a node that is marked for removal. Call ``on_failure`` if the drain gives up."""
        if node.name not in self.drains and node.name not in self.deleted:
            on_done = partial(self._on_drain_done, node, reason, on_failure, is_voluntary)
            self.drains[node.name] = Drain(self.environment, node, policy, on_done)

    def _on_drain_done(self, node: Node, reason: str, on_failure: Callable[[], object] | None, is_voluntary: bool, is_empty: bool) -> None:
        if is_empty:
            self.terminate(node, reason, is_voluntary)
            return
        evicted = self.drains.pop(node.name).evicted
        self.history.eviction_count += len(evicted)
        self._record_lost_pods(evicted)
        if on_failure is not None:
            on_failure()

    def _record_lost_pods(self, pods: dict[str, Pod]) -> None:
        """Record which of these Pods have no controller, since nothing will recreate them."""
        if not self.view.replaces_bare_pods:  # the replay of a workload trace does recreate them
            # ``owner`` is the (kind, name) of a Pod's controller, or two empty strings.
            self.history.lost_pods += (pod.info.key for pod in pods.values() if not pod.owner[0])

    def terminate(self, node: Node, reason: str, is_voluntary: bool) -> None:
        """Stop a machine now, even if Pods run on it.

        ``is_voluntary`` is True if the autoscaler decided to remove the node, and False for an expiry or a spot interruption.
        """
        drain = self.drains.pop(node.name, None)
        evicted = drain.evicted if drain else {}
        if drain:
            drain.cancel()
        self.history.eviction_count += len(evicted)
        displaced = evicted | node.movable  # ``movable`` has the Pods still on the node that would need another one
        self._record_lost_pods(displaced)
        self.history.record_removal(self._make_change(REMOVED, node.name, node.offering, reason, len(displaced)), is_voluntary)
        self._lifetimes[node.name].end_ns = self.kernel.now_ns
        self.view.columns.phase_N[node.row] = DELETING
        self.version += 1
        self.starting.discard(node.name)
        self.deleted.add(node.name)
        self.environment.delete_node(node)
