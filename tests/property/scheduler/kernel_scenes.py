"""The inputs of test_scheduler_kernels.py. A scene is a ``Comparison`` with its nodes, and batches of identical Pods to place there."""

from random import Random

from kubesim.scheduler import PluginConfig
from tests.property.scheduler.kernel_comparison import Comparison
from tests.scheduler.builders import node, pod
from tests.scheduler.random_clusters import GPU, HOST, PREFERRED, REQUIRED, ZONE, some

STORAGE = "ephemeral-storage"
TOPOLOGY_KEYS = (HOST, ZONE, "rack")
# For cpu in millicores, and memory in bytes: what all amounts are multiples of, and the most of those in a node.
SCALES = {
    "round": {"cpu": (100, 960), "memory": (2**28, 2048)},
    "at the limit of round": {"cpu": (7, 8191), "memory": (2**20, 8191)},
    "just beyond it": {"cpu": (7, 30_000), "memory": (2**20, 60_000)},
    "at the limit of whole percents": {"cpu": (1, 819_100), "memory": (2**20, 819_100)},
    "beyond whole percents": {"cpu": (1, 3_000_000), "memory": (2**20, 3_000_000)},
    "odd": {"cpu": (1, 200_000), "memory": (1, 2**40)},
    "very large": {"cpu": (1, 2**33), "memory": (1, 2**45)},
}


def rounding_scene(seed):
    """Return a comparison whose resource scores are near whole numbers, and pairs of a template and a count."""
    rng = Random(seed)
    scale = rng.choice(list(SCALES.values()))
    comparison = Comparison(rng, resource_plugins(rng))
    request = {resource: rng.randint(1, most // 20) for resource, (_, most) in scale.items()}
    round_share = rng.choice([0.5, 1])  # of the nodes. If all are round, far finer amounts leave no doubt
    for number in range(rng.choice([5, 64, 130, 330])):
        add_node_near_boundaries(comparison, rng, f"n{number}", scale, request, is_round=rng.random() < round_share)
    amounts = quantities(scale, request)
    plain = pod("plain", **amounts)
    without_memory = pod("without-memory", amounts["cpu"])
    with_gpus = pod("with-gpus", **amounts, extra={GPU: rng.choice("126"), **some(rng, 0.5, **{STORAGE: "20G"})})
    templates = [plain, with_gpus] * 3 + [without_memory, pod("empty"), plain]  # recurring requests get cached totals
    return comparison, [(template, rng.choice([1, 1, 2, 9])) for template in templates]


def resource_plugins(rng):
    """The default resource plugins, or others of one of the kinds that the kernels tell apart."""
    pair = [{"name": "cpu", "weight": 1}, {"name": "memory", "weight": 1}]
    with_gpus = rng.sample([*pair, {"name": GPU, "weight": rng.choice([1, 5])}], 3)

    def drawn():
        return [
            {"name": name, "weight": rng.choice([1, 3, 100])} for name in rng.sample(["cpu", "memory", STORAGE, GPU], rng.randint(1, 4))
        ]

    strategy = {
        "type": rng.choice(["LeastAllocated", "LeastAllocated", "MostAllocated", "MostAllocated", "RequestedToCapacityRatio"]),
        "resources": rng.choice([pair, pair, with_gpus, with_gpus, drawn()]),
        "requestedToCapacityRatio": {"shape": [{"utilization": at, "score": rng.randint(0, 10)} for at in (0, 30, 90)]},
    }
    weights = rng.choice([(1, 1), (1, 1), (3, 2), (2**23, 2**23)])
    fit = PluginConfig("NodeResourcesFit", weights[0], {"scoringStrategy": strategy})
    balance = PluginConfig("NodeResourcesBalancedAllocation", weights[1], {"resources": rng.choice([pair, pair, drawn()])})
    return rng.choice([(fit, balance)] * 5 + [(fit,)])


def quantities(scale, grains):
    return {"cpu": f"{grains['cpu'] * scale['cpu'][0]}m", "memory": str(grains["memory"] * scale["memory"][0])}


def add_node_near_boundaries(comparison, rng, name, scale, request, is_round):
    """With the request, each resource of the node is on or beside a whole percent, or the two differ by about an even percentage."""
    sizes = {resource: rng.randint(most // 8, most) for resource, (_, most) in scale.items()}
    if is_round:  # a whole percent is then a whole amount
        sizes = {resource: size // 100 * 100 for resource, size in sizes.items()}
    offset = rng.choice([0, rng.random()])
    used = {}
    for resource, size in sizes.items():
        percent = offset + rng.choice([rng.randint(0, 100), 50, 100])
        beside = rng.choice([0, 1, max(1, size * rng.randint(1, 12) // 6_553_600)])  # the last is within a few errors of float32
        used[resource] = max(round(size * percent / 100) + rng.choice([-1, 1]) * beside - request[resource], 1)
    extra = some(rng, 0.8, **{GPU: rng.choice(["3", "8"]), STORAGE: str(rng.randrange(10**10, 10**11))})
    comparison.both("add_node", node(name, **quantities(scale, sizes), pods=rng.choice(["1", "3", "110", "110"]), extra=extra))
    comparison.bind(pod("resident", **quantities(scale, used), extra=some(rng, 0.3, **{GPU: "2"})), name)


def topology_scene(seed):
    """Return a comparison with zones and racks, and pairs of a template and a count. Between the pairs, nodes change."""
    rng = Random(seed)
    comparison = Comparison(rng)
    label_share = rng.choice([1, 0.9])
    names = [f"n{number}" for number in range(rng.choice([9, 70, 200, 330]))]
    for name in names:
        comparison.both("add_node", labelled_node(rng, name, label_share))
    comparison.both("set_object", "services", {"metadata": {"name": "a"}, "spec": {"selector": {"app": "a"}}})  # the default spread
    for name in rng.choices(names[: rng.choice([5, 330])], k=rng.choice([0, 10, 300])):
        comparison.bind(pod("resident", "1m", "1Mi", labels={"app": rng.choice("ab")}), name)
    templates = [related_template(rng) for _ in range(4)]

    def batches():
        for _ in range(8):
            yield rng.choice(templates), rng.choice([1, 1, 3, 8])
            if rng.random() < 0.3:  # what the kernels have cached about this node is then wrong
                comparison.both("add_node", labelled_node(rng, rng.choice(names), label_share))

    return comparison, batches()


def labelled_node(rng, name, label_share):
    labels = some(rng, label_share, **{ZONE: rng.choice("xyz"), "rack": str(rng.randrange(40))})
    taints = [text for text in ("a=b:NoSchedule", "c=d:PreferNoSchedule") if rng.random() < 0.15]
    images = some(rng, 0.4, **{"a:1": 2**33, "b:1": 2**30})
    return node(name, rng.choice(["4", "7910m"]), pods=rng.choice(["4", "110"]), labels=labels, taints=taints, images=images)


def related_template(rng):
    def term():
        return {"topologyKey": rng.choice(TOPOLOGY_KEYS), "labelSelector": {"matchLabels": {"app": rng.choice("ab")}}}

    def constraint(key):
        is_hard = rng.random() < 0.4
        return {
            **term(),
            "topologyKey": key,
            "maxSkew": rng.randint(1, 9),
            "whenUnsatisfiable": "DoNotSchedule" if is_hard else "ScheduleAnyway",
        }

    def pod_terms():
        return some(rng, 0.3, **{REQUIRED: [term()]}) | some(
            rng, 0.7, **{PREFERRED: [{"weight": rng.randint(1, 100), "podAffinityTerm": term()}]}
        )

    def racks():
        return {"matchExpressions": [{"key": "rack", "operator": "Gt", "values": [str(rng.randrange(40))]}]}

    preferred = [{"weight": rng.randint(1, 100), "preference": racks()} for _ in range(rng.choice([1, 3, 30]))]
    return pod(
        "template",
        rng.choice(["10m", "700m"]),
        "64Mi",
        labels={"app": rng.choice("abc")},
        image=f"{rng.choice('abc')}:1",
        affinity=some(rng, 0.25, nodeAffinity={PREFERRED: preferred}, podAffinity=pod_terms(), podAntiAffinity=pod_terms()),
        **some(rng, 0.5, topologySpreadConstraints=[constraint(key) for key in rng.sample(TOPOLOGY_KEYS, rng.randint(1, 2))]),
        **some(rng, 0.15, ports=[80]),
    )
