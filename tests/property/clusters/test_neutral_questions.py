"""The answer to a what-if question depends neither on the order of the manifests' workloads, nor on a workload without replicas."""

from random import Random

import pytest

from kubesim import Cluster, whatif
from kubesim.testing import builders
from tests.property.seeded import Counterexample, for_seeds

pytestmark = pytest.mark.slow
HOST = "kubernetes.io/hostname"
POOLS = [{"name": "main", "price": 1, "max": 12}]


def findings(answer):
    return answer.harmful, sorted((each.kind, each.subject, each.count) for each in answer.findings)


def count(answer):
    return answer.fits, answer.unit, answer.required, findings(answer)


def costs(answer):
    return answer.cost, len(answer.remove), findings(answer)


QUESTIONS = {
    "capacity": lambda cluster, manifest: count(whatif.capacity(cluster, manifest, limit=100)),
    "preflight": lambda cluster, manifest: findings(whatif.preflight(cluster, manifest)),
    "drain": lambda cluster, manifest: findings(whatif.drain(cluster, "node-0", manifest)),
    "outage": lambda cluster, manifest: findings(whatif.outage(cluster, "node-0", manifest)),
    "plan": lambda cluster, manifest: costs(whatif.plan(cluster, manifest, pools=POOLS, simulations=3)),
}


def draw_workload(rng, name):
    selector = {"matchLabels": {"app": name}}
    spread = {"topologyKey": HOST, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}
    apart = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": HOST, "labelSelector": selector}]}
    rules = rng.choice([{}, {}, {"topologySpreadConstraints": [spread]}, {"affinity": {"podAntiAffinity": apart}}])
    return builders.deployment(name, rng.randint(1, 4), cpu=rng.choice(["500m", "2", "3"]), pod=rules)


def budget(name):
    spec = {"selector": {"matchLabels": {"app": name}}, "maxUnavailable": 1}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": spec}


@pytest.mark.parametrize("question", QUESTIONS)
@for_seeds(4)
def test_neutral_changes_of_the_manifests_change_no_answer(question, seed):
    rng = Random(seed)
    cluster = Cluster([builders.node(f"node-{number}", labels={"pool": "main"}) for number in range(rng.randint(3, 5))], seed=seed)
    names = rng.sample(["api", "db", "proxy", "web"], rng.randint(1, 4))
    workloads = [draw_workload(rng, name) for name in names]
    budgets = [budget(name) for name in names if rng.random() < 0.6]
    idle = builders.deployment(rng.choice(["absent", "worker"]), 0, cpu=rng.choice(["1", "12"]))
    expected = QUESTIONS[question](cluster, [*workloads, *budgets])
    for change, manifest in {"the order": [*budgets, *workloads[::-1]], "no replicas": [idle, *workloads, *budgets]}.items():
        found = QUESTIONS[question](cluster, manifest)
        if found != expected:
            raise Counterexample(f"{change} changes the answer", expected=expected, found=found, manifest=manifest)


def test_packing_one_workload_leaves_room_for_another_that_must_spread():
    selector = {"matchLabels": {"app": "proxy"}}
    spread = {"topologyKey": HOST, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}
    proxy = builders.deployment("proxy", 4, pod={"topologySpreadConstraints": [spread]})
    assert not whatif.preflight(Cluster(4), [builders.deployment("api", 4, cpu=2), proxy, budget("api"), budget("proxy")]).harmful


def test_capacity_still_scales_a_running_workload_down():
    cluster = Cluster(1)
    cluster.apply(builders.deployment("worker", 1, cpu=7))
    web = builders.deployment("web", 3, cpu=2)
    assert whatif.capacity(cluster.run_until_converged(), web).harmful
    assert not whatif.capacity(cluster, [web, builders.deployment("worker", 0, cpu=7)]).harmful


def test_capacity_counts_workloads_without_replicas_if_there_are_no_others():
    assert whatif.capacity(Cluster(3), builders.deployment("worker", 0, cpu=4)).fits == 6
