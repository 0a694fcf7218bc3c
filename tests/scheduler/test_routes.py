"""Realistic workloads take the compiled cycle, and any other attempt is counted with its reason."""

import pytest

import kubesim
from kubesim import Cluster, SchedulingEngine
from kubesim.scheduler import Routes, ScalarPlugin
from kubesim.scheduler.placement import routes
from kubesim.workload.traces.trace import Trace
from tests.scheduler.builders import node, pod
from tests.scheduler.random_clusters import HOST, REQUIRED, ZONE

NODES = [node(f"n{number}", labels={ZONE: f"z{number % 2}"}, images={"app:1": 2**30} if number else {}) for number in range(4)]
BY_NAME = {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}]}


def apart(app):
    return {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": app}}}]}}


def engine_of(nodes=NODES, **options):
    engine = SchedulingEngine(**options)
    for each in nodes:
        engine.add_node(each)
    return engine


def deployment(app, replicas, cpu, **spec):
    template = {"metadata": {"labels": {"app": app}}, "spec": pod(app, cpu, **spec)["spec"]}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": app}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": app}, "spec": spec}


def test_a_cluster_with_services_spread_and_affinity_is_compiled_throughout():
    spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "api"}}}
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "web"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]},
    }
    urgent = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "urgent"}, "value": 10}
    cluster = Cluster(nodes=NODES)
    cluster.apply(
        urgent, service, deployment("dns", 2, "1m", affinity=apart("dns")), deployment("api", 4, "1m", topologySpreadConstraints=[spread])
    )
    cluster.run_until_converged().apply(deployment("web", 5, "3"))
    cluster.run_for("1m").apply(deployment("batch", 1, "3", priorityClassName="urgent"))
    found = cluster.run_for("1m").scheduler_routes()
    assert (found.placed, found.preempting, found.python) == (11, 1, {}) and found.rejected


@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_a_replay_preempts_in_compiled_code_beside_unrelated_anti_affinity(mode):
    def row(second, name, cpu, **more):
        obj = pod(name, cpu, image="trace:1", restartPolicy="Never", terminationGracePeriodSeconds=0, **more)
        metadata = {"name": name, "namespace": "default", "labels": {"app": name}, "annotations": {"kubesim.dev/run-for": "60s"}}
        return second * 10**9, None, {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": obj["spec"]}

    rows = [row(0, "dns", "1m", affinity=apart("dns")), row(1, "low", "3"), row(2, "high", "3", priority=9, priorityClassName="high")]
    found = kubesim.replay(Trace(NODES[:1], rows), mode=mode).scheduler_routes
    assert (found.placed, found.preempting, found.python) == (4, 1, {})


def test_every_pod_of_a_run_is_one_attempt():
    engine = engine_of()
    engine.schedule_all([pod(f"p{number}", "3") for number in range(7)])
    assert engine.routes() == Routes(placed=4, rejected=3)
    assert str(engine.routes()) == "7 compiled (4 placed, 3 rejected, 0 preempting)"


class Anything(ScalarPlugin):
    name = "Anything"

    def filter_node(self, pod, node):
        return None


@pytest.mark.parametrize(
    ("reason", "options", "more"),
    [
        (routes.CUSTOM, {"scheduler_plugins": [Anything]}, {}),
        (routes.HAS_VOLUMES, {}, {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}),
        (routes.HAS_DEVICES, {}, {"resourceClaims": [{"name": "gpu", "resourceClaimName": "gpu"}]}),
        (routes.NAMES_NODE, {}, {"affinity": {"nodeAffinity": {REQUIRED: BY_NAME}}}),
        (routes.NO_NODES, {"nodes": []}, {}),
        (routes.OTHER, {"nodes": [node("huge", memory="100Ti")]}, {}),
    ],
)
def test_a_python_attempt_names_its_reason(reason, options, more):
    engine = engine_of(**options)
    assert engine.loop_calls.decide(engine.parse(pod("p", "1", **more)), brief=True).python_reason == reason
    assert engine.routes() == Routes(python={reason: 1})


def test_the_diagnosis_of_a_compiled_rejection_is_that_of_its_moment():
    engine = engine_of([node("small", cpu="1"), node("tainted", taints=["a=b:NoSchedule"])])
    result = engine.schedule(pod("p", "2"))
    engine.add_node(node("small", cpu="8"))
    engine.remove_node("tainted")
    assert engine.schedule(pod("q", "2")).node_name == "small" and not result.python_reason
    assert [result.diagnosis.rejection(row)[0] for row in (0, 1)] == ["NodeResourcesFit", "TaintToleration"]
    assert result.message.startswith(result.diagnosis.message(""))
