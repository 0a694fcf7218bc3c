"""A fair share of the draws of each public strategy does real work. A property over useless draws would pass without testing anything."""

import inspect
import time
from contextlib import suppress

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from kubesim import Cluster, SchedulingEngine
from kubesim.errors import Error
from kubesim.quorum import Quorum
from kubesim.testing import builders, strategies
from tests.testing.controllers import kit

pytestmark = pytest.mark.slow
SAMPLING = settings(deadline=None, database=None, derandomize=True, phases=[Phase.generate], suppress_health_check=list(HealthCheck))
FIELDS = {
    "secretName": {"type": "string"},
    "size": {"type": "string"},
    "replicas": {"type": "integer", "maximum": 2},
    "tls": {"type": "boolean"},
}
DEFINITION = kit.definition()
DEFINITION["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = {
    "type": "object",
    "properties": {"spec": {"type": "object", "properties": FIELDS}},
}
EXAMPLE = kit.make(
    "Site", "blog", version="example.com/v1", labels={"class": "web"}, spec={"secretName": "key", "size": "1Gi", "replicas": 2}
)
SITES = strategies.custom_objects(DEFINITION, examples=EXAMPLE)


def draws(strategy, count=20):
    values = []
    settings(SAMPLING, max_examples=count)(given(strategy)(lambda value: values.extend([value])))()
    return values


def is_placed(nodes, pod):
    engine = SchedulingEngine()
    for node in nodes:
        engine.add_node(node)
    return bool(engine.schedule(pod).node_name)


def has_placed_pod(cluster):
    return any(pod["spec"].get("nodeName") for pod in cluster.objects("pods"))


def runs_a_pod(objects):
    cluster = Cluster(nodes=2)
    cluster.apply(objects)
    return has_placed_pod(cluster.run_for("6m")) or has_placed_pod(cluster.run_for("1h"))


def plays_with_pods(steps):
    cluster = Cluster(nodes=3)
    for step in steps:
        strategies.play(cluster, step)
        if has_placed_pod(cluster.run_for("1s")):
            return True
    return False


def busy_cluster():
    cluster = Cluster(nodes=2)
    cluster.apply(builders.deployment("web", 2))
    return cluster.run_for("1m")


def updates_the_pods(strategy):
    cluster = busy_cluster()
    cluster.apply(builders.deployment("web", 2, image="web:2", strategy=strategy))
    return {pod["spec"]["containers"][0]["image"] for pod in cluster.run_until_converged().objects("pods")} == {"web:2"}


def changes_a_rollout(fault):
    def writes(*faults):
        cluster = busy_cluster()
        for each in faults:
            cluster.inject(**each)
        cluster.apply(builders.deployment("web", 2, image="web:2"))
        return [str(each) for each in cluster.run_for("2m").timeline() if "fault" not in str(each)]

    return writes(fault) != writes()


def with_writer(quorum, times):
    def write():
        while True:
            with suppress(Error):
                quorum.client().put("key", "value")
                times.append(time.time())
            time.sleep(0.3)

    quorum.spawn(write, name="writer")
    return quorum.run_for("100ms")


def drawn_for_a_writer(faults):
    with Quorum() as quorum:
        return draws(faults(with_writer(quorum, [])))


def delays_a_write(fault):
    def times_of_writes(*faults):
        times = []
        with Quorum() as quorum:
            with_writer(quorum, times)
            for each in faults:
                quorum.inject(**each)
            quorum.run_for("2s")
        return times

    return times_of_writes(fault) != times_of_writes()


WORKLOADS = ("deployments", "replica_sets", "replication_controllers", "stateful_sets", "daemon_sets", "jobs", "cron_jobs", "workloads")
# For each strategy, a function that returns some draws, and one that tells whether a draw does real work.
WORK = {
    **{name: (lambda name=name: draws(getattr(strategies, name)()), runs_a_pod) for name in (*WORKLOADS, "applications", "pods")},
    "nodes": (lambda: draws(strategies.nodes()), lambda node: is_placed([node], builders.pod())),
    "rollouts": (lambda: draws(strategies.rollouts()), updates_the_pods),
    "histories": (lambda: draws(strategies.histories(3)), plays_with_pods),
    "lifecycles": (lambda: draws(strategies.lifecycles(steps_max=3)), plays_with_pods),
    "custom_objects": (lambda: draws(SITES), lambda site: site["spec"].get("secretName") == "key" and site["spec"] != EXAMPLE["spec"]),
    "faults": (lambda: draws(strategies.faults(busy_cluster())), changes_a_rollout),
    "quorum_faults": (lambda: drawn_for_a_writer(strategies.quorum_faults), delays_a_write),
    "process_faults": (lambda: drawn_for_a_writer(strategies.process_faults), delays_a_write),
}


def test_every_public_strategy_is_listed():
    assert {name for name in strategies.__all__ if inspect.isfunction(getattr(strategies, name))} == {*WORK, "play"}


@pytest.mark.parametrize("name", WORK)
def test_a_third_of_the_draws_does_real_work(name):
    sample, does_work = WORK[name]
    values = sample()
    assert sum(map(does_work, values)) >= len(values) / 3


def test_drawn_nodes_take_drawn_pods_with_constraints_in_an_engine():
    nodes = st.lists(strategies.nodes(for_engine=True), min_size=3, max_size=3)
    cases = draws(st.tuples(nodes, strategies.pods(constraints=True, for_engine=True)), 50)
    assert sum(is_placed(*each) for each in cases) >= len(cases) / 2


def test_a_node_for_an_engine_has_its_hostname():
    for node in draws(strategies.nodes(for_engine=True), 3):
        assert node["metadata"]["labels"]["kubernetes.io/hostname"] == node["metadata"]["name"]


def test_a_renamed_node_gets_its_new_hostname():
    (node,) = draws(strategies.nodes(), 1)
    node["metadata"]["name"] = "renamed"
    cluster = Cluster([node])
    assert cluster.get("Node", "renamed")["metadata"]["labels"]["kubernetes.io/hostname"] == "renamed"


def test_a_drawn_pod_can_get_another_priority_class():
    pod = next(each for each in draws(strategies.pods(constraints=True), 50) if "priorityClassName" in each["spec"])
    pod["spec"]["priorityClassName"] = "low"
    cluster = Cluster(nodes=0)
    cluster.apply({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "low"}, "value": 7})
    (stored,) = cluster.apply(pod)
    assert stored["spec"]["priority"] == 7


def test_a_drawn_pod_can_get_another_gpu_limit():
    def resources(pod):
        return pod["spec"]["containers"][0]["resources"]

    pod = next(each for each in draws(strategies.pods(constraints=True), 50) if "limits" in resources(each))
    resources(pod)["limits"]["nvidia.com/gpu"] = "3"
    (stored,) = Cluster(nodes=0).apply(pod)
    assert resources(stored)["requests"]["nvidia.com/gpu"] == "3"


@pytest.mark.parametrize(("cpu", "fits"), [("8", True), ("9", False)])
def test_a_built_node_has_its_default_capacity_in_an_engine(cpu, fits):
    assert is_placed([builders.node(memory="1Gi")], builders.pod(cpu=cpu)) == fits


@pytest.mark.parametrize("objects", [strategies.workloads(), strategies.workloads(st.just("a"), constraints=True), strategies.pods()])
def test_a_drawn_object_can_be_applied_over_the_earlier_ones(objects):
    for sequence in draws(st.lists(objects, min_size=12, max_size=12)):
        cluster = Cluster(nodes=0)
        for obj in sequence:
            assert cluster.apply(obj)


def test_custom_objects_stay_close_to_their_example():
    sites = draws(SITES, 60)
    assert {"1Gi", "2Gi"} <= {each["spec"].get("size") for each in sites} <= {None, "1Gi", "2Gi", "3Gi", "4Gi"}
    assert any(each["spec"].get("tls") for each in sites)
    assert all(each["metadata"]["labels"] == {"class": "web"} for each in sites)


def test_an_invalid_example_is_named():
    with pytest.warns(UserWarning, match="1 of the examples are no valid Site"):
        strategies.custom_objects(DEFINITION, examples=kit.site(replicas=3))


def variants_of(name):
    """Return a strategy for each choice of options. Pods of one given name may differ in any field, so they keep their own names."""
    make = getattr(strategies, name)
    namings = [{}] if name == "pods" else [{}, {"names": st.just("a")}]
    options = [{}] if name == "nodes" else [{}, {"constraints": True}]
    return [make(**naming, **each) for naming in namings for each in options]


def test_the_draws_of_any_two_strategies_can_be_applied_in_either_order():
    """An example draws once from every strategy, in any order, and so has every pair."""
    variants = [each for name in (*WORKLOADS, "applications", "pods", "nodes") for each in variants_of(name)]
    for drawn in draws(st.permutations(variants).flatmap(lambda order: st.tuples(*order)), 15):
        for objects in (drawn, reversed(drawn)):
            cluster = Cluster(nodes=0)
            for each in objects:
                assert cluster.apply(each)


def test_a_node_without_taints_can_be_applied_over_one_with_them():
    cluster = Cluster(nodes=0)
    cluster.apply(builders.node("a", taints=[{"key": "dedicated", "effect": "NoSchedule"}]))
    cluster.apply(builders.node("a"))
    assert "dedicated" not in str(cluster.get("Node", "a")["spec"])


@pytest.mark.parametrize("order", [1, -1])
def test_an_application_and_a_stateful_set_of_its_name_agree_in_their_claims(order):
    applications = strategies.applications(st.just("a"), namespaces=st.just("default")).map(lambda objects: objects[0])
    pairs = [each[::order] for each in draws(st.tuples(*[applications, strategies.stateful_sets(st.just("a"))][::order]), 30)]
    for application, stateful_set in pairs:
        is_stateful = application["kind"] == "StatefulSet"
        assert ("volumeClaimTemplates" in application["spec"]) == is_stateful
        assert ("volumeClaimTemplates" in stateful_set["spec"]) == is_stateful
    assert any(application["kind"] == "StatefulSet" for application, _ in pairs) == (order == 1)
