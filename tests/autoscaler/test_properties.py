"""What holds for both autoscalers on any workload."""

import math
import random
from collections import Counter

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

import kubesim
from kubesim.api.meta import labels_of, name_of
from kubesim.observe.recorder import is_removal
from tests.autoscaler.objects import BOTH, CA, HOSTNAME, KARPENTER, ZONE, changes, node_pool, pending, pod_term, pool, spread
from tests.snapshot.objects import budget, daemon_set, deployment

pytestmark = pytest.mark.slow

PROTECTIONS = {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false", "karpenter.sh/do-not-disrupt": "true"}
DISRUPTED = "karpenter.sh/disrupted"
CLOSING = {"ToBeDeletedByClusterAutoscaler", DISRUPTED}
SEEDS = st.integers(0, 2**32)
FEW = settings(max_examples=settings.default.max_examples // 10, phases=[Phase.explicit, Phase.generate])  # a seed does not shrink


def random_workload(rng, name):
    rules = [
        {},
        {},
        {"topologySpreadConstraints": spread(name, ZONE)},
        {"topologySpreadConstraints": spread(name, ZONE, "ScheduleAnyway")},
        {"affinity": pod_term("podAntiAffinity", name, HOSTNAME)},
        {"nodeSelector": {ZONE: rng.choice("ab")}},
        {"nodeSelector": {"kubesim.dev/pool": "large"}},
        {"annotations": PROTECTIONS},
    ]
    return deployment(name, rng.randint(1, 6), cpu=rng.choice(["200m", "700m", "1500m", "3"]), **rng.choice(rules))


def taint_keys(node):
    return {taint["key"] for taint in node["spec"].get("taints", ())}


class Invariants:
    """Checks every write of a cluster."""

    def __init__(self, cluster, cores_max, node_count_max, closing_max):
        self.cluster, self.cores_max, self.node_count_max, self.closing_max = cluster, cores_max, node_count_max, closing_max
        self.nodes, self.closing = {}, set()
        cluster.apiserver.audit.append(self.written)

    def written(self, time_ns, request, obj, revision):
        if request.resource == "nodes":
            self.node_written(name_of(obj), None if is_removal(request, obj, revision) else obj)
        elif request.resource == "pods" and request.user in BOTH and obj["metadata"]["ownerReferences"][0]["kind"] != "DaemonSet":
            self.disrupted(obj)

    def node_written(self, name, node):
        self.nodes = {key: each for key, each in {**self.nodes, name: node}.items() if each}
        # As upstream, Karpenter's limits leave out the nodes that it is replacing.
        counted = [each for each in self.nodes.values() if DISRUPTED not in taint_keys(each)]
        assert sum(int(each["status"]["allocatable"]["cpu"]) for each in counted) <= self.cores_max
        assert max(Counter(labels_of(each)["kubesim.dev/pool"] for each in self.nodes.values()).values(), default=0) <= self.node_count_max
        closing = {key for key, each in self.nodes.items() if CLOSING & taint_keys(each)}
        assert closing <= self.closing or len(closing) <= self.closing_max(len(self.nodes))
        self.closing = closing

    def disrupted(self, pod):
        assert not PROTECTIONS.items() <= pod["metadata"].get("annotations", {}).items(), pod["metadata"]["name"]
        assert labels_of(pod)["app"] != "pinned"
        if labels_of(pod)["app"] == "guarded":
            others = (
                each for each in self.cluster.objects("pods") if labels_of(each)["app"] == "guarded" and name_of(each) != name_of(pod)
            )
            assert sum("deletionTimestamp" not in each["metadata"] and each["status"]["phase"] == "Running" for each in others) >= 2


@pytest.mark.parametrize("autoscaler", BOTH)
@FEW
@given(seed=SEEDS, is_limited=st.booleans())
@example(seed=15685, is_limited=True)  # Karpenter launches a replacement at its limit
def test_limits_and_protections_hold_and_the_nodes_become_steady(autoscaler, seed, is_limited):
    rng = random.Random(seed)
    cores_max, node_count_max = (rng.choice([10, 20]), rng.choice([2, 3])) if is_limited else (1000, 100)
    pools = [pool(name, cpu, price, zones=["a", "b"], max=node_count_max) for name, cpu, price in (("small", 2, 0.11), ("large", 8, 0.4))]
    options = {"cores-total": f"0:{cores_max}", "max-scale-down-parallelism": 2, "max-drain-parallelism": 2} if autoscaler == CA else None
    cluster = kubesim.Cluster(seed=seed, autoscaler=autoscaler, pools=pools, autoscaler_options=options, record=False)
    Invariants(cluster, cores_max, node_count_max, lambda count: 2 if autoscaler == CA else math.ceil(0.3 * count))
    if autoscaler == KARPENTER:
        cluster.apply(node_pool(limits={"cpu": cores_max}, disruption={"budgets": [{"nodes": "30%"}]}))
    cluster.apply(daemon_set("agent"), deployment("pinned", 1), budget("pinned", maxUnavailable=0))
    cluster.apply(deployment("guarded", 3, cpu="300m"), budget("guarded", minAvailable=2))
    names = ["one", "two", "three"]
    cluster.apply([random_workload(rng, name) for name in names])
    for _ in range(2):
        cluster.run_for(f"{rng.choice([30, 200, 900])}s")
        cluster.scale("Deployment", rng.choice(names), rng.choice([0, 1, 8]))
    cluster.run_until_converged("24h")
    assert is_limited or not pending(cluster)
    before = list(cluster.autoscaler.history.changes)
    cluster.autoscaler.changed()
    assert cluster.run_for("2h").autoscaler.history.changes == before
    assert len(changes(cluster, "launched")) - len(changes(cluster, "removed")) == len(cluster.list("Node"))


def random_trace(rng, count):
    arrival, priorities, gpus = 0, rng.choice([[0], [0, 0, 100]]), rng.choice([[0], [0], [0, 0, 0.5, 1]])
    for number in range(count):
        arrival += rng.choice([0, 0, rng.randrange(400), round(20 * rng.random(), 3)])
        sizes = {"cpu": rng.choice([0.5, 1, 2, 3, 7]), "memory": f"{rng.randint(1, 8)}Gi", "gpu": rng.choice(gpus)}
        others = {"priority": rng.choice(priorities), "node_selector": rng.choice(["", "", "", f"{ZONE}=a"])}
        yield {"name": f"p{number}", "arrival": arrival, "duration": rng.randrange(10, 3000), **sizes, **others}


def trace_pools(rng):
    large = pool("large", 16, 0.7, zones=["a", "b"], max=3)
    large["allocatable"]["nvidia.com/gpu"] = 2
    return [pool("small", 4, zones=["a", "b"], count=rng.choice([0, 2]), provision_time="1m"), large]


def outcome(results):
    pods = sorted(
        zip(*(results.pods[column] for column in ("created", "name", "bound", "node", "ended", "reason"))), key=lambda row: row[:2]
    )
    return pods, sorted(zip(*(results.nodes[column] for column in ("name", "added", "removed")))), pytest.approx(results.metrics)


@pytest.mark.parametrize("autoscaler", BOTH)
@FEW
@given(seed=SEEDS, tie_break=st.sampled_from(["seeded", "first"]))
def test_direct_and_cluster_mode_agree(autoscaler, seed, tie_break):
    rng = random.Random(seed)
    trace, arguments = list(random_trace(rng, 20)), {"autoscaler": autoscaler, "pools": trace_pools(rng), "tie_break": tie_break}
    direct, cluster = (kubesim.replay(trace, seed=seed, mode=mode, **arguments) for mode in ("direct", "cluster"))
    assert outcome(direct)[:2] == outcome(cluster)[:2] and direct.metrics == outcome(cluster)[2]
    assert list(direct.series) == list(cluster.series)
    assert direct.metrics["pods_unscheduled"] == 0 and direct.metrics["nodes_launched"] > 0


@FEW
@given(seed=SEEDS)
def test_karpenters_screen_changes_no_decision(seed):
    rng = random.Random(seed)
    gpus = rng.choice([[0], [0, 0.3, 0.4, 0.7, 1]])
    trace = [{**row, "gpu": rng.choice(gpus)} for row in random_trace(rng, 40)]
    pools = [{**each, "spot_price": each["price"] / 2} if seed % 2 else each for each in trace_pools(rng)]
    options = {"node-pools": node_pool(disruption={"budgets": [{"nodes": "50%"}], "consolidateAfter": rng.choice(["0s", "2m"])})}
    screened = kubesim.replay(trace, autoscaler=KARPENTER, pools=pools, autoscaler_options=options)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kubesim.autoscaler.karpenter.consolidation.make_precheck", lambda *arguments: None)
        plain = kubesim.replay(trace, autoscaler=KARPENTER, pools=pools, autoscaler_options=options)
    assert outcome(screened)[:2] == outcome(plain)[:2] and plain.metrics["nodes_removed"] > 0


@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_a_loop_of_consolidation_and_preemption_ends_with_a_diagnosis(mode):
    """Up to 1.36, the taint of a consolidated node retries the waiting Pods, and this trace then ends without a loop."""
    seed = 0
    rng = random.Random(seed)
    trace, pools = list(random_trace(rng, 20)), trace_pools(rng)
    results = kubesim.replay(trace, seed=seed, mode=mode, autoscaler=KARPENTER, pools=pools, until="12h", kubernetes_version="1.37")
    assert "without end" in str(results.warnings) and results.metrics["nodes_launched"] < 60
    assert results.pods.array("finished").sum() == 20
