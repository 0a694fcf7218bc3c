"""Reads through the store's indexes give what a scan gives, whatever was written or compacted in between."""

from contextlib import suppress
from random import Random

import pytest

from kubesim import ApiError, Cluster
from kubesim.api.meta import key_of, labels_of
from kubesim.api.selectors import from_object, parse
from kubesim.cluster.draining import budgets_of
from tests.scheduler.builders import pod
from tests.scheduler.random_clusters import some

NAMESPACES = ("default", "kube-public")


def change_something(cluster, rng):
    name, namespace = rng.choice("abcde"), rng.choice(NAMESPACES)
    labels = some(rng, 0.7, app=rng.choice("xy"), tier=rng.choice("xy"))
    metadata = {"name": name, "namespace": namespace, "labels": labels}
    budget = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": {"selector": {"matchLabels": labels}}}
    match rng.randrange(8):
        case 0:
            with suppress(ApiError):
                cluster.delete(rng.choice(["Pod", "PodDisruptionBudget"]), name, namespace)
        case 1:
            cluster.apply(budget | {"metadata": metadata})
        case 2:
            cluster.run_for(rng.choice(["5s", "11m", "61m"]))  # the store is compacted, and Events expire
        case _:
            cluster.apply(pod(name) | {"metadata": metadata})


@pytest.mark.slow
@pytest.mark.parametrize("control_planes", [1, 3])
def test_list_events_and_budgets_equal_a_scan(control_planes):
    rng, cluster = Random(control_planes), Cluster(2, control_planes=control_planes).run_until_converged()
    found_count = 0
    for _ in range(60):
        change_something(cluster, rng)
        namespace, selector = rng.choice(["", *NAMESPACES]), rng.choice(["app=x", "app=x,tier=y", "tier=x,app!=x"])
        pods = [each for each in cluster.list("Pod", namespace) if parse(selector).matches(labels_of(each))]
        assert cluster.list("Pod", namespace, selector) == pods
        events = [each for each in cluster.events(namespace=namespace) if each["involvedObject"]["name"] == "a"]
        assert cluster.events(name="a", namespace=namespace) == events
        for each in pods:
            budgets = cluster.list("PodDisruptionBudget", each["metadata"]["namespace"])
            selecting = [key_of(budget) for budget in budgets if from_object(budget["spec"]["selector"]).matches(labels_of(each))]
            assert list(map(key_of, budgets_of(cluster, each))) == selecting
            found_count += len(selecting)
    assert found_count


def test_new_nodes_continue_after_the_highest_number_that_is_left():
    cluster = Cluster(8)
    assert cluster.add_nodes([1, 2]) == ["node-9", "node-10", "node-11"]
    cluster.remove_node("node-11")
    assert cluster.add_nodes(1) == ["node-11"]
