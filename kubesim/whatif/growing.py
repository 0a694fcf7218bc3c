"""Find the nodes that ``whatif.plan``, the capacity planner, should add to a cluster so that the user's manifests can run.

The search has two stages. First, cheap *predictions* propose the nodes: a ``Forecast`` places the Pods with the scheduling engine alone.
Then full *simulations* verify the proposal by adding the nodes and applying the manifests. ``runner.run`` makes each simulation in a forked
copy of the cluster, so its changes to ``self._cluster`` do not last.

A *pool* is a configured type of machine, and an *offer* is a pool in one zone. A *choice* (``counts``) is the number of new nodes of each
offer. Its ``Outcome`` has the placed and pending Pods by workload, why workloads do not run (``reasons``), and how much of the requested
spare capacity is missing (``shortage``).
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache, cached_property

from kubesim.api.meta import controller_of, key_of, name_of, namespace_of, uid_of
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import stays_with_node
from kubesim.types import Object
from kubesim.whatif.demand import scale_to_minimums
from kubesim.whatif.forecast import Forecast
from kubesim.whatif.isolation import SimulationRunner, run_until_idle
from kubesim.whatif.needs import Supply, needs_of
from kubesim.whatif.new_nodes import join
from kubesim.whatif.offers import GreedyNodeChooser, Outcome, offers_of, outcome_of
from kubesim.whatif.pods import free_resources, has_scheduler, is_active, is_replaceable, node_of, why_pending, workload_of
from kubesim.whatif.search import Counts, Need, Search, forecast_budget
from kubesim.whatif.spare import SpareCapacity
from kubesim.workload.manifests import Manifest
from kubesim.workload.pools import Pool

ROLLOUT_TIMEOUT = "6h"


class NodeAdditionSearch:
    """The search for nodes to add. ``outcome(counts)`` simulates a choice on a copy of the cluster, and caches the result."""

    def __init__(self, cluster: Cluster, manifest: Manifest, pools: Sequence[Pool], spare: SpareCapacity, runner: SimulationRunner) -> None:
        self._cluster, self._manifest, self._spare, self._runner = cluster, manifest, spare, runner
        self._pool_sizes = Counter(pool.name for pool in pools for node in cluster.objects("nodes") if pool.has(node))
        self._initially_bound = {uid_of(pod): pod for pod in cluster.objects("pods") if node_of(pod)}
        self._initially_pending = {uid_of(pod) for pod in cluster.objects("pods") if not node_of(pod)}
        self.offers = offers_of(cluster, pools)
        self.no_nodes = (0,) * len(self.offers)
        self.outcome = cache(lambda counts: runner.run(f"adding {sum(counts):,} nodes", lambda: self._simulate(counts)))

    @cached_property
    def supplies(self) -> list[Supply]:
        """One new node of each offer, with its DaemonSet Pods and the resources that remain free."""
        return self._runner.run("measuring DaemonSets", self._measure_supplies)

    def search(self, budget: Callable[[int], int]) -> Search:
        """Add nodes until no more Pods get placed, then look for a cheaper choice.

        ``budget(pod_count)`` returns the number of simulations that the search may run.
        """
        counts, baseline = self.no_nodes, self.outcome(self.no_nodes)
        if baseline.pending or any(baseline.shortage):
            greedy = GreedyNodeChooser(self.offers, self.supplies, self._pool_sizes, self.outcome)
            counts, predicted = self._runner.run("searching for nodes to add", self._predict)
            simulated = self.outcome(counts)
            # If something still does not run, add more nodes. Skip that only if it was predicted and no simulations are to spare.
            if simulated.reasons or not simulated.shortage.is_within(predicted.shortage):
                matches_prediction = simulated.pending.keys() <= predicted.pending.keys() and simulated.is_as_good_as(predicted)
                if not matches_prediction or budget(simulated.placed.total()):
                    counts = greedy.grow(counts)  # continue with simulations in place of predictions
            if baseline.is_as_good_as(self.outcome(counts)):
                counts = self.no_nodes  # the new nodes do not help
        goal = self.outcome(counts)
        needs = self._runner.run("computing the lower bound", lambda: self._needs_after_applying(goal)) if any(counts) else []
        return self._search_cheaper(counts, self.outcome, needs, budget(goal.placed.total()))

    def _search_cheaper(self, start: Counts, outcome: Callable[[Counts], Outcome], needs: list[Need], budget: int) -> Search:
        """Search for a cheaper choice whose outcome is as good as that of ``start``, with at most ``budget`` evaluations."""
        limits = tuple(max(offer.pool.max - self._pool_sizes[offer.pool.name], 0) for offer in self.offers)
        pools, goal = [offer.pool for offer in self.offers], outcome(start)
        search = Search(pools, limits, self._pool_sizes, needs, lambda counts: outcome(counts).is_as_good_as(goal), budget)
        search.run(start)
        return search

    def apply(self, counts: Counts, cordoned: bool = False) -> list[str]:
        """Add nodes and apply the manifests; return the nodes' names."""
        names = join(self._cluster, ((offer.template, offer.prefix, count) for offer, count in zip(self.offers, counts)), cordoned)
        self._cluster.apply(self._manifest)
        scale_to_minimums(self._cluster)
        run_until_idle(self._cluster, ROLLOUT_TIMEOUT)
        return names

    def new_pods(self) -> list[Object]:
        """Return the Pods that had no node at the start, in the order in which they are scheduled."""
        pods = (pod for pod in self._relevant_pods() if uid_of(pod) not in self._initially_bound)
        by_age = sorted(pods, key=lambda pod: pod["metadata"]["creationTimestamp"])
        # DaemonSet and mirror Pods come first, then higher priorities, then older Pods.
        return sorted(by_age, key=lambda pod: (not stays_with_node(pod), -pod["spec"].get("priority", 0)))

    def _relevant_pods(self) -> list[Object]:
        """Return the active Pods that the plan must place.

        Left out are DaemonSet and mirror Pods that are bound or were already pending, and pending Pods that more nodes cannot help: those
        with scheduling gates or an unknown scheduler.
        """
        return [
            pod
            for pod in filter(is_active, self._cluster.objects("pods"))
            if not (stays_with_node(pod) and (node_of(pod) or uid_of(pod) in self._initially_pending))
            and (node_of(pod) or (has_scheduler(self._cluster, pod) and "schedulingGates" not in pod["spec"]))
        ]

    def _lost_victims(self) -> list[Object]:
        """Return the preempted Pods whose work is lost: bare Pods, and those that would have to start over."""
        preempted = {event["involvedObject"].get("uid") for event in self._cluster.events(reason="Preempted")}
        old = (pod for uid, pod in self._initially_bound.items() if uid in preempted and is_active(pod))
        return [pod for pod in old if not is_replaceable(pod)]

    def _simulate(self, counts: Counts) -> Outcome:
        cluster = self._cluster
        revision = cluster.parts.store.revision
        self.apply(counts)
        pods = [(workload_of(cluster, pod), pod) for pod in self._relevant_pods()]
        pending = [(name, pod, why_pending(pod)) for name, pod in pods if not node_of(pod)]
        pending += [(workload_of(cluster, pod), pod, f"Pod {key_of(pod)} is preempted and loses its work") for pod in self._lost_victims()]
        outcome = outcome_of([(name, pod) for name, pod in pods if node_of(pod)], pending, self._spare.simulated(cluster))
        return outcome._replace(reasons=dict(_failed_creations(cluster, revision)) | outcome.reasons)

    def _predict(self) -> tuple[Counts, Outcome]:
        """Apply the manifests once to get their Pods, then search by placing those Pods in a ``Forecast``."""
        cluster = self._cluster
        self.apply(self.no_nodes)
        forecast, pods, victims = Forecast(cluster), self.new_pods(), self._lost_victims()
        for pod in filter(node_of, pods):
            forecast.remove_pod(pod)
        for pod in victims:
            forecast.add_pod(pod, node_of(pod))
        # A pending StatefulSet Pod blocks the creation of its successors, which will need nodes too.
        pods += [forecast.sibling(pod, name) for pod in pods if not node_of(pod) for name in _later_stateful_pods(cluster, pod)]
        workloads = {uid_of(pod): workload_of(cluster, pod) for pod in pods}
        outcome = cache(lambda counts: self._predict_outcome(forecast, pods, workloads, counts))
        start = GreedyNodeChooser(self.offers, self.supplies, self._pool_sizes, outcome).grow(self.no_nodes)
        needs = self._resource_needs([pod for pod in pods if workloads[uid_of(pod)] not in outcome(start).reasons])
        placement_count = len(pods)
        if self._spare.survive:  # predicting node or zone failures moves the existing Pods too
            placement_count += sum(len(forecast.pods(name)) for name in forecast.nodes)
        budget = forecast_budget(placement_count, len(self._spare.losses(forecast)))
        best = self._search_cheaper(start, outcome, needs, budget).best
        return best, outcome(best)

    def _predict_outcome(self, forecast: Forecast, pods: list[Object], workloads: dict[str, str], counts: Counts) -> Outcome:
        """Add the chosen nodes to the forecast, place ``pods``, and undo both. ``workloads`` maps each Pod's uid to its workload."""
        with forecast.trial():
            for offer, supply, count in zip(self.offers, self.supplies, counts):
                for number in range(count):
                    forecast.add_node(replace(offer.template, node=supply.node), f"{offer.prefix}forecast-{number}", supply.daemons)
            stuck = {uid_of(pod): (workloads[uid_of(pod)], pod, why) for pod, why in forecast.place(pods)}
            placed = [(workloads[uid_of(pod)], pod) for pod in pods if uid_of(pod) not in stuck]
            return outcome_of(placed, list(stuck.values()), self._spare.predicted(forecast))

    def _measure_supplies(self) -> list[Supply]:
        """Add one cordoned node of each offer, to see which DaemonSet Pods it gets and what they leave free."""
        names = self.apply((1,) * len(self.offers), cordoned=True)
        daemons = [pod for pod in self._cluster.objects("pods") if stays_with_node(pod)]
        free = free_resources(self._cluster, daemons)
        nodes = [{**self._cluster.get("Node", name), "spec": offer.template.node["spec"]} for name, offer in zip(names, self.offers)]
        return [Supply(node, free[name], [pod for pod in daemons if node_of(pod) == name]) for name, node in zip(names, nodes)]

    def _needs_after_applying(self, goal: Outcome) -> list[Need]:
        self.apply(self.no_nodes)
        return self._resource_needs([pod for pod in self.new_pods() if workload_of(self._cluster, pod) not in goal.reasons])

    def _resource_needs(self, wanted: list[Object]) -> list[Need]:
        """Return the resources that new nodes must supply. Bound Pods keep theirs, unless a rollout replaces them."""
        cluster = self._cluster
        owners = {workload_of(cluster, pod): controller_of(pod) for pod in self.new_pods()}
        old = (pod for pod in cluster.objects("pods") if uid_of(pod) in self._initially_bound or stays_with_node(pod))
        # A workload whose new Pods have another controller, such as a new ReplicaSet, is rolling out. Its old Pods will go.
        staying = (pod for pod in old if owners.get(workload_of(cluster, pod)) in (None, controller_of(pod)))
        free = free_resources(cluster, staying)
        return needs_of(wanted, self.supplies, [Supply(node, free[name_of(node)]) for node in cluster.objects("nodes")])


def _later_stateful_pods(cluster: Cluster, pod: Object) -> Iterator[str]:
    """Yield the names of the Pods that a StatefulSet will create only when this pending Pod is ready."""
    reference = controller_of(pod) or {}
    namespace = namespace_of(pod)
    peek = cluster.apiserver.peek  # returns a stored object, or None
    owner = peek("statefulsets.apps", namespace, reference["name"]) if reference.get("kind") == "StatefulSet" else None
    if owner is not None and owner["spec"].get("podManagementPolicy") != "Parallel":
        end = owner["spec"].get("ordinals", {}).get("start", 0) + owner["spec"]["replicas"]
        for ordinal in range(int(name_of(pod).rpartition("-")[2]) + 1, end):
            later = peek("pods", namespace, f"{name_of(owner)}-{ordinal}")
            if later is None:
                yield f"{name_of(owner)}-{ordinal}"
            elif not node_of(later):  # also pending, so the later ordinals are counted for that Pod
                return


def _failed_creations(cluster: Cluster, revision: int) -> Iterator[tuple[str, str]]:
    """Yield (workload, message) for each FailedCreate Event after ``revision`` whose workload still lacks replicas."""
    for event in cluster.events(reason="FailedCreate"):
        involved = event["involvedObject"]
        resource = cluster.apiserver.registry.of(involved)
        owner = resource and cluster.apiserver.peek(resource.name, involved.get("namespace", ""), involved["name"])
        lacks_replicas = owner and owner["status"].get("replicas", 0) < owner["spec"].get("replicas", 1)
        if owner and lacks_replicas and int(event["metadata"]["resourceVersion"]) > revision:
            yield workload_of(cluster, owner), event["message"]
