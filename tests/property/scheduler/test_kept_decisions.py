"""``keep_decisions`` changes neither a run nor the calls that a user's code gets, and each kept decision has the Pod's node among its best.

A second claim checks the figures: those of the built-in plugins are what a new engine says of the Pods that were there at the time.
"""

from copy import deepcopy
from random import Random

import pytest

from kubesim import Cluster, SchedulingEngine, per_node
from kubesim.scheduler import Normalization, ScalarPlugin, Scope
from kubesim.testing import builders
from tests.property.seeded import for_seeds
from tests.scheduler.random_clusters import random_node, random_template

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore")]

HIGH = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 5}
EXTENDER = {"urlPrefix": "http://extender", "filterVerb": "filter", "prioritizeVerb": "prioritize", "weight": 9, "nodeCacheCapable": True}


def users_code(calls):
    """Return the options with a user's code, by name. It logs its calls, and most of it draws random numbers."""
    rng = Random(0)

    class Dice(ScalarPlugin):
        name = "Dice"
        filter_scope = score_scope = Scope.CLUSTER

        def filter_node(self, pod, node):
            calls.append(("filter", node.name))
            return "node(s) were unlucky" if rng.random() < 0.2 else None

        def score_node(self, pod, node):
            calls.append(("score", node.name))
            return rng.randrange(100)

    class Cached(ScalarPlugin):
        name = "Cached"
        weight = 3
        normalization = Normalization.REVERSED

        def filter_node(self, pod, node):
            calls.append(("cached filter", node.name))
            return "node(s) had 3 Pods" if len(node.pods) >= 3 else None

        def score_node(self, pod, node):
            calls.append(("cached score", node.name))
            return node.free("cpu") / 7

    def score(pod, nodes):
        calls.append(("function", len(nodes)))
        return [rng.randrange(3) for _ in range(len(nodes))]

    @per_node
    def cached_score(pod, nodes):
        calls.append(("cached function", len(nodes)))
        return [free % 7 for free in nodes.free("cpu")]

    def extender(url, body, timeout_ns):
        calls.append((url, *body["NodeNames"]))
        if url.endswith("prioritize"):
            return [{"Host": name, "Score": rng.randrange(11)} for name in body["NodeNames"]]
        failed = {name: "no licence" for name in body["NodeNames"][1:] if rng.random() < 0.3}
        return {"NodeNames": [name for name in body["NodeNames"] if name not in failed], "FailedNodes": failed}

    return {
        "none": {},
        "stateful plugin": {"scheduler_plugins": [Dice]},
        "cached plugin": {"scheduler_plugins": [Cached]},
        "both plugins": {"scheduler_plugins": [Cached, Dice]},
        "score": {"score": score},
        "cached score": {"score": cached_score},
        "formula": {"score": per_node(lambda pod, nodes: pod.request("cpu") - nodes.free("cpu"))},
        "extender": {"scheduler_config": {"extenders": [EXTENDER]}, "extender_transport": extender},
    }


def drawn_template(rng):
    template = random_template(rng, is_regular=True)
    spec = template["spec"]
    if spec.pop("priority", None) or rng.random() < 0.2:
        spec["priorityClassName"] = "high"
    for constraint in spec.get("topologySpreadConstraints", ()):
        constraint.pop("minDomains", None)
    if "topologySpreadConstraints" in spec:
        spec["topologySpreadConstraints"] = spec["topologySpreadConstraints"][:1]
    resources = spec["containers"][0]["resources"]
    resources["limits"] = {name: amount for name, amount in resources["requests"].items() if "/" in name}
    return {"metadata": {"labels": template["metadata"]["labels"]}, "spec": spec}


def drawn_workload(rng, name):
    template = drawn_template(rng)
    template["metadata"]["labels"]["owner"] = name
    spec = {"selector": {"matchLabels": {"owner": name}}, "template": template}
    if rng.random() < 0.15:
        return {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": name}, "spec": spec}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec | {"replicas": rng.randint(1, 12)}}


def run(seed, keep_decisions):
    """Return the cluster of a seed after its run, and the calls of the user's code."""
    rng, calls = Random(seed), []
    options = rng.choice(list(users_code(calls).values()))
    node_count = rng.choice([2, 3, 6, 30, 130])
    if node_count > 100:
        options["scheduler_config"] = options.get("scheduler_config", {}) | {"percentageOfNodesToScore": 10}
    nodes = [random_node(rng, f"n{index}", is_regular=True) for index in range(min(node_count, 30))]
    nodes += [builders.node(f"plain-{index}") for index in range(node_count - len(nodes))]
    cluster = Cluster(nodes, seed, keep_decisions=keep_decisions, control_planes=rng.choice([1] * 7 + [3]), **options)
    cluster.apply(HIGH)
    for index in range(4):
        cluster.apply(drawn_workload(rng, f"w{index}"))
        cluster.run_for(rng.choice(["1s", "1m"]))
        if rng.random() < 0.2:
            cluster.inject("crash", component="kube-scheduler", duration="5s")
    return cluster.run_for("2m"), calls


@for_seeds(15)
def test_a_kept_decision_has_the_pods_node_among_its_best_and_changes_nothing(seed):
    plain, plain_calls = run(seed, keep_decisions=False)
    cluster, calls = run(seed, keep_decisions=True)
    for pod in cluster.list("Pod"):
        if node := pod["spec"].get("nodeName"):
            explanation = cluster.explanation(pod["metadata"]["name"])
            assert explanation.as_of == "decision"
            assert node in explanation.best()
            assert explanation.feasible_count + sum(count for _, _, count in explanation.rejections()) == explanation.node_count
            assert "custom plugin" not in str(explanation.rejections())
            assert node in explanation.report().answer
    assert cluster.digest == plain.digest
    assert calls == plain_calls
    assert cluster.scheduler_routes() == plain.scheduler_routes()


@for_seeds(6)
def test_a_kept_decision_is_what_a_new_engine_says_of_the_pods_at_that_time(seed):
    rng = Random(seed)
    cluster = Cluster([random_node(rng, f"n{index}", is_regular=True) for index in range(rng.randint(1, 12))], seed, keep_decisions=True)
    templates = [drawn_template(rng) for _ in range(3)]
    expected = {}
    for index in range(12):
        engine = SchedulingEngine()
        for node in cluster.list("Node"):
            engine.add_node(node)
        for other in cluster.list("Pod"):
            engine.add_pod(other)
        pod = deepcopy(rng.choice(templates)) | {"apiVersion": "v1", "kind": "Pod"}
        pod["spec"].pop("priorityClassName", None)
        name = pod["metadata"]["name"] = f"p{index}"
        cluster.apply(pod)
        answer = engine.explain(cluster.get("Pod", name))
        if cluster.run_for("1m").get("Pod", name)["spec"].get("nodeName"):
            expected[name] = answer
        else:
            cluster.delete("Pod", name)
    for name, answer in expected.items():
        kept = cluster.explain(name)
        assert {key: kept[key] for key in answer} | {"best": sorted(kept["best"])} == answer | {"best": sorted(answer["best"])}
