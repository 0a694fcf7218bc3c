"""Which nodes to add. In each trial the nodes join first, and then the manifests are applied."""

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import count, cycle, islice
from typing import NamedTuple

from kubesim.api.conditions import is_true
from kubesim.api.meta import controller_of, labels_of, name_of, uid_of, with_labels
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import stays_with_node
from kubesim.types import Object
from kubesim.whatif.answer import has_scheduler
from kubesim.whatif.isolation import Trials, settle
from kubesim.whatif.needs import Supply, needs_of
from kubesim.whatif.new_nodes import NodeModel, join, models_of
from kubesim.whatif.pods import demand_of, free_resources, is_active, node_of, why_pending, workload_of
from kubesim.whatif.search import Counts, Need, Search
from kubesim.workload.manifests import Manifest
from kubesim.workload.nodes import ZONE
from kubesim.workload.pools import Pool, name_prefix

ROLLOUT = "2h"
CAREFUL_ROUNDS = 4  # then the smallest step doubles in each round
LEAP = 4  # the factor on the last step that is tried before giving up


class Offer(NamedTuple):
    """New nodes of one pool in one zone."""

    pool: Pool
    zone: str
    model: NodeModel


class Outcome(NamedTuple):
    """The end of a trial, by workload: Pods with a node, Pods without one, why, and one of those. ``used`` is what the placed request."""

    placed: Counter[str]
    pending: Counter[str]
    reasons: dict[str, str]
    samples: dict[str, Object]
    used: Counter[str]


def offers_of(cluster: Cluster, pools: Sequence[Pool]) -> list[Offer]:
    """A model for each pool and zone, the dearest first, after the pool's newest ready node there."""
    nodes = sorted(cluster.objects("nodes"), key=lambda node: (is_true(node, "Ready"), node["metadata"]["creationTimestamp"]))
    models, offers = models_of(cluster), []
    in_zone = {labels_of(node).get(ZONE, ""): node for node in nodes}
    for pool in sorted(pools, key=lambda pool: -pool.price):
        members = {labels_of(node).get(ZONE, ""): models[name_of(node)] for node in nodes if pool.has(node)}
        for zone in pool.zones or ([pool.labels[ZONE]] if ZONE in pool.labels else sorted(members or in_zone)) or [""]:
            like = members.get(zone) or next(iter(members.values()), NodeModel("", {"metadata": {}}))
            place = labels_of(in_zone[zone]) if zone in in_zone else {}  # storage drivers have zone labels of their own
            template = with_labels(like.template, {key: place[key] for key in place if key.endswith(("/zone", "/zone-id", "/region"))})
            model = NodeModel(name_prefix(pool.name, zone, "new"), pool.template(zone, template), like.static_pods)
            offers.append(Offer(pool, zone, model))
    return offers


class Growth:
    """The search for nodes to add. ``outcome(counts)`` simulates a choice; ``supplies`` has what one new node of each offer has free."""

    def __init__(self, cluster: Cluster, manifest: Manifest, pools: Sequence[Pool], trials: Trials) -> None:
        self._cluster = cluster
        self._manifest = manifest
        self._trials = trials
        self._sizes = Counter(pool.name for pool in pools for node in cluster.objects("nodes") if pool.has(node))
        self._settled = {uid_of(pod) for pod in cluster.objects("pods") if node_of(pod)}
        self._waiting = {uid_of(pod) for pod in cluster.objects("pods") if not node_of(pod)}
        self.offers = offers_of(cluster, pools)
        self.nothing = (0,) * len(self.offers)
        self.outcome = cache(lambda counts: trials.run(f"adding {sum(counts):,} nodes", lambda: self._simulate(counts)))
        self.supplies = trials.run("measuring DaemonSets", self._measure)

    def search(self, budget: int) -> Search:
        """Add nodes until nothing more gets placed, then look for a cheaper way to place as much."""
        start = self._grow()
        goal = self.outcome(start)

        def works(counts: Counts) -> bool:
            found = self.outcome(counts)
            return found.reasons.keys() <= goal.reasons.keys() and all(found.placed[name] >= goal.placed[name] for name in goal.reasons)

        needs = self._trials.run("computing the lower bound", lambda: self._needs(goal)) if any(start) else []
        limits = tuple(max(offer.pool.max - self._sizes[offer.pool.name], 0) for offer in self.offers)
        search = Search([offer.pool for offer in self.offers], limits, self._sizes, needs, works, budget)
        search.run(start)
        return search

    def apply(self, counts: Counts, cordoned: bool = False) -> list[str]:
        """Add nodes and apply the manifests; return the nodes' names."""
        names = join(self._cluster, zip((offer.model for offer in self.offers), counts), cordoned)
        self._cluster.apply(self._manifest)
        settle(self._cluster, ROLLOUT)
        return names

    def _pods(self) -> list[Object]:
        """The Pods that should run. More nodes cannot help gated Pods, those of other schedulers, or waiting Pods of DaemonSets."""
        return [
            pod
            for pod in filter(is_active, self._cluster.objects("pods"))
            if not (stays_with_node(pod) and (node_of(pod) or uid_of(pod) in self._waiting))
            and (node_of(pod) or (has_scheduler(self._cluster, pod) and "schedulingGates" not in pod["spec"]))
        ]

    def _simulate(self, counts: Counts) -> Outcome:
        cluster = self._cluster
        revision = cluster.parts.store.revision
        self.apply(counts)
        pods = [(workload_of(cluster, pod), pod) for pod in self._pods()]
        samples = {name: pod for name, pod in pods if not node_of(pod)}
        reasons = dict(_refused(cluster, revision)) | {name: why_pending(pod) for name, pod in samples.items()}
        placed, pending = (Counter(name for name, pod in pods if bool(node_of(pod)) is bound) for bound in (True, False))
        return Outcome(placed, pending, reasons, samples, demand_of(pod for _, pod in pods if node_of(pod)))

    def _measure(self) -> list[Supply]:
        names = self.apply((1,) * len(self.offers), cordoned=True)
        free = free_resources(self._cluster, filter(stays_with_node, self._cluster.objects("pods")))
        nodes = [{**self._cluster.get("Node", name), "spec": offer.model.template["spec"]} for name, offer in zip(names, self.offers)]
        return [Supply(node, free[name_of(node)]) for node in nodes]

    def _needs(self, goal: Outcome) -> list[Need]:
        """Every new Pod may go anywhere. Old Pods stay, unless a rollout or a preemption may remove them."""
        cluster = self._cluster
        self.apply(self.nothing)
        new = [pod for pod in self._pods() if uid_of(pod) not in self._settled]
        owners = {workload_of(cluster, pod): controller_of(pod) for pod in new}
        old = (pod for pod in cluster.objects("pods") if uid_of(pod) in self._settled or stays_with_node(pod))
        free = free_resources(cluster, (pod for pod in old if owners.get(workload_of(cluster, pod)) in (None, controller_of(pod))))
        fixed = [Supply(node, free[name_of(node)]) for node in cluster.objects("nodes")]
        return needs_of((pod for pod in new if workload_of(cluster, pod) not in goal.reasons), self.supplies, fixed)

    def _grow(self) -> Counts:
        """Repeatedly take the step that places the most for its price."""
        counts: Counts = self.nothing
        for round_ in count():
            smallest = 1 << max(round_ - CAREFUL_ROUNDS, 0)
            better = self._best_step(counts, smallest) or self._best_step(counts, smallest * LEAP)
            if better is None:
                break
            counts = better
        return counts

    def _best_step(self, counts: Counts, smallest: int) -> Counts | None:
        before = self.outcome(counts)
        wanted = demand_of(before.samples[name] for name in before.pending.elements())

        def value(step: Counts) -> float:
            after = self.outcome(step)
            gain = sum((after.used[name] - before.used[name]) / amount for name, amount in wanted.items() if amount)
            price = sum(offer.pool.price * (new - old) for offer, new, old in zip(self.offers, step, counts))
            if after.reasons.keys() < before.reasons.keys():  # a finished rollout may use no more than a stuck one
                return max(gain, 1 / before.pending.total()) / price
            return gain / price if after.used["pods"] > before.used["pods"] or after.used > before.used else 0

        best = max((step for step in self._steps(counts, before, smallest) if step != counts), key=value, default=None)
        return best if best is not None and value(best) > 0 else None

    def _steps(self, counts: Counts, before: Outcome, smallest: int) -> Iterator[Counts]:
        """For each offer, and for each pool over all its zones, add as many nodes as the waiting Pods would fill."""
        filled = {}
        for index, supply in enumerate(self.supplies):
            fitting = {name for name, pod in before.samples.items() if supply.admits(pod) and demand_of([pod]) <= supply.free}
            if demand := +demand_of(before.samples[name] for name in before.pending.elements() if name in fitting):
                filled[index] = max(amount // supply.free[name] for name, amount in demand.items())
        for index, nodes in filled.items():
            pool = self.offers[index].pool
            siblings = [other for other, offer in enumerate(self.offers) if offer.pool is pool]
            room = max(pool.max - self._sizes[pool.name] - sum(counts[other] for other in siblings), 0)
            for group in (sorted(filled.keys() & siblings), [index]):
                more = Counter(islice(cycle(group), min(max(nodes, smallest * len(group)), room)))
                yield tuple(old + more[other] for other, old in enumerate(counts))


def _refused(cluster: Cluster, revision: int) -> Iterator[tuple[str, str]]:
    """The workloads whose Pods admission has refused since a revision, and that still lack some."""
    for event in cluster.events(reason="FailedCreate"):
        about = event["involvedObject"]
        resource = cluster.apiserver.registry.of(about)
        owner = resource and cluster.apiserver.peek(resource.name, about.get("namespace", ""), about["name"])
        is_short = owner and owner["status"].get("replicas", 0) < owner["spec"].get("replicas", 1)
        if owner and is_short and int(event["metadata"]["resourceVersion"]) > revision:
            yield workload_of(cluster, owner), event["message"]
