"""Seeded nodes, Pod templates and profiles in which most Pods fit on many nodes, so that every score matters."""

from kubesim.scheduler import PluginConfig, Profile
from kubesim.scheduler.config.profile import DEFAULT_PLUGINS
from tests.scheduler.builders import node, pod

HOST, ZONE, GPU = "kubernetes.io/hostname", "topology.kubernetes.io/zone", "example.com/gpu"
REQUIRED, PREFERRED = "requiredDuringSchedulingIgnoredDuringExecution", "preferredDuringSchedulingIgnoredDuringExecution"
APPS = ("a", "b", "c")


def some(rng, share, **fields):
    return {name: value for name, value in fields.items() if rng.random() < share}


def random_node(rng, name, is_regular):
    """Regular nodes all have cpu, memory and the topology keys."""
    labels = {HOST: name, ZONE: rng.choice(["x", "y", ""]), "rack": str(rng.randrange(20))}
    made = node(
        name,
        cpu=rng.choice(["4", "10", "7910m", "2" if is_regular else "0"]),
        memory=rng.choice(["10Gi", "16Gi", f"{rng.randrange(2**22, 2**26)}Ki", "7Ti" if is_regular else "50Ti"]),
        pods=rng.choice(["2", "110", "110"]),
        extra=some(rng, 0.6, **{GPU: "8", "ephemeral-storage": "100G"}),
        taints=[text for text in ("a=b:NoSchedule", "c=d:PreferNoSchedule", "e=f:PreferNoSchedule") if rng.random() < 0.15],
        images=some(rng, 0.4, **{"a:1": 2**33, "b:1": 2**29}),
        unschedulable=rng.random() < 0.05,
    )
    made["metadata"]["labels"] = some(rng, 1 if is_regular else 0.85, **labels)
    return made


def random_template(rng, is_regular):
    """Regular Pods all request cpu and memory."""

    def term():
        return {"topologyKey": rng.choice([HOST, ZONE, "rack"]), "labelSelector": {"matchLabels": {"app": rng.choice(APPS)}}}

    def pod_terms():
        preferred = [{"weight": rng.randint(1, 100), "podAffinityTerm": term()} for _ in range(2)]
        return some(rng, 0.3, **{REQUIRED: [term() for _ in range(rng.randint(1, 2))]}) | some(rng, 0.7, **{PREFERRED: preferred})

    def constraint():
        policies = some(rng, 0.3, minDomains=4, nodeAffinityPolicy="Ignore", nodeTaintsPolicy="Honor")
        return {**term(), "maxSkew": rng.randint(1, 3), "whenUnsatisfiable": rng.choice(["DoNotSchedule", "ScheduleAnyway"]), **policies}

    def racks():
        return {"matchExpressions": [{"key": "rack", "operator": rng.choice(["Gt", "Lt", "NotIn"]), "values": [str(rng.randrange(20))]}]}

    preferred = [{"weight": rng.randint(1, 100), "preference": racks()} for _ in range(2)]
    node_affinity = some(rng, 0.6, **{REQUIRED: {"nodeSelectorTerms": [racks()]}, PREFERRED: preferred})
    requests = {"cpu": rng.choice(["100m", "700m", "3", f"{rng.randint(1, 999)}m"]), "memory": rng.choice(["1Gi", "512Mi", "123456789"])}
    return pod(
        "template",
        labels={"app": rng.choice(APPS)},
        image=f"{rng.choice(APPS)}:1",
        extra=some(rng, 1 if is_regular else 0.6, **requests) | some(rng, 0.25, **{GPU: "3", "ephemeral-storage": "7G"}),
        affinity=some(rng, 0.3, nodeAffinity=node_affinity, podAffinity=pod_terms(), podAntiAffinity=pod_terms()),
        **some(rng, 0.4, topologySpreadConstraints=[constraint() for _ in range(rng.randint(1, 3))]),
        **some(rng, 0.15, ports=[80], nodeSelector={ZONE: "x"}, tolerations=[{"key": rng.choice("ac"), "operator": "Exists"}], priority=5),
    )


def random_profile(rng):
    def resources():
        names = rng.sample(["cpu", "memory", "ephemeral-storage", GPU], rng.randint(1, 4)) if rng.random() < 0.5 else ["cpu", "memory"]
        return [{"name": name, "weight": rng.choice([1, 1, 3, 100])} for name in names]

    strategy = {
        "type": rng.choice(["LeastAllocated", "MostAllocated", "RequestedToCapacityRatio"]),
        "resources": resources(),
        "requestedToCapacityRatio": {"shape": [{"utilization": at, "score": rng.choice([0, 3, 10])} for at in (5, 30, 90)]},
    }
    arguments = {
        "NodeResourcesFit": {"scoringStrategy": strategy, **some(rng, 0.2, ignoredResources=[GPU])},
        "NodeResourcesBalancedAllocation": {"resources": resources()},
        "InterPodAffinity": some(rng, 0.3, hardPodAffinityWeight=30, ignorePreferredTermsOfExistingPods=True),
    }
    names = [plugin.name for plugin in DEFAULT_PLUGINS if rng.random() < 0.95]
    plugins = tuple(PluginConfig(name, rng.choice([1, 1, 2, 7, 2**31 - 1]), arguments.get(name, {})) for name in names)
    return Profile(plugins=plugins, percentage=rng.choice([100, 100, 0]))
