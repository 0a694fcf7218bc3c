"""Inject faults, such as node failures, into a *direct replay*, which runs a trace of jobs without an apiserver.

The ``Injector`` and the kinds of faults are the same as in a simulated cluster. They act on a *target*, which is normally the cluster.
``DirectTarget`` takes its place, and offers the same members on top of the replay's in-memory Pods and nodes.
"""

from collections.abc import Collection
from functools import partial
from typing import TYPE_CHECKING, cast

from kubesim._core.replay.attempts import Attempt
from kubesim._core.replay.store import DirectPodStore
from kubesim.api.problems import Problem
from kubesim.faults.contract import Eviction, Provider, Target
from kubesim.faults.effects import ActiveEffects
from kubesim.faults.injector import Entry, Injector
from kubesim.faults.node_states import NodeStates
from kubesim.results.attempts import State
from kubesim.studies.replay.direct.nodes import DirectNodes
from kubesim.studies.replay.trace_pods import TracePods
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.autoscaler.base import Autoscaler
    from kubesim.kubelet.kubelets import Kubelets


class DirectTarget:
    """Implements the part of ``faults.contract.Target`` that the faults of direct mode (``modes.DIRECT_FAULTS``) use.

    Args:
        pods: Builds the Pods of the trace, and knows their names.
        store: The Pods that exist now. Each is an ``Attempt``.
        nodes: The Nodes and their kubelets.
        autoscaler: The replay's autoscaler, if any.
    """

    def __init__(self, pods: TracePods, store: DirectPodStore, nodes: DirectNodes, autoscaler: "Autoscaler | None") -> None:
        self.kernel = store.steps.kernel
        self._pods = pods
        self._store = store
        self.kubelets = nodes
        self._autoscaler = autoscaler
        self.effects = ActiveEffects()
        self.nodes = NodeStates(cast("Kubelets", self.kubelets), self.effects)
        self.faults = Injector(cast(Target, self))
        self.warnings: list[Problem] = [] if autoscaler is None else autoscaler.warnings  # one list, as in a cluster

    def warn(self, problem: Problem) -> None:
        """Add a warning, unless it is already there."""
        if problem not in self.warnings:
            self.warnings.append(problem)

    def log_since(self, origin_ns: int) -> list[Entry]:
        """Return what the faults have done, with times that count from ``origin_ns``."""
        return [Entry(entry.time_ns - origin_ns, *entry[1:]) for entry in self.faults.log]

    def provider(self) -> Provider | None:
        """Return the autoscaler's simulated cloud, or None without an autoscaler."""
        if self._autoscaler is None:
            return None
        from kubesim.autoscaler.provider import CloudProvider  # slow to import

        return CloudProvider(self._autoscaler)

    def node_names(self) -> Collection[str]:
        """The names of the nodes."""
        return self.kubelets.nodes.keys()

    def stored(self, resource: str, known: Object) -> Object:
        """Return ``known``, since a ``DirectAgent`` reads the stored Node."""
        return known

    def set_unschedulable(self, name: str, is_unschedulable: bool) -> bool:
        """Cordon or uncordon a node, and return whether that has changed it."""
        node = self.kubelets.api.nodes.stored.get(name)
        if node is None or bool(node["spec"].get("unschedulable")) == is_unschedulable:
            return False
        self.kubelets.api.nodes.write(name, {**node, "spec": {**node["spec"], "unschedulable": is_unschedulable}})
        return True

    def evictions(self, node_name: str) -> list[Eviction]:
        """Return a function for each Pod of a node, in the apiserver's order, that evicts it."""
        attempts = sorted(self._store.log.on_node(node_name), key=lambda each: f"{each.info.namespace}/{self._pods.name(each.pod)}")
        return [partial(self._evict, attempt) for attempt in attempts]

    def _evict(self, attempt: Attempt) -> bool:
        """End a Pod, and return True: the eviction need not be tried again."""
        self._store.end(attempt, State.EVICTED)
        return True
