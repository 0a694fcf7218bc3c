"""Expand a cluster for ``whatif.plan``, the capacity planner: add some nodes, apply the user's manifests, and examine the result.

An *offer* is a type of machine in one zone, and ``counts`` has the number of nodes to add of each. A *supply* is a node with its free
resources. A *need* is a total of one resource that the new nodes must supply together. ``growing.py`` searches for the best ``counts``.
"""

from collections.abc import Iterator
from functools import partial
from itertools import filterfalse

from kubesim.api.meta import controller_of, key_of, name_of, namespace_of, uid_of
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import is_daemon_or_mirror
from kubesim.cluster.install.installing import apply_objects, dropped_keys
from kubesim.snapshot.owners import creation_time
from kubesim.types import Object
from kubesim.whatif.comparison import Comparison
from kubesim.whatif.demand import scale_to_minimums
from kubesim.whatif.forecast import Forecast
from kubesim.whatif.hook_checks import HookOutcome, install_and_try_hooks
from kubesim.whatif.isolation import run_until_idle
from kubesim.whatif.new_nodes import join
from kubesim.whatif.planning.amounts import Amounts
from kubesim.whatif.planning.needs import NodeSupply, needs_of
from kubesim.whatif.planning.offers import Offer, Outcome, outcome_of
from kubesim.whatif.planning.search import Counts, Need
from kubesim.whatif.planning.spare import SpareCapacity
from kubesim.whatif.pods import has_scheduler, is_active, is_replaceable, node_of, why_pending, workload_of
from kubesim.workload.hooks import Stages

ROLLOUT_TIMEOUT = "6h"


class Expansion:
    """Adds nodes and manifests to a cluster, and tells the new Pods from those that it had at the time of construction.

    Except for ``new_pods`` and ``needs``, the public methods change the cluster for good. So each is called on a fresh copy of it.
    """

    def __init__(self, cluster: Cluster, stages: Stages, offers: list[Offer]) -> None:
        self._cluster = cluster
        self._stages = stages
        self.hooks: list[HookOutcome] = []  # what became of them in ``apply``
        self._offers = offers
        self._initially_bound = {uid_of(pod): pod for pod in cluster.objects("pods") if node_of(pod)}
        self._initially_pending = {uid_of(pod) for pod in cluster.objects("pods") if not node_of(pod)}

    def apply(self, counts: Counts = (), cordoned: bool = False, tries_hooks: bool = False) -> list[str]:
        """Add nodes, if any, and apply the manifests; return the nodes' names."""
        node_groups = [(offer.template, offer.prefix, count) for offer, count in zip(self._offers, counts)]
        names = join(self._cluster, node_groups, cordoned)
        stages = self._stages if tries_hooks else Stages([], self._stages.main, [])
        self.hooks = install_and_try_hooks(self._cluster, stages, partial(apply_objects, self._cluster), self._settle)
        return names

    def _settle(self) -> None:
        scale_to_minimums(self._cluster)
        run_until_idle(self._cluster, ROLLOUT_TIMEOUT)

    def new_pods(self) -> list[Object]:
        """Return the Pods that had no node at the start, in the order in which they are scheduled."""
        pods = (pod for pod in self._relevant_pods() if uid_of(pod) not in self._initially_bound)
        by_age = sorted(pods, key=creation_time)
        # DaemonSet and mirror Pods come first, then higher priorities, then older Pods.
        return sorted(by_age, key=lambda pod: (not is_daemon_or_mirror(pod), -pod["spec"].get("priority", 0)))

    def _relevant_pods(self) -> list[Object]:
        return [pod for pod in self._cluster.objects("pods") if is_active(pod) and self._must_be_placed(pod)]

    def _must_be_placed(self, pod: Object) -> bool:
        """Return whether the plan is responsible for a Pod having a node."""
        is_tied_to_node = is_daemon_or_mirror(pod)  # a DaemonSet Pod or a mirror Pod
        if node_of(pod):
            return not is_tied_to_node
        if is_tied_to_node and uid_of(pod) in self._initially_pending:  # it waits for its own node, so new nodes cannot help
            return False
        # More nodes cannot help a Pod that has an unknown scheduler or scheduling gates.
        return has_scheduler(self._cluster, pod) and "schedulingGates" not in pod["spec"]

    def _lost_victims(self) -> list[Object]:
        """Return the preempted Pods whose work is lost: bare Pods, and those that would have to start over."""
        preempted = {event["involvedObject"].get("uid") for event in self._cluster.events(reason="Preempted")}
        old = (pod for uid, pod in self._initially_bound.items() if uid in preempted and is_active(pod))
        return [pod for pod in old if not is_replaceable(pod)]

    def simulate(self, counts: Counts, spare: SpareCapacity) -> Outcome:
        """Add the nodes, apply the manifests, and report which Pods run. A preempted Pod that loses its work counts as pending."""
        comparison = Comparison(self._cluster)  # follows the ready Pods of each workload
        self.apply(counts, tries_hooks=True)
        # The hooks have run on copies, so their uids may have been used again here.
        hook_names = {id(pod): hook.workload for hook in self.hooks for pod in (*hook.placed, *hook.pending)}

        def workload_name(pod: Object) -> str:
            return hook_names.get(id(pod)) or comparison.name_of(pod)

        pods = self._relevant_pods()
        unplaced = [(pod, why_pending(pod).text) for pod in pods if not node_of(pod)]
        for pod, _ in unplaced:
            comparison.expect(workload_name(pod))  # a plan must also place the Pods that were pending before
        dropped = dropped_keys(self._stages.main)
        reasons = {name: each.reason for name, each in comparison.result().items() if each.missing and name not in dropped}
        for pod in self._lost_victims():
            why = f"Pod {key_of(pod)} is preempted and loses its work"
            reasons[workload_name(pod)] = why
            unplaced.append((pod, why))
        placed = list(filter(node_of, pods))
        for hook in self.hooks:
            placed += hook.placed
            unplaced += [(pod, hook.reason) for pod in hook.pending]
        reasons |= {hook.workload: hook.reason for hook in self.hooks if hook.reason}
        outcome = outcome_of(placed, unplaced, workload_name, spare.simulated(self._cluster), Amounts(self._cluster))
        return outcome._replace(reasons=reasons)  # these also cover Pods that were never created, or have a node and are not ready

    def forecast_and_new_pods(self) -> tuple[Forecast, list[Object]]:
        """Apply the manifests to get their Pods. Return a forecast in which those Pods are not placed yet, and the Pods."""
        self.apply()
        forecast = Forecast(self._cluster)
        pods = self.new_pods()
        victims = self._lost_victims()
        # Take the new Pods off their nodes, and put back the preempted Pods that lost their work.
        for pod in filter(node_of, pods):
            forecast.remove_pod(pod)
        for pod in victims:
            forecast.add_pod(pod, node_of(pod))
        # A pending StatefulSet Pod blocks the creation of its successors, which will need nodes too.
        pending = [pod for pod in pods if not node_of(pod)]
        successors = [forecast.make_replica(pod, name) for pod in pending for name in _later_stateful_pods(self._cluster, pod)]
        return forecast, pods + successors

    def measure_supplies(self) -> list[NodeSupply]:
        """Add one cordoned node of each offer, to see which DaemonSet Pods it gets and what they leave free.

        DaemonSet Pods tolerate the cordon, which keeps the other Pods away.
        """
        names = self.apply((1,) * len(self._offers), cordoned=True)
        daemons = [pod for pod in self._cluster.objects("pods") if is_daemon_or_mirror(pod)]
        free = Amounts(self._cluster).free(daemons)
        supplies = []
        for name, offer in zip(names, self._offers):
            uncordoned_node = {**self._cluster.get("Node", name), "spec": offer.template.node["spec"]}
            supplies.append(NodeSupply(uncordoned_node, free[name], [pod for pod in daemons if node_of(pod) == name]))
        return supplies

    def needs(self, wanted: list[Object], supplies: list[NodeSupply]) -> list[Need]:
        """Return what new nodes must supply for the Pods ``wanted``. Old Pods keep their resources, unless a rollout replaces them."""
        cluster = self._cluster
        new_controllers = {workload_of(cluster, pod): controller_of(pod) for pod in self.new_pods()}

        def is_replaced_by_rollout(pod: Object) -> bool:
            """Whether the new Pods of its workload have another controller than itself, such as a new ReplicaSet."""
            new_controller = new_controllers.get(workload_of(cluster, pod))
            return new_controller is not None and new_controller != controller_of(pod)

        old_pods = (pod for pod in cluster.objects("pods") if uid_of(pod) in self._initially_bound or is_daemon_or_mirror(pod))
        amounts = Amounts(cluster)
        free = amounts.free(filterfalse(is_replaced_by_rollout, old_pods))
        existing_nodes = [NodeSupply(node, free[name_of(node)]) for node in cluster.objects("nodes")]
        return needs_of(wanted, supplies, existing_nodes, amounts)


def _later_stateful_pods(cluster: Cluster, pod: Object) -> Iterator[str]:
    """Yield the names of the Pods that a StatefulSet will create only when this pending Pod is ready."""
    controller = controller_of(pod) or {}
    if controller.get("kind") != "StatefulSet":
        return
    namespace = namespace_of(pod)
    peek = cluster.apiserver.peek  # returns a stored object, or None
    stateful_set = peek("statefulsets.apps", namespace, controller["name"])
    if stateful_set is None or stateful_set["spec"].get("podManagementPolicy") == "Parallel":
        return
    own_ordinal = int(name_of(pod).rpartition("-")[2])
    end_ordinal = stateful_set["spec"].get("ordinals", {}).get("start", 0) + stateful_set["spec"]["replicas"]
    for ordinal in range(own_ordinal + 1, end_ordinal):
        name = f"{name_of(stateful_set)}-{ordinal}"
        later_pod = peek("pods", namespace, name)
        if later_pod is None:
            yield name
        elif not node_of(later_pod):  # also pending, so the later ordinals are counted for that Pod
            return
