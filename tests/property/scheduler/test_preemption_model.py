"""In a full cluster, a new Pod preempts the Pods that a plain model chooses, and then gets their node."""

from typing import NamedTuple

import pytest

from kubesim import Cluster
from kubesim.api import meta
from kubesim.testing import builders
from kubesim.testing.generate.choices import OneOf, maybe
from kubesim.testing.generate.specs import FLAG, manifest
from tests.property.seeded import drawing, for_seeds

NODES, CORES, PRIORITIES = ("a", "b", "c"), 4, (1, 2, 3, 4)
PORT = [{"containerPort": 80, "hostPort": 80}]


class Task(NamedTuple):
    number: int  # in the order of their starts
    node: str
    cpu: int
    priority: int
    is_guarded: bool = False  # by the PodDisruptionBudget
    has_port: bool = False


def shapes(cpu):
    """Specs that all request ``cpu`` cores. An init container runs beside the sidecars before it, and beside nothing else."""

    def asking(name, share, **fields):
        return {"name": name, "image": "app:1", "resources": {"requests": {"cpu": str(cpu * share)}}, **fields}

    sidecar = asking("proxy", 0.5, restartPolicy="Always")
    return OneOf(
        {"containers": [asking("main", 1)], "initContainers": maybe([asking("init", 0.5)])},
        {"containers": [asking("main", 0.5), asking("second", 0.5)]},
        {"containers": [asking("main", 0.5)], "initContainers": [maybe(asking("init", 1)), sidecar]},
        {"containers": [asking("main", 0.25)], "initContainers": OneOf([asking("init", 1)], [sidecar, asking("init", 0.5)])},
        {"containers": [asking("main", 0.25)], "resources": {"requests": {"cpu": str(cpu)}}},
    )


def pod_of(task, draw):
    labels = {"guarded": str(task.is_guarded)}
    pod = builders.pod(f"p{task.number}", labels=labels, priorityClassName=f"p{task.priority}", nodeName=task.node)
    pod["spec"] |= draw(shapes(task.cpu))
    pod["spec"]["containers"][0]["ports"] = PORT * task.has_port
    return meta.with_metadata(pod, annotations={"kubesim.dev/stop-delay": f"{5 + task.number}s"})


def fit(*tasks):
    return sum(each.cpu for each in tasks) <= CORES and sum(each.has_port for each in tasks) <= 1


def preemption(new, running, allowed_count):
    """Return the cost and the victims on one node, or None.

    All Pods of lower priority are removed. Each then returns if it fits: first those beyond the budget, and the more important first.
    """
    kept = [each for each in running if each.priority >= new.priority]
    if not fit(new, *kept):
        return None
    lower = sorted(set(running) - set(kept), key=lambda each: (-each.priority, each.number))
    beyond_budget = [each for each in lower if each.is_guarded][allowed_count:]
    for task in sorted(lower, key=lambda each: each not in beyond_budget):
        if fit(new, task, *kept):
            kept.append(task)
    victims = [each for each in lower if each not in kept]
    violation_count = len(set(victims) & set(beyond_budget))
    cost = violation_count, victims[0].priority, len(victims), sum(each.priority for each in victims), -victims[0].number
    return cost, victims


def fill(cluster, draw):
    tasks = []
    for node in NODES:
        for index, cpu in enumerate(draw(OneOf([1, 1, 1, 1], [2, 1, 1], [1, 1, 2], [2, 2]))):
            tasks.append(Task(len(tasks), node, cpu, draw(OneOf(1, 1, 2, 3)), draw(FLAG), has_port=index == 1))
            cluster.apply(pod_of(tasks[-1], draw))
            cluster.run_for("2s")
    return tasks


@pytest.mark.sampled(1 / 2)
@for_seeds(40)
def test_the_cheapest_victims_are_preempted(seed):
    draw = drawing(seed)
    cluster = Cluster([builders.node(name, cpu=str(CORES)) for name in NODES], seed=seed)
    cluster.apply([manifest("scheduling.k8s.io/v1", "PriorityClass", None, f"p{each}", value=each) for each in PRIORITIES])
    tasks = fill(cluster, draw)
    allowed_count = draw(OneOf(0, 1, 9))
    minimum = max(sum(each.is_guarded for each in tasks) - allowed_count, 0)
    cluster.apply(manifest("policy/v1", "PodDisruptionBudget", {"selector": {"matchLabels": {"guarded": "True"}}, "minAvailable": minimum}))
    new = Task(20, "", draw(OneOf(1, 2, 3)), draw(OneOf(2, 3, 4)), has_port=draw(OneOf(False, False, True)))
    options = [preemption(new, [each for each in tasks if each.node == node], allowed_count) for node in NODES]
    _, victims = min(filter(None, options), default=(None, []))
    node = victims[0].node if victims else None

    cluster.run_for("10s").apply(pod_of(new, draw), pod_of(Task(21, "", 1, 1), draw))  # the second must not take the room
    assert cluster.run_for("2s").get("Pod", "p20")["status"].get("nominatedNodeName") == node
    if draw(FLAG):
        cluster.crash("kube-scheduler", "1s")
    assert (cluster.run_for("40s").get("Pod", "p20")["spec"].get("nodeName") or None) == node
    names = set(map(meta.name_of, cluster.objects("pods")))
    assert {each for each in tasks if f"p{each.number}" not in names} == set(victims)
    assert "p21" in names
