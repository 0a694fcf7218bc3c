"""A fleet of GPUs under Dynamic Resource Allocation, and applications with twenty kinds of claim.

As with a real driver, each device has a uuid, so no two nodes publish the same.
"""

from random import Random

from bench import shapes
from bench.shapes import Object

DRIVER = "gpu.example.com"
ATTRIBUTES = f"device.attributes['{DRIVER}']"
MEMORY_BY_MODEL = {"small": "40Gi", "medium": "80Gi", "large": "180Gi"}
EXPRESSIONS = ["true", f"device.capacity['{DRIVER}'].memory.compareTo(quantity('80Gi')) >= 0"]
EXPRESSIONS += [f"{ATTRIBUTES}.model == '{model}'" for model in MEMORY_BY_MODEL]


def claiming_applications(nodes: list[Object], count: int, rng: Random) -> list[Object]:
    """A DeviceClass, eight GPUs for each node, and ``count`` ReplicaSets. Each of their Pods has its own claim for 1 to 8 GPUs."""
    found = [_named("DeviceClass", "gpu", {"selectors": _selectors(f"device.driver == '{DRIVER}' && {ATTRIBUTES}.type == 'gpu'")})]
    found += [_slice(node["metadata"]["name"], rng) for node in nodes]
    for template, replicas in shapes.applications(count, rng):
        exactly = {"deviceClassName": "gpu", "count": rng.choice([1, 1, 1, 2, 2, 4, 8]), "selectors": _selectors(rng.choice(EXPRESSIONS))}
        found.append(shapes.replica_set(template, replicas))
        for pod in shapes.owned_pods(template, replicas):
            name = pod["metadata"]["name"]
            found.append(_named("ResourceClaim", name, {"devices": {"requests": [{"name": "gpu", "exactly": exactly}]}}))
            found.append(pod | {"spec": pod["spec"] | {"resourceClaims": [{"name": "gpu", "resourceClaimName": name}]}})
    return found


def _slice(node_name: str, rng: Random) -> Object:
    model = rng.choice(list(MEMORY_BY_MODEL))
    devices = []
    for index in range(8):
        attributes = {"type": {"string": "gpu"}, "model": {"string": model}, "uuid": {"string": f"{rng.getrandbits(128):032x}"}}
        devices.append({"name": f"gpu-{index}", "attributes": attributes, "capacity": {"memory": {"value": MEMORY_BY_MODEL[model]}}})
    pool = {"name": node_name, "generation": 1, "resourceSliceCount": 1}
    return _named("ResourceSlice", node_name, {"driver": DRIVER, "nodeName": node_name, "pool": pool, "devices": devices})


def _selectors(expression: str) -> list[Object]:
    return [{"cel": {"expression": expression}}]


def _named(kind: str, name: str, spec: Object) -> Object:
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
