"""Preemption for a whole PodGroup, since Kubernetes 1.37.

The group is placed as if all Pods of lower priority were gone. Then each victim, the most important first, is spared if the group still
fits on the same nodes.

Upstream: pkg/scheduler/framework/preemption/podgrouppreemption.go.
"""

from collections.abc import Callable

from kubesim.api.selectors import Selector
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.preemption.candidates import DisruptionBudgets, awaits_victims
from kubesim.scheduler.preemption.groups import GroupVictims
from kubesim.scheduler.preemption.node_check import filtering_selectors
from kubesim.scheduler.state import POD_TERMS, SPREAD, PodInfo
from kubesim.scheduler.trial import Trial

Nodes = dict[PodInfo, str]  # the node of each member that has one


def preempt_for_group(engine: SchedulingEngine, members: list[PodInfo], place: Callable[[], Nodes]) -> tuple[Nodes, list[PodInfo]]:
    """Return the nodes to nominate, and the Pods to evict. ``place`` tries the members, and returns no node unless enough of them fit."""
    table, priority = engine.table, members[0].facts.priority
    nominations = {pod: pod.nominated_node for pod in members if table.find(pod.nominated_node) >= 0}
    if any(awaits_victims(pod, table.pods[table.find(name)].values()) for pod, name in nominations.items()):
        return nominations, []
    if not table.has_pods_below(priority):
        return {}, []
    all_pods = (info for row in table.node_rows() for info in table.pods[row].values())
    victims = GroupVictims(engine.gangs, engine.objects, DisruptionBudgets(engine.objects), engine.placed_pod).order(all_pods, priority)
    node_of_victim = {info: info.node_name for victim in victims for info in victim.pods}
    evicted: list[PodInfo] = []
    with Trial(engine, restores_selection_state=False):
        for row in dict.fromkeys(info.row for info in node_of_victim):
            table.save_pods(row)
        for info in node_of_victim:
            table.remove_pod(info)
        nodes = place()
        members_by_node: dict[str, list[PodInfo]] = {}
        for pod, name in nodes.items():
            members_by_node.setdefault(name, []).append(pod)
        reads_other_nodes = any(pod.facts.features & (POD_TERMS | SPREAD) for pod in nodes)
        selectors = filtering_selectors(nodes)
        if nodes:
            for victim in victims:
                for info in victim.pods:
                    table.add_pod(info, node_of_victim[info])
                affected = {pod: info.node_name for info in victim.pods for pod in members_by_node.get(info.node_name, ())}
                if (affected and reads_other_nodes) or any(_matters_elsewhere(info, selectors) for info in victim.pods):
                    affected = nodes
                if affected and not _all_fit(engine, affected):
                    for info in victim.pods:
                        table.remove_pod(info)
                    evicted += victim.pods
    return nodes, evicted


def _matters_elsewhere(victim: PodInfo, selectors: list[Selector]) -> bool:
    """Whether a victim may keep a member off another node than its own."""
    return victim.facts.has_pod_terms or any(selector.matches(victim.labels) for selector in selectors)


def _all_fit(engine: SchedulingEngine, nodes: Nodes) -> bool:
    with Trial(engine) as trial:
        for pod, name in nodes.items():
            if not engine.profile_set.placers[pod.facts.scheduler_name].fits(pod, name) or trial.reserve(pod, name) is not None:
                return False
    return True
