"""Draw the nodes and the requests of the properties of ``score``, and write them as objects."""

from kubesim.api.gpus import GPU, SHARE_LABEL
from kubesim.testing import builders
from tests.property.scores.rules import WATTS, PlainNode

MIB = 2**20


def draw_size(rng):
    cpu = rng.choice([4000, 8000, 16_000])
    memory = rng.choice([8192, 32_768]) * MIB
    return {"cpu": cpu, "memory": memory, "gpu": rng.choice([0, 1000, 4000]), "pods": rng.choice([3, 110]), WATTS: rng.choice([70, 300])}


def draw_nodes(rng):
    """Return a few nodes, or several blocks of 64. Their sizes are those of a few pools, or all differ."""
    count = rng.choice([2, 3, 5, 9, 20, 64, 70, 140])
    sizes = [draw_size(rng) for _ in range(rng.randint(1, 4))]
    by_row = [rng.choice(sizes) for _ in range(count)]
    if rng.random() < 0.5:
        by_row.sort(key=sizes.index)
    if rng.random() < 0.15:
        by_row = [size | {"cpu": size["cpu"] + row} for row, size in enumerate(by_row)]
    return [PlainNode(f"n{row:03}", size) for row, size in enumerate(by_row)]


def draw_shapes(rng, shares_gpus):
    """Return the requests that Pods choose from. With few of them, each recurs."""
    gpus = [0, 0, 1000, 2000, *([250, 300, 700] if shares_gpus else [])]
    shapes = []
    for _ in range(rng.choice([1, 3, 3, 40])):
        shapes.append({"cpu": rng.randrange(500, 6000, 500), "memory": rng.choice([512, 4096]) * MIB, "gpu": rng.choice(gpus), "pods": 1})
    return shapes


def node_object(node):
    amounts = node.allocatable
    obj = builders.node(node.name, cpu=f"{amounts['cpu']}m", memory=str(amounts["memory"]), pods=str(amounts["pods"]))
    obj["status"]["capacity"] |= {GPU: str(amounts["gpu"] // 1000), WATTS: str(amounts[WATTS])}
    return obj


def pod_object(name, requests):
    pod = builders.pod(name, cpu=f"{requests['cpu']}m", memory=str(requests["memory"]))
    whole, share = divmod(requests["gpu"], 1000)
    if whole:
        resources = pod["spec"]["containers"][0]["resources"]
        resources["requests"][GPU] = str(whole)
        resources["limits"] = {GPU: str(whole)}
    if share:
        pod["metadata"]["labels"] = {SHARE_LABEL: str(share)}
    return pod


def job_row(arrival, duration, requests):
    amounts = {"cpu_milli": requests["cpu"], "memory_mib": requests["memory"] // MIB, "gpu": requests["gpu"] / 1000}
    return {"arrival": arrival, "duration": duration, **amounts}
