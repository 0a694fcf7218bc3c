"""The families of cases. Each draws its nodes, and the objects that each step creates."""

from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from tools.record_versions.objects import HOST, STORAGE_CLASS, Object, claim, make, node, pod, storage_class, volume

SHAPES = [(4, 8), (4, 16), (8, 16), (8, 32), (8, 64), (16, 32), (16, 64), (16, 128)]  # cores and GiB
ODD_SHAPES = [(5, 19), (7, 23), (8, 29), (9, 41), (11, 37), (6, 31)]  # their scores rarely tie
RACK = "example.com/rack"
DRIVER = "gpu.example.com"
DEVICES_API = "resource.k8s.io/v1"
GROUPS_API = "scheduling.k8s.io/v1beta1"


class Case(NamedTuple):
    """The input of one recording."""

    nodes: list[Object]
    steps: list[list[Object]]


class Family(NamedTuple):
    """A kind of case, and the feature gates that it needs. With ``skips_ties``, a tied Pod is left out and the case goes on."""

    draw: Callable[[Random], Case]
    gates: tuple[str, ...] = ()
    skips_ties: bool = False


def _nodes(rng: Random, count: int, shapes: list[tuple[int, int]] = SHAPES) -> list[Object]:
    return [node(number, *shape) for number, shape in enumerate(rng.sample(shapes, count))]


def _small_pod(rng: Random, name: str, **spec: Any) -> Object:
    millicores = rng.choice([100, 250, 500, 1000, 1500, 2000])
    memory_mib = rng.choice([256, 512, 1024, 2048, 4096, 6144])
    return pod(name, millicores, memory_mib, **spec)


def _bound_pods(rng: Random, nodes: list[Object]) -> list[Object]:
    numbers = range(len(nodes))
    return [pod(f"old{number}", rng.randrange(100, 2500, 50), rng.randrange(256, 6144, 64), nodeName=f"n{number}") for number in numbers]


def balance(rng: Random) -> Case:
    """Twenty Pods, one at a time, on different or equal nodes."""
    is_mixed = rng.random() < 0.5
    count = rng.randint(3, 5)
    nodes = _nodes(rng, count) if is_mixed else [node(number, 8, 32) for number in range(count)]
    steps = [_bound_pods(rng, nodes)]
    steps += [[_small_pod(rng, f"p{number}")] for number in range(20)]
    return Case(nodes, steps)


def _pod_with_claim(rng: Random, number: int, sizes: list[str]) -> list[Object]:
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": f"c{number}"}}]
    return [claim(f"c{number}", rng.choice(sizes)), _small_pod(rng, f"p{number}", volumes=volumes)]


def local_volumes(rng: Random) -> Case:
    """Claims choose among two volumes on each node."""
    nodes = _nodes(rng, rng.randint(3, 5))
    storage = [storage_class("kubernetes.io/no-provisioner")]
    for number in range(len(nodes)):
        for size in rng.sample([50, 100, 200, 400, 800], 2):
            storage.append(volume(f"v{number}-{size}", f"{size}Gi", f"n{number}"))
    steps = [_pod_with_claim(rng, number, ["40Gi", "80Gi", "150Gi"]) for number in range(4)]
    return Case(nodes, [storage + _bound_pods(rng, nodes), *steps])


def storage_capacity(rng: Random) -> Case:
    """A claim chooses by free space. There is only one, since no driver reports the space that is left."""
    nodes = _nodes(rng, rng.randint(3, 5))
    driver = make("storage.k8s.io/v1", "CSIDriver", "lvm.example.com", spec={"storageCapacity": True, "attachRequired": False})
    storage = [storage_class("lvm.example.com"), driver]
    for number, free in enumerate(rng.sample([100, 150, 200, 400, 800, 1600], len(nodes))):
        fields = {"storageClassName": STORAGE_CLASS, "capacity": f"{free}Gi", "nodeTopology": {"matchLabels": {HOST: f"n{number}"}}}
        storage.append(make("storage.k8s.io/v1", "CSIStorageCapacity", f"free{number}", "default", **fields))
    return Case(nodes, [storage + _bound_pods(rng, nodes), _pod_with_claim(rng, 0, ["60Gi", "90Gi"])])


def _affinity_across_namespaces(rng: Random) -> Object:
    expression = rng.choice([{"key": "team", "operator": "NotIn", "values": ["blue"]}, {"key": "team", "operator": "DoesNotExist"}])
    term = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": HOST, "namespaceSelector": {"matchExpressions": [expression]}}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 50, "podAffinityTerm": term}]}
    rule = rng.choice([required, preferred])
    return {rng.choice(["podAntiAffinity", "podAntiAffinity", "podAffinity"]): rule}


def namespace_selectors(rng: Random) -> Case:
    """Affinity terms select namespaces by what their labels are not."""
    nodes = _nodes(rng, rng.randint(3, 4))
    first_step = [make("v1", "Namespace", name, metadata={"name": name, "labels": {"team": name}}) for name in ("blue", "green")]
    for number in range(len(nodes)):
        namespace = rng.choice(["blue", "blue", "green"])
        first_step.append(_small_pod(rng, f"old{number}", app="db", namespace=namespace, nodeName=f"n{number}"))
    steps = [[_small_pod(rng, f"p{number}", affinity=_affinity_across_namespaces(rng))] for number in range(4)]
    return Case(nodes, [first_step, *steps])


def _devices(rng: Random, nodes: list[Object], **class_spec: Any) -> list[Object]:
    """Return a DeviceClass, and GPUs on all nodes but the last."""
    selectors = [{"cel": {"expression": f'device.driver == "{DRIVER}"'}}]
    objects = [make(DEVICES_API, "DeviceClass", "gpu", spec={"selectors": selectors, **class_spec})]
    for each in nodes[:-1]:
        name = each["metadata"]["name"]
        pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
        gpus = [{"name": f"gpu{number}"} for number in range(rng.randint(1, 3))]
        objects.append(make(DEVICES_API, "ResourceSlice", name, spec={"driver": DRIVER, "nodeName": name, "pool": pool, "devices": gpus}))
    return objects


def taint_rules(rng: Random) -> Case:
    """A rule taints one GPU, or those of a node. Some claims tolerate it."""
    nodes = _nodes(rng, rng.randint(3, 4))
    selector = {"driver": DRIVER, "pool": f"n{rng.randrange(len(nodes) - 1)}"}
    if rng.random() < 0.4:
        selector["device"] = "gpu0"
    taint = {"key": "example.com/repair", "effect": "NoSchedule"}
    rule = make(DEVICES_API, "DeviceTaintRule", "repair", spec={"deviceSelector": selector, "taint": taint})
    steps = []
    for number in range(6):
        request: Object = {"deviceClassName": "gpu"}
        if rng.random() < 0.2:
            request["tolerations"] = [{"key": taint["key"], "operator": "Exists"}]
        spec = {"devices": {"requests": [{"name": "gpu", "exactly": request}]}}
        user = _small_pod(rng, f"p{number}", resourceClaims=[{"name": "gpu", "resourceClaimName": f"c{number}"}])
        steps.append([make(DEVICES_API, "ResourceClaim", f"c{number}", "default", spec=spec), user])
    return Case(nodes, [[*_devices(rng, nodes), rule], *steps])


def extended_resources(rng: Random) -> Case:
    """Devices serve the containers' requests for an extended resource."""
    nodes = _nodes(rng, rng.randint(3, 4))
    steps = []
    for number in range(5):
        user = _small_pod(rng, f"p{number}")
        resources = user["spec"]["containers"][0]["resources"]
        resources["limits"] = {"example.com/gpu": rng.choice(["1", "1", "2"])}
        resources["requests"] |= resources["limits"]
        steps.append([user])
    return Case(nodes, [_devices(rng, nodes, extendedResourceName="example.com/gpu"), *steps])


def _gang(rng: Random, name: str, size: int, min_count: int, priority: int = 0, millicores: int = 0, **group_spec: Any) -> list[Object]:
    """Return a PodGroup and its members."""
    ranked = {"priorityClassName": f"p{priority}"} if priority else {}
    millicores = millicores or rng.choice([2000, 3000, 4000])
    memory_mib = rng.choice([1024, 2048, 3072])
    spec = {"schedulingPolicy": {"gang": {"minCount": min_count}}, **ranked, **group_spec}
    objects = [make(GROUPS_API, "PodGroup", name, "default", spec=spec)]
    for number in range(size):
        objects.append(pod(f"{name}-{number}", millicores, memory_mib, name, schedulingGroup={"podGroupName": name}, **ranked))
    return objects


def gangs(rng: Random) -> Case:
    """Four gangs, of which some may start with one member less."""
    steps = []
    for number in range(4):
        size = rng.randint(2, 5)
        steps.append(_gang(rng, f"g{number}", size, rng.choice([size, size, size - 1])))
    return Case(_nodes(rng, 3, ODD_SHAPES), steps)


def gang_preemption(rng: Random) -> Case:
    """Gangs fill the nodes, and then a Pod or a gang preempts."""
    nodes = _nodes(rng, rng.randint(2, 3), ODD_SHAPES)
    steps = [[make("scheduling.k8s.io/v1", "PriorityClass", f"p{value}", value=value) for value in (10, 20, 30)]]
    cores = sum(int(each["status"]["capacity"]["cpu"]) for each in nodes)
    for number in range(cores // 7):
        size = rng.randint(2, 3)
        priority = rng.choice([10, 20])
        millicores = rng.choice([2000, 3000])
        mode = rng.choice(["all", "all", "single"])
        steps.append(_gang(rng, f"g{number}", size, size, priority, millicores, disruptionMode={mode: {}}))
    if rng.random() < 0.5:
        steps.append([pod("urgent", 4500, 2048, priorityClassName="p30")])
    else:
        steps.append(_gang(rng, "urgent", 2, 2, 30, rng.choice([4000, 4500])))
    return Case(nodes, steps)


def gang_topology(rng: Random) -> Case:
    """Each gang must stay in one of two racks."""
    steps = []
    for number in range(3):
        size = rng.randint(2, 4)
        steps.append(_gang(rng, f"g{number}", size, size, schedulingConstraints={"topology": [{"key": RACK}]}))
    nodes = _nodes(rng, rng.randint(4, 5), ODD_SHAPES)
    for number, each in enumerate(nodes):
        each["metadata"]["labels"][RACK] = f"r{number % 2}"
    return Case(nodes, steps)


FAMILIES = {
    "balance": Family(balance, skips_ties=True),
    "local-volumes": Family(local_volumes),
    "storage-capacity": Family(storage_capacity),
    "namespace-selectors": Family(namespace_selectors),
    "taint-rules": Family(taint_rules),
    "extended-resources": Family(extended_resources),
    "gangs": Family(gangs, ("GenericWorkload",)),
    "gang-preemption": Family(gang_preemption, ("GenericWorkload",)),
    "gang-topology": Family(gang_topology, ("GenericWorkload", "TopologyAwareWorkloadScheduling")),
}


def draw_case(family: str, seed: int) -> Case:
    """Return the case of a family that a seed stands for."""
    return FAMILIES[family].draw(Random(f"{family}-{seed}"))
