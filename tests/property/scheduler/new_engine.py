"""The reference of test_scheduler_machine.py: a new ``SchedulingEngine`` that is filled from plain objects, and has no history."""

from dataclasses import dataclass, field, replace

import numpy as np

from kubesim import SchedulingEngine
from kubesim.scheduler.state import DEFAULT_SCHEDULER_NAME, RESOURCES
from tests.scheduler.builders import node
from tests.scheduler.random_clusters import ZONE


@dataclass
class Contents:
    """What a scheduler should know."""

    nodes: dict = field(default_factory=dict)  # by name
    pods: dict = field(default_factory=dict)  # the bound and assumed Pods by uid, each with its ``spec.nodeName``
    nominations: dict = field(default_factory=dict)  # uid -> (Pod, node name)
    objects: dict = field(default_factory=dict)  # the one object of each other resource

    def copy(self):
        return Contents(dict(self.nodes), dict(self.pods), dict(self.nominations), dict(self.objects))


def bound_to(pod, node_name):
    return pod | {"spec": pod["spec"] | {"nodeName": node_name}}


def search_position(engine):
    """Return the state of the random numbers that break ties, and where the next search for feasible nodes begins."""
    return engine._selection_state()


def set_search_position(engine, position):
    engine._set_selection_state(*position)


def accepts(engine, resource):
    """Whether the built-in plugins read a resource, or a plugin of the engine's profiles watches it."""
    return resource in RESOURCES or resource in engine.objects.stored_names


def new_engine(old, contents, pods):
    """Return a new engine with these contents, and with the profiles that ``pods`` need.

    Of the old engine it gets only the orders that break ties, and the search position.
    """
    needed = {pod["spec"].get("schedulerName", DEFAULT_SCHEDULER_NAME) for pod in pods}
    config = replace(old.config, profiles=tuple(each for each in old.config.profiles if each.scheduler_name in needed))
    plugins = [
        each for each in old.profile_set.user_parts.plugins if config.enables(each.name)
    ]  # any other would join the remaining profiles
    engine = SchedulingEngine(config, scheduler_plugins=plugins, copies_input=False)
    for resource, obj in contents.objects.items():
        if accepts(engine, resource):
            engine.set_object(resource, obj)

    # Each node gets its old row. Placeholders keep the other rows taken meanwhile.
    names = [name or f"free{row}" for row, name in enumerate(old.table.names)]
    for name in names:
        engine.add_node(contents.nodes.get(name) or node(name))
    arrivals = [uid for pods in old.table.pods for uid in pods]
    for uid in sorted(contents.pods, key=arrivals.index):
        engine.add_pod(contents.pods[uid])
    for name in names:
        if name not in contents.nodes:
            engine.remove_node(name)

    for pod, node_name in contents.nominations.values():
        engine.nominate(pod, node_name)
    engine._sampler.order = old._sampler.order.copy()
    set_search_position(engine, search_position(old))
    return engine


def outcome_of(decision):
    """Return all that a scheduler acts on."""
    outcome = {"node": decision.node_name, "message": decision.message, "plugins": sorted(decision.unschedulable_plugins)}
    post_filter = decision.post_filter
    if post_filter and post_filter.preemption:
        chosen = post_filter.preemption.chosen
        return outcome | {"nominated": chosen.node_name, "victims": [victim.name for victim in chosen.victims]}
    if not decision.node_name and (post_filter is None or post_filter.clears_nomination):
        return outcome | {"nominated": ""}
    return outcome


def decide_aside(engine, pod, is_brief=True):
    """Return a Pod's decision and the search position after it, and leave the engine's position as it was."""
    position = search_position(engine)
    decision = engine.loop_calls.decide(engine.parse(pod), brief=is_brief)
    next_position = search_position(engine)
    set_search_position(engine, position)
    return decision, next_position


def probe(engine, pod, is_brief):
    """Return the outcome for a Pod, and what it was derived from."""
    decision, next_position = decide_aside(engine, pod, is_brief)
    info = decision.pod
    found = outcome_of(decision) | {"next search position": next_position}

    # A stale score seldom changes which node is best. These Pods are the ones for which all nodes were scanned.
    if decision.node_name and not decision.is_nominated and not info.facts.node_rules.selects_by_name:
        sums_N = engine.profile_set.placers[info.facts.scheduler_name].scanner.scan.sums()
        rows = np.flatnonzero(np.isfinite(sums_N))
        found["scores"] = dict(zip(map(engine.node_name_at, rows), (sums_N[rows] - sums_N.max()).tolist()))
    if not is_brief and "victims" in found:
        found["candidates"] = {each.node_name: each.ranking_key() for each in decision.post_filter.preemption.candidates}
    return found


def check_probes(old, contents, pods, is_brief):
    """The old engine decides about each of these Pods as a new one does."""
    found = [probe(old, pod, is_brief) for pod in pods]
    # One new engine serves all Pods, which is faster. It gets them in reverse, so that what one leaves behind has another effect there.
    engine = new_engine(old, contents, pods)
    for pod, outcome in reversed(list(zip(pods, found))):
        assert outcome == probe(engine, pod, is_brief), pod["metadata"]["name"]


def check_contents(engine, contents):
    """The engine holds exactly these nodes, Pods and nominations."""
    table = engine.table
    assert {table.names[row]: table.nodes[row] for row in table.node_rows()} == contents.nodes
    pod_nodes = {uid: pod["spec"]["nodeName"] for uid, pod in contents.pods.items()}
    assert {uid: info.node_name for uid, info in engine.cache.pods.items()} == pod_nodes
    # A name keeps its row only while the node, or a Pod on it, exists.
    assert table.row_of.keys() == {*contents.nodes, *pod_nodes.values()}

    nominator = engine.nominator
    assert dict(nominator) == {uid: node_name for uid, (_, node_name) in contents.nominations.items()}
    found = {info.uid: (name, info.labels, info.obj["spec"]) for name in nominator.nodes() for info in nominator.on(name)}
    assert found == {uid: (name, pod["metadata"]["labels"], pod["spec"]) for uid, (pod, name) in contents.nominations.items()}


class SearchOrder:
    """A plain model of the order in which sampling visits the nodes: the zones take turns, and all is in order of arrival."""

    def __init__(self, zones=None):
        self.zones = {zone: list(names) for zone, names in (zones or {}).items()}

    def update(self, name, node):
        """Follow a node's change. None removes it."""
        zone = node and node["metadata"]["labels"].get(ZONE, "")
        if name in self.zones.get(zone, ()):
            return
        for old_zone, names in list(self.zones.items()):
            if name in names:
                names.remove(name)
            if not names:
                del self.zones[old_zone]
        if node:
            self.zones.setdefault(zone, []).append(name)

    def check(self, engine):
        turns = [(index, number, name) for number, names in enumerate(self.zones.values()) for index, name in enumerate(names)]
        if engine._samples_nodes:
            assert engine._sampler.order.names() == [name for _, _, name in sorted(turns)]
