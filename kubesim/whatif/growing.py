"""Find the nodes that ``whatif.plan``, the capacity planner, should add to a cluster so that the user's manifests can run.

An *offer* is a type of machine (a pool) in one zone. The search chooses ``counts``, the number of new nodes of each offer. For example,
``(2, 0, 1)`` adds two nodes of the first offer and one of the third.

1. Predict good counts cheaply with a ``Forecast``, which places the Pods with the scheduling engine alone.
2. Verify them with a full simulation that adds the nodes and applies the manifests. Add more nodes if Pods remain pending.
3. Spend the remaining simulations on looking for cheaper counts whose ``Outcome`` is as good.

An ``Outcome`` counts the ``placed`` and ``pending`` Pods by workload. Its ``reasons`` say why each incomplete workload does not run, and
its ``shortage`` is how much is missing of ``spare``: the capacity that the user wants left free, as headroom or to survive a failure.

``runner.run`` calls a function in a forked copy of the cluster, so that function's changes to ``self._cluster`` do not last.

A *supply* is one new node of an offer with the resources that its DaemonSet Pods leave free. A *need* is a total of one resource that the
new nodes must supply together. A *budget* is here a number of simulations or predictions, and not a PodDisruptionBudget.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache, cached_property, partial

from kubesim.api.meta import controller_of, key_of, name_of, namespace_of, uid_of
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import is_daemon_or_mirror
from kubesim.snapshot.owners import creation_time
from kubesim.types import Object
from kubesim.whatif.comparison import Comparison
from kubesim.whatif.demand import scale_to_minimums
from kubesim.whatif.forecast import Forecast
from kubesim.whatif.isolation import SimulationRunner, run_until_idle
from kubesim.whatif.needs import NodeSupply, needs_of
from kubesim.whatif.new_nodes import join
from kubesim.whatif.offers import GreedyNodeChooser, Outcome, offers_of, outcome_of
from kubesim.whatif.pods import free_resources, has_scheduler, is_active, is_replaceable, node_of, why_pending, workload_of
from kubesim.whatif.search import Counts, Need, Search, prediction_budget
from kubesim.whatif.spare import SpareCapacity
from kubesim.workload.manifests import Manifest
from kubesim.workload.pools import Pool

ROLLOUT_TIMEOUT = "6h"


class NodeAdditionSearch:
    """The search for nodes to add. ``outcome(counts)`` simulates a choice on a copy of the cluster, and caches the result.

    ``apply`` changes the cluster on which it runs, and so does every method that calls it. The search therefore runs those methods through
    ``runner.run``. Only the planner calls ``apply`` directly, to carry out the final choice.
    """

    def __init__(self, cluster: Cluster, manifest: Manifest, pools: Sequence[Pool], spare: SpareCapacity, runner: SimulationRunner) -> None:
        self._cluster = cluster
        self._manifest = manifest
        self._spare = spare
        self._runner = runner
        self._pool_sizes = Counter(pool.name for pool in pools for node in cluster.objects("nodes") if pool.contains_node(node))
        # The Pods before any manifest is applied, by uid. They tell the new Pods from the old ones later.
        self._initially_bound = {uid_of(pod): pod for pod in cluster.objects("pods") if node_of(pod)}
        self._initially_pending = {uid_of(pod) for pod in cluster.objects("pods") if not node_of(pod)}
        self.offers = offers_of(cluster, pools)
        self.no_nodes = (0,) * len(self.offers)
        self.outcome = cache(self._simulate_on_copy)

    def _simulate_on_copy(self, counts: Counts) -> Outcome:
        return self._runner.run(f"adding {sum(counts):,} nodes", lambda: self._simulate(counts))

    @cached_property
    def supplies(self) -> list[NodeSupply]:
        """One new node of each offer, with its DaemonSet Pods and the resources that remain free."""
        return self._runner.run("measuring DaemonSets", self._measure_supplies)

    def search(self, budget: Callable[[int], int]) -> Search:
        """Add nodes until no more Pods get placed, then look for a cheaper choice.

        ``budget(pod_count)`` returns the number of simulations that the search may run.
        """
        counts = self._sufficient_counts(budget)
        goal = self.outcome(counts)
        # The resources that the Pods need give a lower bound on the nodes to add.
        needs = self._runner.run("computing the lower bound", lambda: self._needs_after_applying(goal)) if any(counts) else []
        return self._search_cheaper(counts, self.outcome, needs, budget(goal.placed.total()))

    def _sufficient_counts(self, budget: Callable[[int], int]) -> Counts:
        """Return a simulated choice to which adding more nodes is not expected to help. It may not be the cheapest one."""
        baseline = self.outcome(self.no_nodes)
        if not baseline.pending and not any(baseline.shortage):  # everything runs, and no requested spare capacity is missing
            return self.no_nodes
        # This first use of ``supplies`` caches them in this process, so that the copies below inherit them.
        greedy = GreedyNodeChooser(self.offers, self.supplies, self._pool_sizes, self.outcome)
        counts, predicted = self._runner.run("searching for nodes to add", self._predict)
        simulated = self.outcome(counts)
        has_incomplete_workloads = bool(simulated.reasons)
        if has_incomplete_workloads or not simulated.shortage.is_within(predicted.shortage):
            # Add more nodes, now guided by simulations. That is skipped only if the forecast expected this shortfall, so that more nodes
            # probably do not help, and if the cluster is too large for further simulations.
            matches_prediction = simulated.pending.keys() <= predicted.pending.keys() and simulated.is_as_good_as(predicted)
            if not matches_prediction or budget(simulated.placed.total()):
                counts = greedy.grow(counts)
        if baseline.is_as_good_as(self.outcome(counts)):
            return self.no_nodes  # the new nodes do not help
        return counts

    def _search_cheaper(self, start: Counts, outcome: Callable[[Counts], Outcome], needs: list[Need], budget: int) -> Search:
        """Search for a cheaper choice whose outcome is as good as that of ``start``, with at most ``budget`` evaluations."""
        limits = tuple(max(offer.pool.max - self._pool_sizes[offer.pool.name], 0) for offer in self.offers)
        pools = [offer.pool for offer in self.offers]
        goal = outcome(start)
        search = Search(pools, limits, self._pool_sizes, needs, lambda counts: outcome(counts).is_as_good_as(goal), budget)
        search.run(start)
        return search

    def apply(self, counts: Counts, cordoned: bool = False) -> list[str]:
        """Add nodes and apply the manifests; return the nodes' names."""
        node_groups = [(offer.template, offer.prefix, count) for offer, count in zip(self.offers, counts)]
        names = join(self._cluster, node_groups, cordoned)
        self._cluster.apply(self._manifest)
        scale_to_minimums(self._cluster)
        run_until_idle(self._cluster, ROLLOUT_TIMEOUT)
        return names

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

    def _simulate(self, counts: Counts) -> Outcome:
        """Add the nodes, apply the manifests, and report which Pods run. A preempted Pod that loses its work counts as pending."""
        cluster = self._cluster
        comparison = Comparison(cluster)
        self.apply(counts)
        pods = [(comparison.name_of(pod), pod) for pod in self._relevant_pods()]
        placed = [(workload, pod) for workload, pod in pods if node_of(pod)]
        pending = [(workload, pod, why_pending(pod)) for workload, pod in pods if not node_of(pod)]
        for workload, _, _ in pending:
            comparison.expect(workload)  # a plan must also place the Pods that were pending before
        reasons = {name: each.reason for name, each in comparison.result().items() if each.missing}
        for pod in self._lost_victims():
            workload = comparison.name_of(pod)
            reasons[workload] = f"Pod {key_of(pod)} is preempted and loses its work"
            pending.append((workload, pod, reasons[workload]))
        return outcome_of(placed, pending, self._spare.simulated(cluster))._replace(reasons=reasons)

    def _predict(self) -> tuple[Counts, Outcome]:
        """Return the cheapest choice that the forecast finds, and its predicted outcome."""
        forecast, pods = self._forecast_and_new_pods()
        workloads = {uid_of(pod): workload_of(self._cluster, pod) for pod in pods}
        outcome = cache(partial(self._predict_outcome, forecast, pods, workloads))
        start = GreedyNodeChooser(self.offers, self.supplies, self._pool_sizes, outcome).grow(self.no_nodes)
        # A workload that stays incomplete even with the greedy choice must not raise the needs.
        runnable_pods = [pod for pod in pods if workloads[uid_of(pod)] not in outcome(start).reasons]
        needs = self._resource_needs(runnable_pods)
        best = self._search_cheaper(start, outcome, needs, self._prediction_budget(forecast, len(pods))).best
        return best, outcome(best)

    def _forecast_and_new_pods(self) -> tuple[Forecast, list[Object]]:
        """Apply the manifests to get their Pods. Return a forecast in which those Pods are not placed yet, and the Pods."""
        cluster = self._cluster
        self.apply(self.no_nodes)
        forecast = Forecast(cluster)
        pods = self.new_pods()
        victims = self._lost_victims()
        # Take the new Pods off their nodes, and put back the preempted Pods that lost their work.
        for pod in filter(node_of, pods):
            forecast.remove_pod(pod)
        for pod in victims:
            forecast.add_pod(pod, node_of(pod))
        # A pending StatefulSet Pod blocks the creation of its successors, which will need nodes too.
        pending = [pod for pod in pods if not node_of(pod)]
        successors = [forecast.make_replica(pod, name) for pod in pending for name in _later_stateful_pods(cluster, pod)]
        return forecast, pods + successors

    def _prediction_budget(self, forecast: Forecast, new_pod_count: int) -> int:
        """Return how many choices may be predicted, given the number of Pods that each prediction has to place."""
        placement_count = new_pod_count
        if self._spare.survive:  # predicting node or zone failures moves the existing Pods too
            placement_count += sum(len(forecast.pods(name)) for name in forecast.nodes)
        return prediction_budget(placement_count, len(self._spare.losses(forecast)))

    def _predict_outcome(self, forecast: Forecast, pods: list[Object], workloads: dict[str, str], counts: Counts) -> Outcome:
        """Add the chosen nodes to the forecast, place ``pods``, and undo both. ``workloads`` maps each Pod's uid to its workload."""
        with forecast.trial():
            for offer, supply, count in zip(self.offers, self.supplies, counts):
                for number in range(count):
                    forecast.add_node(replace(offer.template, node=supply.node), f"{offer.prefix}forecast-{number}", supply.daemons)
            # ``place`` returns the Pods that fit nowhere, each with the scheduler's message.
            stuck = {uid_of(pod): (workloads[uid_of(pod)], pod, why) for pod, why in forecast.place(pods)}
            placed = [(workloads[uid_of(pod)], pod) for pod in pods if uid_of(pod) not in stuck]
            return outcome_of(placed, list(stuck.values()), self._spare.predicted(forecast))

    def _measure_supplies(self) -> list[NodeSupply]:
        """Add one cordoned node of each offer, to see which DaemonSet Pods it gets and what they leave free.

        DaemonSet Pods tolerate the cordon, which keeps the other Pods away.
        """
        names = self.apply((1,) * len(self.offers), cordoned=True)
        daemons = [pod for pod in self._cluster.objects("pods") if is_daemon_or_mirror(pod)]
        free = free_resources(self._cluster, daemons)
        supplies = []
        for name, offer in zip(names, self.offers):
            uncordoned_node = {**self._cluster.get("Node", name), "spec": offer.template.node["spec"]}
            supplies.append(NodeSupply(uncordoned_node, free[name], [pod for pod in daemons if node_of(pod) == name]))
        return supplies

    def _needs_after_applying(self, goal: Outcome) -> list[Need]:
        """Apply the manifests, and return the resources needed by the workloads that run completely in ``goal``."""
        self.apply(self.no_nodes)
        return self._resource_needs([pod for pod in self.new_pods() if workload_of(self._cluster, pod) not in goal.reasons])

    def _resource_needs(self, wanted: list[Object]) -> list[Need]:
        """Return the resources that new nodes must supply. Bound Pods keep theirs, unless a rollout replaces them."""
        cluster = self._cluster
        new_controllers = {workload_of(cluster, pod): controller_of(pod) for pod in self.new_pods()}
        old_pods = (pod for pod in cluster.objects("pods") if uid_of(pod) in self._initially_bound or is_daemon_or_mirror(pod))
        # A workload whose new Pods have another controller, such as a new ReplicaSet, is rolling out. Its old Pods will go. So a Pod
        # stays if its workload has no new Pod with a controller (None), or if the new Pods have the same controller as itself.
        staying = (pod for pod in old_pods if new_controllers.get(workload_of(cluster, pod)) in (None, controller_of(pod)))
        free = free_resources(cluster, staying)
        existing_nodes = [NodeSupply(node, free[name_of(node)]) for node in cluster.objects("nodes")]
        return needs_of(wanted, self.supplies, existing_nodes)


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
